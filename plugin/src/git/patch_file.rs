//! Saves a change to a file, for the user to apply in Git manually.

use std::io::Write as _;
use std::path::{Path, PathBuf};

use crate::ui::io::Env;

/// The number of patches with one name that can be saved before manual cleanup is needed.
const MOST: usize = 100;

/// Writes `text` to a new file `<stem>.<ending>` in the working directory or, if that fails, in the
/// temporary directory. Never overwrites an existing file.
///
/// # Errors
/// If neither directory is writable.
pub fn leave(env: &Env, stem: &str, ending: &str, text: &str) -> std::io::Result<PathBuf> {
    let here = env.get("PWD").map(PathBuf::from);
    let here = here.filter(|folder| folder.is_absolute());
    let temporary = temporary(env);
    let first = here.unwrap_or_else(|| PathBuf::from("."));
    // A repeated command reports the file that it saved before.
    let is_identical = |path: &PathBuf| {
        let file = path.symlink_metadata();
        file.is_ok_and(|file| file.is_file() && file.len() == text.len() as u64)
            && std::fs::read(path).is_ok_and(|saved| saved == text.as_bytes())
    };
    if let Some(path) = candidates(&first, stem, ending).find(is_identical) {
        return Ok(path);
    }
    create(&first, stem, ending, text).or_else(|_| create(&temporary, stem, ending, text))
}

fn candidates(folder: &Path, stem: &str, ending: &str) -> impl Iterator<Item = PathBuf> {
    (1..=MOST).map(move |number| match number {
        1 => folder.join(format!("{stem}.{ending}")),
        _ => folder.join(format!("{stem}-{number}.{ending}")),
    })
}

/// The directory for temporary files.
pub fn temporary(env: &Env) -> PathBuf {
    ["TMPDIR", "TEMP"]
        .into_iter()
        .find_map(|name| env.get(name))
        .map_or_else(std::env::temp_dir, PathBuf::from)
}

/// Creates `<stem>.<ending>`, or a numbered variant, containing `text`. Only the owner can read the
/// file, because a patch may contain secrets. Never overwrites an existing file.
///
/// # Errors
/// If the file cannot be created.
pub fn create(folder: &Path, stem: &str, ending: &str, text: &str) -> std::io::Result<PathBuf> {
    let mut last = std::io::Error::from(std::io::ErrorKind::AlreadyExists);
    for path in candidates(folder, stem, ending) {
        match write_new(&path, text, true) {
            Ok(()) => return Ok(path),
            Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => last = error,
            Err(error) => return Err(error),
        }
    }
    Err(last)
}

/// Writes a file that must not exist yet. If it `is_private`, only the owner can read the file.
pub fn write_new(path: &Path, text: &str, is_private: bool) -> std::io::Result<()> {
    let mut options = std::fs::OpenOptions::new();
    options.write(true).create_new(true);
    if is_private {
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    }
    options.open(path)?.write_all(text.as_bytes())
}

/// A new directory that is deleted when it is dropped.
pub(super) fn temporary_folder(env: &Env) -> std::io::Result<tempfile::TempDir> {
    tempfile::TempDir::with_prefix_in("ichor-", temporary(env))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn saved_patches_are_never_overwritten() {
        let folder = tempfile::tempdir().unwrap();
        let env = Env {
            vars: [("PWD".to_owned(), folder.path().display().to_string())].into(),
        };
        let one = leave(&env, "m1", "patch", "one").unwrap();
        let two = leave(&env, "m1", "patch", "two").unwrap();
        assert_eq!(leave(&env, "m1", "patch", "two").unwrap(), two);
        assert_eq!(one, folder.path().join("m1.patch"));
        assert_eq!(two, folder.path().join("m1-2.patch"));
        assert_eq!(std::fs::read_to_string(one).unwrap(), "one");
    }

    #[test]
    fn unwritable_directory_falls_back_to_the_temporary_directory() {
        let temporary = tempfile::tempdir().unwrap();
        let vars = [
            ("PWD".to_owned(), "/nowhere/at/all".to_owned()),
            ("TMPDIR".to_owned(), temporary.path().display().to_string()),
        ];
        let left = leave(&Env { vars: vars.into() }, "m1", "txt", "x").unwrap();
        assert_eq!(left, temporary.path().join("m1.txt"));
    }
}
