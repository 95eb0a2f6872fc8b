//! Raises a snapshot's revision, like `etcdutl snapshot restore --bump-revision --mark-compacted`.
//!
//! Talos has no such option. Without it, a client that has seen a later revision keeps its stale
//! cache, and its watches silently miss changes.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;

use jiff::Timestamp;
use ring::digest::{Context, SHA256};

use crate::bbolt::{self, Database, Error, SIGNATURE, checksum, index};
use crate::snapshot::Summary;

/// The storage versions for which a test compares the result with etcdutl's.
pub const STORAGE_VERSIONS: [&str; 2] = ["3.6.0", "3.7.0"];

/// The revision to restore a snapshot at, if its storage version is supported. It follows the
/// clock, so that a second restore of the same snapshot also moves forward.
pub fn target(snapshot: &Summary, now: Timestamp) -> Option<i64> {
    let version = snapshot.storage_version.as_deref()?;
    let least = snapshot.revision.checked_add(1_000_000_000)?;
    STORAGE_VERSIONS
        .contains(&version)
        .then(|| least.max(now.as_microsecond()))
}

/// Schedules a compaction at `revision` in a copy of a verified snapshot. etcd starts at that
/// revision, and rejects requests for earlier ones.
///
/// A database that was never compacted has no entry to overwrite, so the `meta` bucket is
/// rewritten to a new page at the end of the file.
pub fn apply(file: &File, revision: i64) -> Result<(), Error> {
    let database = Database::open(file)?;
    let header = database.bucket_offset("meta")?.ok_or(Error::NotADatabase)?;
    let mut entries = BTreeMap::new();
    database.for_each::<Error>("meta", |entry| {
        entries.insert(entry.key.to_vec(), entry.value.to_vec());
        Ok(())
    })?;
    let value = [&revision.to_be_bytes()[..], b"_", &[0; 8]].concat();
    entries.insert(b"scheduledCompactRev".to_vec(), value);

    let (id, size) = (database.pages, database.page_size);
    let mut page = leaf(id, &entries);
    if page.len() > index(size) {
        return Err(Error::Damaged(
            header / size,
            "etcd's metadata is too large",
        ));
    }
    page.resize(index(size), 0);
    file.set_len(id * size)?;
    file.write_all_at(&page, id * size)?;
    file.write_all_at(&id.to_le_bytes(), header)?;
    for slot in 0..2 {
        // As in etcd's own snapshots, both meta pages describe one tree, without a freelist.
        let transaction = database.transaction.saturating_sub(slot);
        let fields = [
            SIGNATURE,
            size,
            database.root,
            0,
            u64::MAX,
            id + 1,
            transaction,
        ];
        let mut meta = fields.map(u64::to_le_bytes).concat();
        meta.extend(checksum(&meta).to_le_bytes());
        file.write_all_at(&meta, slot * size + 16)?;
    }
    Ok(append_hash(file)?)
}

fn leaf(id: u64, entries: &BTreeMap<Vec<u8>, Vec<u8>>) -> Vec<u8> {
    // The page ID, then the type (2 bytes), the count (2) and the overflow (4).
    let mut page = [id, 0x02 | ((entries.len() as u64) << 16)]
        .map(u64::to_le_bytes)
        .concat();
    let mut data = Vec::new();
    for (n, (key, value)) in entries.iter().enumerate() {
        let (flags, distance) = (0, (entries.len() - n) * 16 + data.len());
        for field in [flags, distance, key.len(), value.len()] {
            page.extend_from_slice(&field.to_le_bytes()[..4]);
        }
        data.extend(key.iter().chain(value));
    }
    [page, data].concat()
}

/// Turns a database file into a snapshot by appending its SHA-256.
pub fn append_hash(file: &File) -> io::Result<()> {
    const CHUNK: u64 = 1 << 18;
    let (mut hash, size) = (Context::new(&SHA256), file.metadata()?.len());
    for offset in (0..size).step_by(index(CHUNK)) {
        hash.update(&bbolt::read(file, offset, CHUNK.min(size - offset))?);
    }
    file.write_all_at(hash.finish().as_ref(), size)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::snapshot::verify;
    use crate::testing::{sample, with_trailer};

    #[test]
    fn a_snapshot_stays_valid_after_repeated_bumps() {
        let file = tempfile::tempfile().unwrap();
        file.write_all_at(&with_trailer(sample(100)), 0).unwrap();
        let before = verify(&file).unwrap();
        for revision in [5000, 9000] {
            apply(&file, revision).unwrap();
            let after = verify(&file).unwrap();
            assert_eq!((after.revision, after.entries), (revision, before.entries));
            assert_eq!(after.storage_version, before.storage_version);
        }
    }

    #[test]
    fn the_target_moves_forward_and_needs_a_tested_version() {
        let at = |version: Option<&str>, second| {
            let storage_version = version.map(str::to_owned);
            let summary = Summary {
                revision: 7,
                storage_version,
                ..Summary::default()
            };
            target(&summary, Timestamp::from_second(second).unwrap())
        };
        assert_eq!(at(Some("3.6.0"), 0), Some(1_000_000_007));
        assert_eq!(at(Some("3.7.0"), 2000), Some(2_000_000_000));
        assert_eq!(at(Some("3.8.0"), 2000), None);
        assert_eq!(at(None, 2000), None);
    }
}
