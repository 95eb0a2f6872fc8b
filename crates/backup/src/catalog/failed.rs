//! Finds the objects that failed or interrupted backups left in the bucket.
//!
//! An object that the store received more than three hours from the time in its key is a user's copy, and is left alone.

use std::cmp::Reverse;
use std::collections::HashSet;

use jiff::{SignedDuration, Timestamp};

use super::{EXTENSIONS, MANIFEST, Owner, is_misdated};
use crate::store::Object;

/// The most time between a snapshot and its upload: the two hours of an attempt, plus clock skew.
const UPLOADED_WITHIN: SignedDuration = SignedDuration::from_hours(3);

#[derive(Debug)]
pub(super) struct Upload {
    pub key: String,
    pub taken_at: Timestamp,
    /// Measured against the newest upload, on the store's clock, so that a wrong local clock deletes nothing.
    pub age: SignedDuration,
}

/// The uploads of `owner` that have no manifest, newest first.
pub(super) fn uploads(owner: &Owner, objects: &[Object], now: Timestamp) -> Vec<Upload> {
    let stem = owner.stem();
    let own = objects.iter().filter_map(|object| {
        let time = object.key.strip_prefix(&stem)?;
        let time: Timestamp = time.strip_suffix(EXTENSIONS[0])?.parse().ok()?;
        // An object that was written at another time is a copy.
        let is_original = object.modified.duration_since(time).abs() <= UPLOADED_WITHIN;
        (is_original && !is_misdated(time, now) && object.key == owner.key(time))
            .then_some((time, object))
    });
    let Some(newest) = own.clone().map(|(_, object)| object.modified).max() else {
        return Vec::new();
    };
    let described: HashSet<_> = objects
        .iter()
        .filter_map(|object| object.key.strip_suffix(MANIFEST))
        .collect();
    let mut uploads: Vec<_> = own
        .filter(|(_, object)| !described.contains(object.key.as_str()))
        .map(|(taken_at, object)| Upload {
            key: object.key.clone(),
            taken_at,
            age: newest.duration_since(object.modified),
        })
        .collect();
    uploads.sort_by_key(|upload| Reverse(upload.taken_at));
    uploads
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_own_uploads_without_a_manifest_have_failed() {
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
            // Two more failed uploads.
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
        let found = uploads(&owner, &objects, at(99));
        let found: Vec<_> = found
            .iter()
            .map(|upload| (upload.taken_at, upload.age.as_hours()))
            .collect();
        assert_eq!(found, [(at(50), 0), (at(30), 20), (at(0), 49)]);
    }
}
