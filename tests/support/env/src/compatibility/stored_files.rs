//! The data in the stored backups of earlier releases.

use crate::compatibility::fixture::is_capturing;

/// The value of the key `data` in this run's snapshot. Only the fixtures have `release`.
pub fn data(release: &str) -> &str {
    if is_capturing(release) {
        release
    } else {
        "current"
    }
}
