//! The files that workloads keep on EPHEMERAL. They are in memory, so that simulations share none.

use std::collections::BTreeMap;

use super::lock;
use super::node::Node;

impl Node {
    /// Creates an empty file. A path that ends with a slash is a directory.
    pub fn write_file(&self, path: &str) {
        lock(&self.inner).disk.files.insert(path.to_owned());
    }

    /// Deletes a file, and keeps its directory.
    pub fn remove_file(&self, path: &str) {
        lock(&self.inner).disk.files.remove(path);
        self.write_file(path.trim_end_matches(|c| c != '/'));
    }

    /// Whether the file exists.
    pub fn has_file(&self, path: &str) -> bool {
        lock(&self.inner).disk.files.contains(path)
    }

    /// The names in the directory `path`, each with whether it is a directory. `None` if it is missing.
    pub(super) fn files_in(&self, path: &str) -> Option<BTreeMap<String, bool>> {
        let (inner, prefix) = (lock(&self.inner), format!("{path}/"));
        let below = inner
            .disk
            .files
            .iter()
            .filter_map(|file| file.strip_prefix(&prefix));
        let entry = |rest: &str| match rest.split_once('/') {
            Some((name, _)) => (name.to_owned(), true),
            None => (rest.to_owned(), false),
        };
        let mut entries: BTreeMap<_, _> = below.map(entry).collect();
        entries.first_key_value()?;
        entries.remove("");
        Some(entries)
    }
}
