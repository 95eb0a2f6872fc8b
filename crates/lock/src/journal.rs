//! A locked, append-only file that replaces the Lease while Kubernetes is unavailable.

use std::fs::{File, TryLockError};
use std::io::{self, Read as _, Write as _};
use std::path::Path;

use crate::{BootClock, Clock as _, Permit};

/// Why a journal cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum JournalError {
    /// Another process has it open.
    #[error("another process is using the journal")]
    Locked,
    /// It cannot be read or written.
    #[error("cannot access the journal: {0}")]
    Io(#[from] io::Error),
}

/// One line per entry. It excludes only processes that open the same file.
#[derive(Debug)]
pub struct Journal {
    file: File,
}

impl Journal {
    /// Opens or creates the file `journal` in `directory`, and locks it until it is dropped.
    /// Also returns its entries. An incomplete last line authorized nothing, and is removed.
    pub fn open(directory: &Path) -> Result<(Self, Vec<String>), JournalError> {
        let mut options = File::options();
        options.read(true).append(true).create(true);
        let mut file = options.open(directory.join("journal"))?;
        file.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => JournalError::Locked,
            TryLockError::Error(error) => error.into(),
        })?;
        File::open(directory)?.sync_all()?;
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;
        let last_newline = bytes.iter().rposition(|byte| *byte == b'\n');
        bytes.truncate(last_newline.map_or(0, |index| index + 1));
        file.set_len(bytes.len() as u64)?;
        let text = String::from_utf8(bytes).map_err(io::Error::other)?;
        Ok((Self { file }, text.lines().map(str::to_owned).collect()))
    }

    /// Returns once `entry`, which must be one line, is on disk.
    pub fn append(&mut self, entry: &str) -> Result<(), JournalError> {
        self.file.write_all(format!("{entry}\n").as_bytes())?;
        Ok(self.file.sync_all()?)
    }

    /// Appends `intent`, and authorizes the one call that it describes.
    pub fn permit(&mut self, step: &str, intent: &str) -> Result<Permit<'_>, JournalError> {
        let started = BootClock.now();
        self.append(intent)?;
        Ok(Permit::journaled(step, started))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_journal_is_exclusive_and_drops_an_incomplete_entry() {
        let directory = std::env::temp_dir().join(format!("ichor-journal-{}", std::process::id()));
        std::fs::create_dir(&directory).unwrap();
        let (mut journal, _) = Journal::open(&directory).unwrap();
        drop(journal.permit("Reset", "first").unwrap());
        assert!(matches!(
            Journal::open(&directory),
            Err(JournalError::Locked)
        ));
        journal.file.write_all(b"incompl").unwrap();
        drop(journal);

        Journal::open(&directory)
            .unwrap()
            .0
            .append("second")
            .unwrap();
        assert_eq!(Journal::open(&directory).unwrap().1, ["first", "second"]);
        std::fs::remove_dir_all(directory).unwrap();
    }
}
