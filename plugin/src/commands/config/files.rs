//! Reads and writes the files of the `config` commands. No error quotes a value, because the files
//! may contain Secrets or the cluster's keys.

use std::fmt::Display;
use std::io::{Read as _, Write as _};
use std::path::{Path, PathBuf};

use ichor_text::{decode, printable};
use serde_json::Value;

use crate::ui::error::Error;
use crate::ui::io::Io;

const MAX_BYTES: u64 = 16 << 20;

/// A YAML or JSON file.
pub struct Documents {
    pub text: String,
    /// The Kubernetes objects, including the items of Lists.
    pub objects: Vec<Value>,
    /// Whether the file has other documents, such as a Talos patch.
    pub has_others: bool,
}

pub fn failure(what: &str, next: &str) -> Error {
    Error::failed(printable(what).into_owned()).note(next.to_owned())
}

pub fn unreadable(path: &Path, cause: impl Display) -> Error {
    failure(&format!("failed to read {}: {cause}", path.display()), "")
}

/// Reads a file, or standard input for `-`.
pub fn read(path: &Path, io: &mut Io<'_>) -> Result<Documents, Error> {
    let bytes = if path == Path::new("-") {
        io.read_all(MAX_BYTES)
    } else {
        let mut bytes = Vec::new();
        std::fs::File::open(path)
            .and_then(|file| file.take(MAX_BYTES).read_to_end(&mut bytes))
            .map(|_| bytes)
    };
    let bytes = bytes.map_err(|error| unreadable(path, error))?;
    if bytes.len() as u64 >= MAX_BYTES {
        return Err(unreadable(path, "the file must be smaller than 16 MiB"));
    }
    let text =
        decode(&bytes).ok_or_else(|| unreadable(path, "the file is not UTF-8 or UTF-16 text"))?;
    let documents: Vec<Value> = serde_saphyr::from_multiple(&text).map_err(|error| {
        let line = error.location().map(|at| format!(" at line {}", at.line()));
        unreadable(path, format!("invalid YAML{}", line.unwrap_or_default()))
    })?;
    let (objects, others): (Vec<_>, Vec<_>) = documents
        .into_iter()
        .flat_map(|document| {
            let items = document["items"].as_array().cloned();
            items.unwrap_or_else(|| vec![document])
        })
        .filter(|document| !document.is_null())
        .partition(|document| {
            let version = document["apiVersion"].as_str();
            version.is_some_and(|version| version != "v1alpha1")
        });
    Ok(Documents {
        text,
        objects,
        has_others: !others.is_empty(),
    })
}

/// Creates files that only the user can read. Creates none if one exists, because it could be the
/// cluster's own `secrets.yaml`.
pub fn create_private(files: &[(PathBuf, String)]) -> Result<(), Error> {
    if let Some((path, _)) = files
        .iter()
        .find(|(path, _)| path.symlink_metadata().is_ok())
    {
        return Err(failure(
            &format!("nothing was written: {} already exists", path.display()),
            "Delete the file if an earlier run wrote it, or choose another path.",
        ));
    }
    for (path, text) in files {
        create(path, text).map_err(|error| {
            failure(&format!("failed to create {}: {error}", path.display()), "")
        })?;
    }
    Ok(())
}

fn create(path: &Path, text: &str) -> std::io::Result<()> {
    if let Some(directory) = path.parent() {
        std::fs::create_dir_all(directory)?;
    }
    let mut options = std::fs::OpenOptions::new();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options
        .write(true)
        .create_new(true)
        .open(path)?
        .write_all(text.as_bytes())
}
