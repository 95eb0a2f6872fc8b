//! Finds the objects that failed or interrupted backups left in the bucket.

use std::collections::HashSet;

use jiff::{SignedDuration, Timestamp};

use super::{EXTENSIONS, MANIFEST, Owner};
use crate::store::Object;

/// The most time between a snapshot and its upload: the two hours of an attempt, plus clock skew.
const UPLOADED_WITHIN: SignedDuration = SignedDuration::from_hours(3);
/// Far longer than any attempt that could still write the manifest.
const ABANDONED_AFTER: SignedDuration = SignedDuration::from_hours(24);

/// The snapshot times of the uploads of `owner` that have no manifest and cannot be in progress.
///
/// Age is measured against the newest upload, on the store's clock. A wrong local clock therefore
/// deletes nothing, and the last day of uploads remains if no backup succeeds.
pub(super) fn uploads(owner: &Owner, objects: &[Object]) -> Vec<Timestamp> {
    let stem = owner.stem();
    let own = objects.iter().filter_map(|object| {
        let time = object.key.strip_prefix(&stem)?;
        let time: Timestamp = time.strip_suffix(EXTENSIONS[0])?.parse().ok()?;
        // An object that was written at another time is a copy.
        let is_original = object.modified.duration_since(time).abs() <= UPLOADED_WITHIN;
        (is_original && object.key == owner.key(time)).then_some((time, object))
    });
    let Some(newest) = own.clone().map(|(_, object)| object.modified).max() else {
        return Vec::new();
    };
    let described: HashSet<_> = objects
        .iter()
        .filter_map(|object| object.key.strip_suffix(MANIFEST))
        .collect();
    own.filter(|(_, object)| !described.contains(object.key.as_str()))
        .filter(|(_, object)| newest.duration_since(object.modified) >= ABANDONED_AFTER)
        .map(|(time, _)| time)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_old_own_uploads_without_a_manifest_have_failed() {
        let owner = Owner {
            prefix: "p".into(),
            cluster: "demo".into(),
            identity: "0123abcd".into(),
        };
        let at = |hour| Timestamp::UNIX_EPOCH + SignedDuration::from_hours(hour);
        let objects = [
            (owner.key(at(0)), 1),
            // A verified backup.
            (owner.key(at(1)), 1),
            (owner.key(at(1)) + MANIFEST, 1),
            // A copy from another bucket.
            (owner.key(at(2)), 10),
            // Another cluster, another tool and another time format.
            (owner.key(at(3)).replace("0123abcd", "0123abce"), 3),
            (owner.key(at(4)).replace("-0123abcd", ""), 4),
            (owner.key(at(5)).replace('Z', "+00:00"), 5),
            // Less than a day older than the newest upload.
            (owner.key(at(30)), 30),
            (owner.key(at(50)), 50),
            // Other objects do not advance the time.
            (owner.key(at(99)) + ".copy", 99),
        ];
        let objects = objects.map(|(key, hour)| Object {
            key,
            size: 1,
            modified: at(hour),
        });
        assert_eq!(uploads(&owner, &objects), [at(0)]);
        assert!(uploads(&owner, &objects[..1]).is_empty());
    }
}
