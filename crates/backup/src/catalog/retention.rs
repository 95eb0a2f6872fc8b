//! Chooses the objects to delete. No I/O.
//!
//! A crash or a failed request can leave an object without a manifest, and a verified backup can lose its manifest.
//! The two look the same, so the newest `keep` of these objects stay, as do all from the seven days before the newest upload.
//!
//! When a cluster is bootstrapped again with the same secrets, etcd starts at a low revision. A backup with a higher
//! revision than the newest one therefore has data that the cluster has lost, and is not deleted. An object without
//! a manifest has no known revision. If the last verified backup before it has lost data, the object may have a later
//! state of that data, so it is not deleted either.

use std::collections::HashMap;

use ichor_api::backup::BackupTrigger;
use jiff::SignedDuration;

use super::{Catalog, Manifest};

/// How long upgrade backups and uploads without a manifest are kept regardless of `keep`. An
/// upgrade takes several backups, and only the first can undo all of it.
const GRACE: SignedDuration = SignedDuration::from_hours(7 * 24);

impl Catalog {
    /// An upload without a manifest may be a verified backup whose manifest was lost, so these
    /// uploads are a retention class of their own.
    pub(super) fn failed_uploads(&self, keep: usize) -> Vec<String> {
        let expired = self.failed.iter().skip(keep).filter(|upload| {
            // The upload may hold the newest data from before the cluster was bootstrapped again.
            let previous = self
                .backups
                .iter()
                .find(|backup| backup.taken_at < upload.taken_at);
            keep > 0
                && upload.age >= GRACE
                && !previous.is_some_and(|backup| self.has_lost_data(backup))
        });
        expired.map(|upload| upload.key.clone()).collect()
    }

    pub(super) fn expired(&self, keep: usize) -> Vec<String> {
        if keep == 0 {
            return Vec::new();
        }
        let mut counts = HashMap::new();
        let expired = self.backups.iter().filter(|backup| {
            *counts
                .entry((backup.trigger, &backup.requested_by))
                .and_modify(|count| *count += 1)
                .or_insert(1)
                > keep
        });
        expired
            .filter(|backup| !self.is_irreplaceable(backup))
            .map(|backup| &backup.key)
            .chain(&self.deleted)
            .cloned()
            .collect()
    }

    fn is_irreplaceable(&self, backup: &Manifest) -> bool {
        self.has_lost_data(backup)
            || self.backups.first().is_some_and(|newest| {
                backup.trigger == BackupTrigger::Upgrade
                    && newest.taken_at.duration_since(backup.taken_at) < GRACE
            })
    }

    /// Whether the cluster was bootstrapped again with the same secrets, and lacks the backup's data.
    fn has_lost_data(&self, backup: &Manifest) -> bool {
        let newest = self.backups.first();
        newest.is_some_and(|newest| backup.snapshot.revision > newest.snapshot.revision)
    }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use proptest::collection::btree_map;
    use proptest::prelude::*;

    use super::super::{Owner, failed, is_misdated, tests::backup};
    use super::*;
    use crate::store::Object;

    /// The last class has no manifests.
    const CLASSES: [&str; 4] = ["Scheduled", "Manual", "Upgrade", ""];

    proptest! {
        /// `bucket` maps the day of each snapshot to its class, its revision and the store's clock error.
        #[test]
        fn retention_keeps_what_it_promises_and_nothing_else(
            bucket in btree_map(0..60_i64, (0..4_usize, 1..3_i64, prop_oneof![8 => Just(0_i64), 1 => -9..9_i64]), 0..50),
            today in -5..90_i64,
            keep in 0..4_usize,
        ) {
            let at = |day: i64| Timestamp::UNIX_EPOCH + SignedDuration::from_hours(24 * (day + 20));
            let (owner, mut objects, mut catalog) = (Owner::default(), Vec::new(), Catalog::default());
            for (&day, &(class, revision, error)) in bucket.iter().rev() {
                let key = owner.key(at(day));
                let object = |key| Object { key, size: 1, modified: at(day + error) };
                objects.push(object(key.clone()));
                if class < 3 {
                    objects.push(object(format!("{key}.json")));
                    let mut manifest = backup((&key, CLASSES[class]));
                    (manifest.taken_at, manifest.snapshot.revision) = (at(day), revision);
                    catalog.backups.extend((!is_misdated(at(day), at(today))).then_some(manifest));
                }
            }
            catalog.failed = failed::uploads(&owner, &objects, at(today));
            let deleted = [catalog.expired(keep), catalog.failed_uploads(keep)].concat();

            let past = || bucket.range(..=today).rev();
            let verified = |until: i64| past().find(|(day, b)| **day <= until && b.0 < 3);
            for (&day, &(class, _, error)) in &bucket {
                let newer = past().filter(|(other, b)| **other > day && b.0 == class && (class < 3 || b.2 == 0));
                let latest = match class {
                    2 => verified(today),
                    3 => past().find(|(_, b)| b.2 == 0),
                    _ => None,
                };
                let revision = |until| verified(until).map(|(_, b)| b.1);
                let is_kept = keep == 0
                    || day > today
                    || newer.count() < keep
                    || latest.is_some_and(|(latest, _)| latest - day < 7)
                    || (class == 3 && error != 0)
                    || revision(day) > revision(today);
                prop_assert_eq!(deleted.contains(&owner.key(at(day))), !is_kept, "day {}", day);
            }
        }
    }
}
