//! Reads and writes the files of the `config` commands. No error quotes a value, because the files
//! may contain Secrets or the cluster's keys.

use std::path::{Path, PathBuf};

use ichor_text::printable;

pub use crate::git::local::documents::{read, unreadable};
use crate::git::patch_file::write_new;
use crate::ui::error::Error;

pub fn failure(what: &str, next: &str) -> Error {
    Error::failed(printable(what).into_owned()).note(next.to_owned())
}

type File = (PathBuf, String);

/// Creates no file if one exists, because it could be the cluster's `secrets.yaml`. Only the user can
/// read the `private` ones.
pub fn create_all(private: &[File], public: &[File]) -> Result<(), Error> {
    if let Some((path, _)) = private
        .iter()
        .chain(public)
        .find(|(path, _)| path.symlink_metadata().is_ok())
    {
        return Err(failure(
            &format!("nothing was written: {} already exists", path.display()),
            "Delete the file if an earlier run wrote it, or choose another path.",
        ));
    }
    let private = private.iter().map(|file| (file, true));
    for ((path, text), is_private) in private.chain(public.iter().map(|file| (file, false))) {
        create(path, text, is_private).map_err(|error| {
            failure(&format!("failed to create {}: {error}", path.display()), "")
        })?;
    }
    Ok(())
}

fn create(path: &Path, text: &str, is_private: bool) -> std::io::Result<()> {
    if let Some(directory) = path.parent() {
        std::fs::create_dir_all(directory)?;
    }
    write_new(path, text, is_private)
}
