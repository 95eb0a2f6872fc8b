//! Lists the backups in a bucket and applies retention.
//!
//! The bucket is the source of truth, because a restore also rolls back the TalosCluster's status.

mod failed;
mod retention;

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use futures::future::join_all;
use ichor_api::backup::BackupTrigger;
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout_at};

use crate::snapshot::Summary;
use crate::store::{Cause, Error, Store};

/// The version of the manifest format. Manifests of any other version are ignored.
pub const VERSION: u32 = 1;
const MANIFEST: &str = ".json";
const MAX_MANIFEST: usize = 64 << 10;
/// How long reading manifests may delay a backup.
const READ_LIMIT: Duration = Duration::from_mins(5);
/// How far clocks may differ.
const SKEW: SignedDuration = SignedDuration::from_mins(5);
const EXTENSIONS: [&str; 4] = [".snap.zst.age", ".snap.age", ".snap.zst", ".snap"];

/// Whether a wrong clock has dated a backup in the future. Such a backup is never the newest one,
/// and is never pruned.
pub fn is_misdated(taken_at: Timestamp, now: Timestamp) -> bool {
    taken_at.duration_since(now) > SKEW
}

/// Describes a verified backup. It is stored unencrypted, under the backup's key plus `.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Manifest {
    /// See [`VERSION`].
    pub version: u32,
    /// The key under which the backup was written.
    pub key: String,
    /// The size of the object.
    pub size: u64,
    /// The name of the TalosCluster.
    pub cluster: String,
    /// See [`Owner::identity`].
    pub cluster_identity: String,
    /// When the snapshot started.
    pub taken_at: Timestamp,
    /// Why the backup was taken.
    pub trigger: BackupTrigger,
    /// The UID of the TalosOperation that requested the backup.
    pub operation: Option<String>,
    /// The user who requested a manual backup, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requested_by: Option<String>,
    /// The TalosMachine that supplied the snapshot.
    pub machine: String,
    /// That machine's Talos version.
    pub talos_version: String,
    /// That machine's etcd version.
    pub etcd_version: String,
    /// The public keys whose private keys can decrypt the backup.
    pub recipients: Vec<String>,
    /// The properties of the snapshot.
    pub snapshot: Summary,
}

/// A snapshot in a bucket, written by Ichor or by talos-backup.
#[derive(Clone, Debug)]
pub struct Stored {
    /// The full key.
    pub key: String,
    /// The size of the object.
    pub size: u64,
    /// The time in the key, or else the time of the upload.
    pub taken_at: Timestamp,
    /// Whether a manifest exists for it.
    pub has_manifest: bool,
}

impl Stored {
    /// Whether Ichor uploaded this object, but never wrote the manifest that marks it as verified.
    /// Other tools, such as talos-backup, write no manifests.
    pub fn is_unverified(&self) -> bool {
        let ending = format!("-{:.0}{}", self.taken_at, EXTENSIONS[0]);
        let identity = self
            .key
            .strip_suffix(&ending)
            .and_then(|stem| stem.rsplit_once('-'));
        !self.has_manifest
            && identity
                .is_some_and(|(_, id)| id.len() == 8 && id.bytes().all(|c| c.is_ascii_hexdigit()))
    }
}

/// All snapshots under `prefix`, newest first.
pub async fn snapshots(store: &Store, prefix: &str) -> Result<Vec<Stored>, Error> {
    let objects = store.list(prefix).await?;
    let described: HashSet<_> = objects
        .iter()
        .filter_map(|o| o.key.strip_suffix(MANIFEST))
        .collect();
    let snapshots = objects.iter().filter_map(|object| {
        let name = EXTENSIONS
            .iter()
            .find_map(|extension| object.key.strip_suffix(extension))?;
        let time = name
            .rmatch_indices('-')
            .find_map(|(at, _)| name[at + 1..].parse().ok());
        Some(Stored {
            key: object.key.clone(),
            size: object.size,
            taken_at: time.unwrap_or(object.modified),
            has_manifest: described.contains(object.key.as_str()),
        })
    });
    let mut snapshots: Vec<_> = snapshots.collect();
    snapshots.sort_by_key(|snapshot| Reverse(snapshot.taken_at));
    Ok(snapshots)
}

/// The manifest of the snapshot at `key`, if it has one that this release can read.
pub async fn manifest(store: &Store, key: &str) -> Result<Option<Manifest>, Error> {
    let json = store.get(&format!("{key}{MANIFEST}"), MAX_MANIFEST).await?;
    let manifest = json.and_then(|json| serde_json::from_slice::<Manifest>(&json).ok());
    Ok(manifest.filter(|manifest| manifest.version == VERSION))
}

/// The cluster whose backups a catalog contains.
#[derive(Clone, Debug, Default)]
pub struct Owner {
    /// The directory in the bucket.
    pub prefix: String,
    /// The name of the TalosCluster.
    pub cluster: String,
    /// The SHA-256 of the Talos CA. Unlike a UID, it survives recreating the TalosCluster.
    pub identity: String,
}

impl Owner {
    /// The owner whose talosconfig has the CA text `ca_pem`.
    pub fn new(prefix: String, cluster: String, ca_pem: &str) -> Self {
        let identity =
            crate::snapshot::sha256(ca_pem.split_whitespace().collect::<String>().as_bytes());
        Self {
            prefix,
            cluster,
            identity,
        }
    }

    /// The start of every key. It includes the identity, so that two clusters with one name cannot overwrite each other's backups.
    pub fn stem(&self) -> String {
        let separator = if self.prefix.is_empty() { "" } else { "/" };
        format!(
            "{}{separator}{}-{:.8}-",
            self.prefix, self.cluster, self.identity
        )
    }

    /// The key of a backup that is taken at `time`.
    pub fn key(&self, time: Timestamp) -> String {
        format!("{}{time:.0}{}", self.stem(), EXTENSIONS[0])
    }
}

/// The verified backups of one cluster.
#[derive(Debug, Default)]
pub struct Catalog {
    /// Newest first.
    pub backups: Vec<Manifest>,
    /// The keys of the manifests that cannot be read, with the cause. Their backups are never pruned.
    pub unreadable: Vec<(String, Error)>,
    /// The keys of backups of which only the manifest is left.
    deleted: Vec<String>,
    /// The keys of the backups that are dated in the future.
    pub misdated: Vec<String>,
    /// The keys that pruning has deleted, or may have deleted before a response was lost.
    pub pruned: Vec<String>,
    /// The uploads without a manifest, newest first.
    failed: Vec<failed::Upload>,
    sizes: BTreeMap<String, u64>,
}

impl Catalog {
    /// Reads the newest `limit` backups. Copies, and backups of other clusters, are left out.
    pub async fn read(
        store: &Store,
        owner: &Owner,
        limit: usize,
        now: Timestamp,
    ) -> Result<Self, Error> {
        let stem = owner.stem();
        let objects = store.starting_with(&stem).await?;
        let failed = failed::uploads(owner, &objects, now);
        let sizes: BTreeMap<_, _> = objects.into_iter().map(|o| (o.key, o.size)).collect();
        let keys: Vec<_> = sizes
            .keys()
            .rev()
            .filter(|key| key.starts_with(&stem))
            .filter_map(|key| key.strip_suffix(MANIFEST))
            .collect();
        let mut catalog = Self {
            failed,
            ..Self::default()
        };
        let deadline = Instant::now() + READ_LIMIT;
        for batch in keys.chunks(8) {
            let manifests = batch
                .iter()
                .map(|key| timeout_at(deadline, manifest(store, key)));
            for (key, found) in batch.iter().zip(join_all(manifests).await) {
                let found = found
                    .unwrap_or(Err(Error::Request("read a manifest", Cause::Stalled)))
                    .unwrap_or_else(|error| {
                        catalog.unreadable.push((format!("{key}{MANIFEST}"), error));
                        None
                    });
                let is_own = |m: &Manifest| {
                    m.cluster_identity == owner.identity
                        && m.key == *key
                        && m.key == owner.key(m.taken_at)
                };
                match (found.filter(is_own), sizes.get(*key)) {
                    (Some(found), Some(_)) if is_misdated(found.taken_at, now) => {
                        catalog.misdated.push(found.key);
                    }
                    (Some(found), Some(size)) if found.size == *size => catalog.backups.push(found),
                    (Some(found), None) => catalog.deleted.push(found.key),
                    _ => {}
                }
            }
            let read = catalog.backups.len() + catalog.unreadable.len();
            if read >= limit || Instant::now() >= deadline {
                break;
            }
        }
        Ok(Self { sizes, ..catalog })
    }

    /// Whether any object had this key when the bucket was listed.
    pub fn contains(&self, key: &str) -> bool {
        self.sizes.contains_key(key)
    }

    /// Whether the backup at `key` exists, but its manifest cannot be read.
    pub fn is_unreadable(&self, key: &str) -> bool {
        let mut manifests = self.unreadable.iter();
        self.contains(key) && manifests.any(|(own, _)| own.strip_suffix(MANIFEST) == Some(key))
    }

    /// Records a backup that has been read back. It becomes the first, whatever the clock says.
    pub async fn add(&mut self, store: &Store, manifest: Manifest) -> Result<(), Error> {
        let key = format!("{}{MANIFEST}", manifest.key);
        store.put(&key, &manifest).await?;
        // Wait until the next listing can find the backup. It is valid even if this fails.
        let _ = store.read_back(&key).await;
        self.deleted.retain(|key| *key != manifest.key);
        self.backups.insert(0, manifest);
        Ok(())
    }

    /// Deletes failed uploads, and all but the first `keep` backups of each trigger and user, unless
    /// they may be irreplaceable. Zero keeps everything.
    pub async fn prune(&mut self, store: &Store, keep: usize) -> Result<(), Error> {
        let keys = [self.failed_uploads(keep), self.expired(keep)].concat();
        self.delete_all(store, keys).await
    }

    /// Like [`Self::prune`], but deletes no verified backup.
    pub async fn prune_failed(&mut self, store: &Store, keep: usize) -> Result<(), Error> {
        self.delete_all(store, self.failed_uploads(keep)).await
    }

    /// Starts with the last key. Continues after a refused deletion, and returns the first error.
    async fn delete_all(&mut self, store: &Store, keys: Vec<String>) -> Result<(), Error> {
        let mut result = Ok(());
        for key in keys.into_iter().rev() {
            match self.delete(store, &key).await {
                Ok(()) => {}
                // A lock or a policy can protect single objects.
                Err(error @ Error::Delete(_, Cause::Status(400..500, _))) => {
                    result = result.and(Err(error));
                }
                Err(error) => return result.and(Err(error)),
            }
        }
        result
    }

    /// The manifest goes last, so that the next run finishes an interrupted deletion.
    async fn delete(&mut self, store: &Store, key: &str) -> Result<(), Error> {
        let manifest = format!("{key}{MANIFEST}");
        // A listing can be stale or incomplete, so a direct request must confirm what it lacks.
        if self.deleted.iter().any(|gone| gone == key) {
            let found = store.reader(key).await.map(drop);
            return match found {
                Err(Error::Request(_, Cause::Status(404, _))) => {
                    self.remove(store, &manifest).await
                }
                found => found,
            };
        }
        if self.failed.iter().any(|upload| upload.key == key) {
            return match store.get(&manifest, MAX_MANIFEST).await? {
                Some(_) => Ok(()),
                None => self.remove(store, key).await,
            };
        }
        self.remove(store, key).await?;
        self.backups.retain(|backup| backup.key != key);
        store.delete(&manifest).await
    }

    async fn remove(&mut self, store: &Store, key: &str) -> Result<(), Error> {
        let result = store.delete(key).await;
        if !matches!(result, Err(Error::Delete(_, Cause::Status(400..500, _)))) {
            self.pruned.push(key.to_owned());
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Also fixes the stored format.
    pub(super) fn backup((key, trigger): (&str, &str)) -> Manifest {
        serde_json::from_value(serde_json::json!({
            "version": 1, "key": key, "size": 1, "cluster": "demo", "clusterIdentity": "ca",
            "takenAt": "2026-01-01T00:00:00Z", "trigger": trigger, "operation": null, "machine": "cp-1",
            "talosVersion": "v1.14.1", "etcdVersion": "3.6.0", "recipients": ["age1"],
            "snapshot": {"revision": 1, "entries": 1, "storageVersion": "3.6.0", "size": 1, "sha256": "00"},
        }))
        .unwrap()
    }

    #[test]
    fn manual_backups_cannot_displace_the_others() {
        let backups = [
            ("m3", "Manual"),
            ("m2", "Manual"),
            ("m1", "Manual"),
            ("s2", "Scheduled"),
            ("u1", "Upgrade"),
            ("s1", "Scheduled"),
        ];
        let catalog = Catalog {
            backups: backups.map(backup).to_vec(),
            deleted: vec!["gone".into()],
            ..Catalog::default()
        };
        assert_eq!(catalog.expired(0), [""; 0]);
        assert_eq!(catalog.expired(1), ["m2", "m1", "s1", "gone"]);
        assert_eq!(catalog.expired(2), ["m1", "gone"]);
    }

    #[test]
    fn one_user_cannot_displace_the_backups_of_another() {
        let mut catalog = Catalog::default();
        for (key, user) in [
            ("e3", "editor"),
            ("e2", "editor"),
            ("e1", "editor"),
            ("a1", "admin"),
        ] {
            let mut manifest = backup((key, "Manual"));
            manifest.requested_by = Some(user.into());
            catalog.backups.push(manifest);
        }
        assert_eq!(catalog.expired(2), ["e1"]);
    }

    #[test]
    fn only_ichors_own_uploads_need_a_manifest() {
        for (stem, has_manifest, expected) in [
            ("p/demo-0123abcd", false, true),
            ("p/demo-0123abcd", true, false),
            ("p/demo", false, false),
            ("p/my-homelabs", false, false),
        ] {
            let stored = Stored {
                key: format!("{stem}-1970-01-01T00:00:00Z.snap.zst.age"),
                size: 1,
                taken_at: Timestamp::UNIX_EPOCH,
                has_manifest,
            };
            assert_eq!(stored.is_unverified(), expected, "{stem}");
        }
    }

    #[test]
    fn a_rebuilt_cluster_keeps_the_backups_of_its_lost_data() {
        let mut catalog = Catalog::default();
        for (key, revision) in [("new2", 300), ("new1", 200), ("old", 9000)] {
            let mut manifest = backup((key, "Scheduled"));
            manifest.snapshot.revision = revision;
            catalog.backups.push(manifest);
        }
        assert_eq!(catalog.expired(1), ["new1"]);
    }

    #[test]
    fn upgrade_backups_are_kept_for_a_week() {
        let mut catalog = Catalog::default();
        for (key, days) in [("u3", 0), ("u2", 6), ("u1", 7)] {
            let mut manifest = backup((key, "Upgrade"));
            manifest.taken_at -= SignedDuration::from_hours(24 * days);
            catalog.backups.push(manifest);
        }
        assert_eq!(catalog.expired(1), ["u1"]);
    }

    #[test]
    fn a_key_has_the_cluster_its_identity_and_the_time() {
        let time = "2026-01-02T03:04:05.9+01:00".parse().unwrap();
        let mut owner = Owner {
            cluster: "demo".into(),
            identity: "0123456789abcdef".into(),
            ..Owner::default()
        };
        assert_eq!(
            owner.key(time),
            "demo-01234567-2026-01-02T02:04:05Z.snap.zst.age"
        );
        owner.prefix = "a/b".into();
        assert_eq!(
            owner.key(time),
            "a/b/demo-01234567-2026-01-02T02:04:05Z.snap.zst.age"
        );
    }
}
