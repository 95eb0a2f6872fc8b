//! Builds small bbolt databases for unit tests. The end-to-end tests use databases from real etcd.

use prost::Message as _;
use ring::digest::{SHA256, digest};

use crate::bbolt::{SIGNATURE, checksum};
use crate::snapshot::KeyValue;

pub const PAGE: usize = 4096;
pub type Entries = Vec<(Vec<u8>, Vec<u8>)>;

/// Encodes pairs of a value and its width in bytes.
fn fields(fields: &[(usize, usize)]) -> Vec<u8> {
    fields
        .iter()
        .flat_map(|(value, width)| value.to_le_bytes().into_iter().take(*width))
        .collect()
}

fn leaf(entries: &[(Vec<u8>, Vec<u8>)], flags: usize) -> Vec<u8> {
    let (mut page, mut data) = (fields(&[(0, 8), (2, 2), (entries.len(), 6)]), Vec::new());
    for (n, (key, value)) in entries.iter().enumerate() {
        let position = (entries.len() - n) * 16 + data.len();
        page.extend(fields(&[
            (flags, 4),
            (position, 4),
            (key.len(), 4),
            (value.len(), 4),
        ]));
        data.extend(key.iter().chain(value));
    }
    [page, data].concat()
}

fn append(file: &mut Vec<u8>, mut page: Vec<u8>) -> usize {
    let (id, pages) = (file.len() / PAGE, page.len().div_ceil(PAGE));
    page.resize(pages * PAGE, 0);
    page[..8].copy_from_slice(&fields(&[(id, 8)]));
    page[12..16].copy_from_slice(&fields(&[(pages - 1, 4)]));
    file.extend(page);
    id
}

/// Stores a small bucket inline, and any other under a branch page.
fn bucket(file: &mut Vec<u8>, mut entries: Entries) -> Vec<u8> {
    entries.sort();
    if entries.len() <= 4 {
        return [vec![0; 16], leaf(&entries, 0)].concat();
    }
    let count = entries.len().div_ceil(4);
    let (mut page, mut keys) = (fields(&[(0, 8), (1, 2), (count, 6)]), Vec::new());
    for (n, chunk) in entries.chunks(4).enumerate() {
        let (key, child) = (&chunk[0].0, append(file, leaf(chunk, 0)));
        page.extend(fields(&[
            ((count - n) * 16 + keys.len(), 4),
            (key.len(), 4),
            (child, 8),
        ]));
        keys.extend(key);
    }
    fields(&[(append(file, [page, keys].concat()), 8), (0, 8)])
}

/// A database with these buckets. Page 2 is an empty freelist.
pub fn database(buckets: &[(&str, Entries)]) -> Vec<u8> {
    let mut file = vec![0; 2 * PAGE];
    let freelist = append(&mut file, fields(&[(0, 8), (0x10, 8)]));
    let headers = buckets
        .iter()
        .map(|(name, entries)| (name.as_bytes().to_vec(), bucket(&mut file, entries.clone())));
    let mut headers: Entries = headers.collect();
    headers.sort();
    let root = append(&mut file, leaf(&headers, 1));
    for id in 0..2 {
        let signature = usize::try_from(SIGNATURE).unwrap();
        let meta = [
            id,
            4,
            signature,
            PAGE,
            root,
            0,
            freelist,
            file.len() / PAGE,
            9 - id,
        ];
        file[id * PAGE..][..72].copy_from_slice(&fields(&meta.map(|value| (value, 8))));
    }
    update_meta_checksums(&mut file);
    file
}

pub fn update_meta_checksums(file: &mut [u8]) {
    for page in file.chunks_mut(PAGE).take(2) {
        let sum = checksum(&page[16..72]);
        page[72..80].copy_from_slice(&sum.to_le_bytes());
    }
}

pub fn with_trailer(mut database: Vec<u8>) -> Vec<u8> {
    database.extend_from_slice(digest(&SHA256, &database).as_ref());
    database
}

pub fn revision(main: i64) -> Vec<u8> {
    [&main.to_be_bytes()[..], b"_", &[0; 8]].concat()
}

/// A database with the revisions 2 to 13, whose values have `length` bytes.
pub fn sample(length: usize) -> Vec<u8> {
    let keys = (2..14).map(|mod_revision| {
        let record = KeyValue {
            key: b"/registry/a".to_vec(),
            mod_revision,
            value: vec![b'v'; length],
        };
        (revision(mod_revision), record.encode_to_vec())
    });
    let meta = vec![(b"storageVersion".to_vec(), b"3.6.0".to_vec())];
    database(&[
        ("key", keys.collect()),
        ("meta", meta),
        ("lease", Vec::new()),
    ])
}
