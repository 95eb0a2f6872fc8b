//! Verifies an etcd snapshot: a bbolt database followed by its SHA-256.
//!
//! The hash proves only that the transfer was complete. etcd also hashes a damaged database.

#[cfg(test)]
mod tests;

use std::io::{self, Write};

use data_encoding::HEXLOWER;
use prost::Message;
use ring::digest::{self, SHA256};
use serde::{Deserialize, Serialize};

use crate::bbolt::{self, Database, Entry, ReadAt};

const TRAILER: usize = 32;

/// Why a snapshot cannot be restored.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The snapshot, of this length, has no trailing hash.
    #[error("the snapshot is incomplete: it ends after {0} bytes, without its checksum")]
    Incomplete(u64),
    /// The file has another format, or its first two pages are destroyed.
    #[error(
        "the file is not an etcd snapshot or database. If it is an archive, or is compressed with anything but zstd, unpack it first"
    )]
    OtherFormat,
    /// The trailing hash is wrong.
    #[error("the snapshot does not match its checksum")]
    Checksum,
    /// The database's structure is damaged.
    #[error(transparent)]
    Database(#[from] bbolt::Error),
    /// The record at this offset cannot be decoded.
    #[error("the database is damaged: the record at byte {0} is invalid")]
    Record(u64),
    /// A bucket that etcd always creates is missing.
    #[error("the database is damaged: it has no etcd metadata")]
    NoMetadata,
}

/// The properties of a verified snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Summary {
    /// The revision at which etcd would start.
    pub revision: i64,
    /// The number of stored key versions, including deletions.
    pub entries: u64,
    /// The storage version, which etcd records since 3.6.
    pub storage_version: Option<String>,
    /// The length of the file.
    pub size: u64,
    /// The SHA-256 of the whole file, in hex.
    pub sha256: String,
}

/// The fields of etcd's `mvccpb.KeyValue` that Ichor reads.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct KeyValue {
    /// The key, such as `/registry/secrets/default/name`.
    #[prost(bytes = "vec", tag = "1")]
    pub key: Vec<u8>,
    /// The revision that wrote this version. Zero for a deletion.
    #[prost(int64, tag = "3")]
    pub mod_revision: i64,
    /// The stored object.
    #[prost(bytes = "vec", tag = "5")]
    pub value: Vec<u8>,
}

/// The forms in which people have etcd's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// A database with a trailing hash.
    Snapshot,
    /// A copy of `member/snap/db`, which has no hash.
    Database,
}

/// Recognizes a file that a user has supplied. Checks only that none of its pages is missing.
pub fn format(source: &dyn ReadAt) -> Result<Format, Error> {
    let size = source.size().map_err(bbolt::Error::Io)?;
    match Database::open(source) {
        Ok(database) if size % database.page_size == 0 => Ok(Format::Database),
        Ok(_) => Ok(Format::Snapshot),
        Err(bbolt::Error::NotADatabase) => Err(Error::OtherFormat),
        Err(error) => Err(error.into()),
    }
}

/// Checks the hash, the structure and the records of a snapshot.
pub fn verify(source: &dyn ReadAt) -> Result<Summary, Error> {
    let hash = || -> Result<Hasher, bbolt::Error> {
        let (mut hasher, size) = (Hasher::default(), source.size()?);
        while hasher.size < size {
            let length = (size - hasher.size).min(1 << 18);
            hasher.write_all(&bbolt::read(source, hasher.size, length)?)?;
        }
        Ok(hasher)
    };
    inspect(source, hash()?)
}

/// Like [`verify`], for a snapshot that was hashed while it arrived.
pub(crate) fn inspect(source: &dyn ReadAt, hasher: Hasher) -> Result<Summary, Error> {
    let mut summary = Summary {
        size: hasher.size,
        sha256: hasher.finish()?,
        revision: 1,
        ..Summary::default()
    };
    let mut has_metadata = false;
    Database::open(source)?.check(|bucket, entry| {
        has_metadata |= bucket == b"meta";
        summary
            .add(bucket, entry)
            .ok_or(Error::Record(entry.offset))
    })?;
    has_metadata.then_some(summary).ok_or(Error::NoMetadata)
}

impl Summary {
    /// Returns `None` if etcd could not load the entry.
    fn add(&mut self, bucket: &[u8], entry: Entry<'_>) -> Option<()> {
        match (bucket, entry.key) {
            (b"key", key) => {
                let (revision, record) = (revision(key)?, KeyValue::decode(entry.value).ok()?);
                // Deletions have no revision, nor does the empty record of `etcdutl --bump-revision`.
                if key.len() == 17 && !entry.value.is_empty() && record.mod_revision != revision {
                    return None;
                }
                self.revision = self.revision.max(revision);
                self.entries += 1;
            }
            (b"meta", b"finishedCompactRev" | b"scheduledCompactRev") => {
                self.revision = self.revision.max(revision(entry.value)?);
            }
            (b"meta", b"storageVersion") => {
                let version = str::from_utf8(entry.value)
                    .ok()
                    .filter(|text| text.len() < 32)?;
                self.storage_version = Some(version.to_owned());
            }
            (b"lease", _) => <()>::decode(entry.value).ok()?,
            (b"alarm", key) => <()>::decode(key).ok()?,
            _ => {}
        }
        Some(())
    }
}

/// Parses `MAIN_SUB`, which a `t` follows for a deletion.
fn revision(bytes: &[u8]) -> Option<i64> {
    let (main, rest) = bytes.split_first_chunk()?;
    let is_valid = rest.first() == Some(&b'_') && matches!(rest.get(9..)?, [] | [b't']);
    Some(i64::from_be_bytes(*main)).filter(|main| is_valid && *main >= 0)
}

/// Hashes a snapshot of unknown length, holding back the bytes that may be its trailer.
pub(crate) struct Hasher {
    context: digest::Context,
    tail: Vec<u8>,
    size: u64,
}

impl Default for Hasher {
    fn default() -> Self {
        Self {
            context: digest::Context::new(&SHA256),
            tail: Vec::new(),
            size: 0,
        }
    }
}

impl Hasher {
    /// Checks the trailer, and returns the hash of the whole file.
    pub(crate) fn finish(mut self) -> Result<String, Error> {
        if self.size % 512 != TRAILER as u64 {
            return Err(Error::Incomplete(self.size));
        }
        if self.context.clone().finish().as_ref() != self.tail {
            return Err(Error::Checksum);
        }
        self.context.update(&self.tail);
        Ok(HEXLOWER.encode(self.context.finish().as_ref()))
    }
}

impl Write for Hasher {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let (body, end) = bytes.split_at(bytes.len().saturating_sub(TRAILER));
        let ready = (self.tail.len() + end.len()).saturating_sub(TRAILER);
        self.context.update(self.tail.drain(..ready).as_slice());
        self.context.update(body);
        self.tail.extend_from_slice(end);
        self.size += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The SHA-256 of `bytes`, in hex.
pub fn sha256(bytes: &[u8]) -> String {
    HEXLOWER.encode(digest::digest(&SHA256, bytes).as_ref())
}
