//! The rescued databases in the state directory. One that an earlier run saved is never deleted.

use std::fs;
use std::path::{Path, PathBuf};

use super::database::keep;
use crate::workstation::output::detail;

pub(super) const RESCUE: &str = "rescue-";
/// Replaces [`RESCUE`] once a restore has gone back to an earlier revision.
const DISCARDED: &str = "discarded-";

/// A file named `PREFIX-MACHINE-REVISION-SIZE.snap`.
pub(super) struct Saved {
    pub path: PathBuf,
    revision: i64,
    is_discarded: bool,
}

/// The copies in `state`, highest revision first.
pub(super) fn list(state: &Path) -> Vec<Saved> {
    let entries = state.read_dir().into_iter().flatten().flatten();
    let copies = entries.filter_map(|entry| {
        let name = entry.file_name().into_string().ok()?;
        let rest = name.strip_prefix(RESCUE).or(name.strip_prefix(DISCARDED))?;
        Some(Saved {
            path: entry.path(),
            revision: rest.rsplit('-').nth(1)?.parse().ok()?,
            is_discarded: name.starts_with(DISCARDED),
        })
    });
    let mut copies: Vec<_> = copies.collect();
    copies.sort_by(|a, b| (b.revision, &a.path).cmp(&(a.revision, &b.path)));
    copies
}

/// Describes the newest `earlier` copy of each kind that is ahead of `revision`, the highest that
/// this run has. A survivor may have failed since its data was saved.
pub(super) fn offers(earlier: &[Saved], revision: Option<i64>) -> impl Iterator<Item = String> {
    [false, true].into_iter().filter_map(move |is_discarded| {
        let mut ahead = earlier.iter().filter(|copy| Some(copy.revision) > revision);
        let copy = ahead.find(|copy| copy.is_discarded == is_discarded)?;
        let content = match (is_discarded, revision) {
            (true, _) => "contains data that an earlier restore discarded",
            (false, Some(_)) => "from an earlier run has a later revision",
            (false, None) => "was saved by an earlier run",
        };
        Some(format!(
            "Warning: {} {content}. To restore it, name it in --from.",
            copy.path.display()
        ))
    })
}

/// Marks the copies that are ahead of the restored `revision`, and returns the newest.
pub(super) fn mark_discarded(state: &Path, revision: i64) -> Option<PathBuf> {
    let mut copies = list(state);
    copies.retain(|copy| !copy.is_discarded && copy.revision > revision);
    let mark = |copy: Saved| {
        let name = copy.path.file_name().unwrap_or_default().to_string_lossy();
        // The name only affects later warnings, so a failure must not fail the restore.
        keep(&copy.path, &name.replacen(RESCUE, DISCARDED, 1)).unwrap_or(copy.path)
    };
    let marked: Vec<_> = copies.into_iter().map(mark).collect();
    marked.into_iter().next()
}

/// This run's copies of members that have quorum. They are deleted unless the restore is confirmed,
/// because the cluster still has their data.
#[derive(Default)]
pub(super) struct Redundant(pub Vec<PathBuf>);

impl Drop for Redundant {
    fn drop(&mut self) {
        for path in &self.0 {
            if fs::remove_file(path).is_ok() {
                detail(format_args!(
                    "Deleted {}, because etcd still has its data",
                    path.display()
                ));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn earlier_copies_are_offered_once_and_as_what_they_are() {
        let state = tempfile::tempdir().unwrap();
        for name in ["cp-1-70-a", "cp-1-90-a", "cp-2-80-a", "cp-2-50-a"] {
            fs::write(state.path().join(format!("rescue-{name}.snap")), "").unwrap();
        }
        let offered = |revision| {
            let lines: Vec<_> = offers(&list(state.path()), revision).collect();
            lines.join("\n")
        };
        assert_eq!(offered(Some(90)), "");
        let later = offered(Some(60));
        assert!(later.contains("cp-1-90-a.snap from an earlier run has a later"));
        assert_eq!(later.lines().count(), 1);

        let newest = mark_discarded(state.path(), 60).unwrap();
        assert!(newest.ends_with("discarded-cp-1-90-a.snap"));
        assert_eq!(list(state.path()).len(), 4);
        let without_source = offered(None);
        assert!(!without_source.contains("later"), "{without_source}");
        assert!(without_source.contains("rescue-cp-2-50-a.snap was saved"));
        assert!(without_source.contains("cp-1-90-a.snap contains data that an earlier restore"));
    }
}
