//! A command's state directory: its journal, and files that only the user may read.

use std::fs::{self, File, Permissions};
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, Write as _};
use std::marker::PhantomData;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use ichor_lock::Journal;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::error::{Error, Result};

const OWNER: &str = "# The state of kubectl ichor ";

/// The user will be told to delete the state directory, so it must hold nothing else.
#[derive(Debug, thiserror::Error)]
#[error("the state directory {} has other files, or belongs to another command. Choose a new or empty one with --state", .0.display())]
pub struct Occupied(PathBuf);

/// The `.gitignore` of a state directory, which is often inside the cluster's Git repository.
fn ignore_file(command: &str) -> String {
    format!("{OWNER}{command}\n*\n")
}

/// Checks that `directory` is new or empty, or that an earlier run of `command` has used it.
pub fn check(directory: &Path, command: &str) -> Result<(), Occupied> {
    let ignored = fs::read_to_string(directory.join(".gitignore")).unwrap_or_default();
    let is_usable = if ignored.starts_with(OWNER) {
        ignored == ignore_file(command)
    } else {
        let mut files = fs::read_dir(directory).into_iter().flatten().flatten();
        // An earlier release did not name the command. An empty file system has lost+found.
        directory.join("journal").is_file() || files.all(|file| file.file_name() == "lost+found")
    };
    is_usable
        .then_some(())
        .ok_or_else(|| Occupied(directory.to_owned()))
}

/// Prepares a state directory that has passed [`check`].
pub fn create(directory: &Path, command: &str) -> io::Result<()> {
    if directory.join("journal").exists() {
        return Ok(());
    }
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(directory)?;
    fs::write(directory.join(".gitignore"), ignore_file(command))
}

/// Creates or empties a file that only the user may read.
pub fn create_private(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    options.read(true).write(true).create(true).truncate(true);
    options.mode(0o600).open(path)
}

/// A locked state directory whose journal has entries of the type `E`.
pub struct State<E> {
    directory: PathBuf,
    journal: Journal,
    entry: PhantomData<E>,
}

impl<E: Serialize + DeserializeOwned> State<E> {
    pub fn open(directory: &Path, command: &str) -> Result<(Self, Vec<E>)> {
        check(directory, command)?;
        create(directory, command).map_err(Error::file(directory))?;
        let (journal, lines) = Journal::open(directory)?;
        let path = directory.join("journal");
        fs::set_permissions(&path, Permissions::from_mode(0o600)).map_err(Error::file(&path))?;
        let entries = lines
            .iter()
            .map(|line| serde_json::from_str(line).map_err(|_| Error::JournalEntry));
        let state = Self {
            directory: directory.to_owned(),
            journal,
            entry: PhantomData,
        };
        Ok((state, entries.collect::<Result<_>>()?))
    }

    pub fn record(&mut self, entry: &E) -> Result<()> {
        let line = serde_json::to_string(entry).map_err(|_| Error::JournalEntry)?;
        Ok(self.journal.append(&line)?)
    }

    /// Writes a file that does not exist yet. Returns its path.
    pub fn save(&self, name: &str, text: &str) -> Result<PathBuf> {
        let (path, partial) = (self.directory.join(name), self.directory.join("partial"));
        let write = || {
            let mut file = create_private(&partial)?;
            file.write_all(text.as_bytes())?;
            file.sync_all()?;
            fs::rename(&partial, &path)
        };
        if !path.exists() {
            write().map_err(Error::file(&path))?;
        }
        Ok(path)
    }

    /// The directory's name in the cluster lock, with which a new run resumes the lock of a crashed one.
    pub fn instance(&self) -> Result<String> {
        let name = format!("workstation-{:016x}", RandomState::new().hash_one(()));
        let path = self.save("instance", &name)?;
        fs::read_to_string(&path).map_err(Error::file(&path))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_state_directory_must_be_empty() {
        let root = tempfile::tempdir().unwrap();
        let directory = root.path().join("state");
        let (state, _) = State::<String>::open(&directory, "defrag").unwrap();
        state.save("kept", "").unwrap();
        drop(state);
        State::<String>::open(&directory, "defrag").unwrap();
        assert!(check(&directory, "restore").is_err());
        fs::write(directory.join(".gitignore"), "*\n").unwrap();
        check(&directory, "defrag").unwrap();

        let refusal = State::<String>::open(root.path(), "defrag").err().unwrap();
        assert!(matches!(refusal, Error::Refused(_)), "{refusal}");
        assert_eq!(fs::read_dir(&root).unwrap().count(), 1);

        let repository = tempfile::tempdir().unwrap();
        fs::write(repository.path().join(".gitignore"), "target\n").unwrap();
        assert!(check(repository.path(), "defrag").is_err());
    }
}
