//! Reads the Rust files of the tests.

use std::fs;
use std::path::{Path, PathBuf};

/// The path and text of each Rust file below `directory`, which is relative to `tests`.
pub fn below(directory: impl AsRef<Path>) -> Vec<(PathBuf, String)> {
    let mut files = Vec::new();
    for entry in fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(directory)).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            files.extend(below(path));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = fs::read_to_string(&path).unwrap();
            files.push((path, text));
        }
    }
    files
}
