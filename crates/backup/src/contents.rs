//! Reads what a restore must know from a verified snapshot: members, alarms and a few objects.

mod objects;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher as _};

use prost::Message;
use serde::Deserialize;

pub use self::objects::{LocalVolume, Objects};
use crate::bbolt::{Database, ReadAt};
use crate::encryption_at_rest::{self, KeyName, Keys};
use crate::snapshot::{Error, KeyValue};

/// An etcd member at the time of the snapshot.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(default)]
pub struct Member {
    /// Its host name. Empty if it never started.
    pub name: String,
    /// Where the other members reach it.
    #[serde(rename = "peerURLs")]
    pub peer_urls: Vec<String>,
}

#[derive(Message)]
struct Alarm {
    #[prost(int32, tag = "2")]
    kind: i32,
}

const CORRUPT: i32 = 2;

/// The latest version of a key.
#[derive(PartialEq, Eq)]
struct Version {
    revision: i64,
    size: usize,
    hash: u64,
}

/// The current keys of a snapshot. Deleted and overwritten values are ignored.
#[derive(Default)]
pub struct Contents {
    /// The members, including learners.
    pub members: Vec<Member>,
    /// Whether etcd had reported that its members' data differs.
    pub has_corruption_alarm: bool,
    /// The size of all keys and values, including deleted and overwritten ones.
    pub uncompacted_bytes: u64,
    versions: BTreeMap<Vec<u8>, Version>,
    /// The most recently written path and value for each encryption key.
    samples: BTreeMap<KeyName, (String, Vec<u8>)>,
    objects: Vec<(objects::Kind, String, Vec<u8>)>,
}

impl Contents {
    /// Reads a snapshot. It keeps every key in memory, but few values.
    pub fn read(source: &dyn ReadAt) -> Result<Self, Error> {
        let database = Database::open(source)?;
        let mut contents = Self::default();
        database.for_each::<Error>("members", |entry| {
            let member = serde_json::from_slice(entry.value);
            contents
                .members
                .push(member.map_err(|_| Error::Record(entry.offset))?);
            Ok(())
        })?;
        database.for_each::<Error>("alarm", |entry| {
            contents.has_corruption_alarm |=
                Alarm::decode(entry.key).is_ok_and(|alarm| alarm.kind == CORRUPT);
            Ok(())
        })?;
        records(&database, |record| {
            contents.uncompacted_bytes += (record.key.len() + record.value.len()) as u64;
            if record.mod_revision == 0 {
                contents.versions.remove(&record.key);
                return;
            }
            let mut hasher = DefaultHasher::new();
            hasher.write(&record.value);
            let version = Version {
                revision: record.mod_revision,
                size: record.value.len(),
                hash: hasher.finish(),
            };
            contents.versions.insert(record.key, version);
        })?;
        records(&database, |record| {
            let latest = contents.versions.get(&record.key);
            if latest.is_none_or(|latest| latest.revision != record.mod_revision) {
                return;
            }
            let path = String::from_utf8_lossy(&record.key).into_owned();
            if let Some((name, _)) = KeyName::split(&record.value) {
                contents
                    .samples
                    .insert(name, (path.clone(), record.value.clone()));
            }
            if let Some(kind) = objects::Kind::of(&path) {
                contents.objects.push((kind, path, record.value));
            }
        })?;
        Ok(contents)
    }

    /// The number of keys.
    pub fn keys(&self) -> usize {
        self.versions.len()
    }

    /// The size of all keys and values. No defragmentation makes the database smaller.
    pub fn bytes(&self) -> u64 {
        self.versions
            .iter()
            .map(|(key, version)| (key.len() + version.size) as u64)
            .sum()
    }

    /// Decrypts one value for each encryption key in use.
    pub fn check_encryption(&self, keys: &Keys) -> Result<(), encryption_at_rest::Error> {
        self.samples
            .values()
            .try_for_each(|(path, value)| keys.decrypt(path, value).map(drop))
    }

    /// Decodes the Kubernetes objects that matter to a restore.
    pub fn objects(&self, keys: &Keys) -> Objects {
        let mut objects = Objects::default();
        for (kind, path, value) in &self.objects {
            objects.add(*kind, path, keys.decrypt(path, value).ok().as_deref());
        }
        objects
    }

    /// If this database continues `source`, whose revision is `revision`, returns the number of
    /// keys that have not changed since. Those must be identical, and there must be some.
    pub fn unchanged_since(&self, source: &Self, revision: i64) -> Option<usize> {
        let mut old = self
            .versions
            .iter()
            .filter(|(_, version)| version.revision <= revision);
        let count = old.clone().count();
        (count > 0 && old.all(|(key, version)| source.versions.get(key) == Some(version)))
            .then_some(count)
    }
}

/// Visits every version of every key, oldest first.
fn records(database: &Database<'_>, mut visit: impl FnMut(KeyValue)) -> Result<bool, Error> {
    database.for_each("key", |entry| {
        KeyValue::decode(entry.value)
            .map(&mut visit)
            .map_err(|_| Error::Record(entry.offset))
    })
}
