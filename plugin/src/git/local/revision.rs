//! Unpacks a commit of the user's repository into a temporary directory.

use std::path::{Path, PathBuf};

use ichor_text::printable;
use tempfile::TempDir;

use super::{Place, failed};
use crate::git::patch_file::temporary_folder;
use crate::git::process::{ended, git_command, said};
use crate::ui::error::Error;
use crate::ui::io::Env;

/// The files of one commit.
pub struct Revision {
    /// The abbreviated name of the commit.
    pub commit: String,
    files: PathBuf,
    _folder: TempDir,
}

impl Revision {
    /// Unpacks `reference` from the repository that contains all `places`.
    pub async fn open(reference: &str, places: &[Place], env: &Env) -> Result<Self, Error> {
        let repository = places.first().map_or(Path::new(""), |place| &place.root);
        if let Some(place) = places
            .iter()
            .find(|own| own.root != repository || !own.root.join(".git").exists())
        {
            let message = format!(
                "--from requires paths in one Git repository, and {} is outside it",
                place.typed.display()
            );
            return Err(Error::failed(printable(&message)));
        }
        let folder = temporary_folder(env)
            .map_err(|error| Error::failed(crate::git::Error::from(error).to_string()))?;
        let git = async |args: &[&str]| {
            let mut git = git_command(env, repository, "none");
            // With an index of its own, git leaves the repository as it is.
            git.env("GIT_INDEX_FILE", folder.path().join("index"))
                .args(["-c", "core.splitIndex=false", "-c", "core.fsmonitor=false"])
                .args(["-c", "core.sparseCheckout=false"])
                .args(["-c", "core.hooksPath=/dev/null"])
                .args(args);
            let output = ended(git, "").await.map_err(|error| failed(&error))?;
            if !output.status.success() {
                let (reference, cause) = (printable(reference), said(&output.stderr));
                return Err(Error::failed(format!(
                    "failed to read {reference}: {cause}"
                )));
            }
            Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
        };
        let is_shallow = git(&["rev-parse", "--is-shallow-repository"]).await? == "true";
        let wanted = format!("{reference}^{{commit}}");
        let found = git(&[
            "rev-parse",
            "--verify",
            "--short",
            "--end-of-options",
            &wanted,
        ])
        .await;
        let commit = found.map_err(|_| missing(reference, is_shallow))?;
        let files = folder.path().join("files");
        git(&["read-tree", &commit]).await?;
        let prefix = format!("--prefix={}/", files.display());
        let unpacked = git(&["checkout-index", "--all", &prefix]).await;
        unpacked.map_err(|error| error.note("A partial clone lacks the files of other commits. To get them: git fetch --refetch --no-filter"))?;
        let files = files.canonicalize().unwrap_or(files);
        Ok(Self {
            commit,
            files,
            _folder: folder,
        })
    }

    /// `place` in this commit.
    pub fn place(&self, place: &Place) -> Place {
        Place {
            root: self.files.clone(),
            ..place.clone()
        }
    }
}

fn missing(reference: &str, is_shallow: bool) -> Error {
    let reference = printable(reference);
    if is_shallow {
        let message = format!("{reference} was not found, because this clone is shallow");
        return Error::failed(message).note(
            "In GitHub Actions, raise fetch-depth. To get the history here: git fetch --unshallow",
        );
    }
    Error::failed(format!("{reference} is not a commit of this repository"))
        .note("To list the branches: git branch --all")
}
