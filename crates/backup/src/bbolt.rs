//! A read-only parser for bbolt, etcd's database format.
//!
//! bbolt maps a file into memory and trusts its contents. This parser checks every offset, so a
//! damaged file produces an error. It holds one page for each level of the tree, one value, and one
//! bit for each page of the file.

use std::borrow::Cow;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

/// The size of a page header, of an element and of a bucket header.
const HEADER: u64 = 16;
/// The magic number, followed by format version 2.
pub(crate) const SIGNATURE: u64 = 0x2_ED0C_DAED;
const BRANCH: u64 = 0x01;
const LEAF: u64 = 0x02;
const FREELIST: u64 = 0x10;
const MAX_DEPTH: usize = 64;
const MAX_KEY: u64 = 32 << 10;
/// etcd's default limit for a request is 1.5 MiB.
const MAX_VALUE: u64 = 64 << 20;

/// Random access to a database.
pub trait ReadAt {
    /// The length in bytes.
    fn size(&self) -> io::Result<u64>;
    /// Fills `buffer` with the bytes at `offset`.
    fn fill_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;
}

impl ReadAt for File {
    fn size(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn fill_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.read_exact_at(buffer, offset)
    }
}

impl ReadAt for Vec<u8> {
    fn size(&self) -> io::Result<u64> {
        Ok(self.len() as u64)
    }

    fn fill_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let bytes = self
            .get(index(offset)..)
            .and_then(|rest| rest.get(..buffer.len()));
        buffer.copy_from_slice(bytes.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }
}

/// Why a database cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file cannot be read.
    #[error("failed to read the database: {0}")]
    Io(#[from] io::Error),
    /// Neither meta page is valid.
    #[error("the file is not an etcd database, or both of its meta pages are damaged")]
    NotADatabase,
    /// The file ends before its last page.
    #[error("the database is truncated")]
    Truncated,
    /// A page violates the format.
    #[error("page {0} of the database is damaged: {1}")]
    Damaged(u64, &'static str),
}

/// A key and its value.
#[derive(Clone, Copy, Debug)]
pub struct Entry<'a> {
    /// The key.
    pub key: &'a [u8],
    /// The value.
    pub value: &'a [u8],
    /// The position of the value in the file.
    pub offset: u64,
}

/// The last committed transaction of a database.
pub struct Database<'a> {
    source: &'a dyn ReadAt,
    pub(crate) page_size: u64,
    pub(crate) root: u64,
    freelist: u64,
    pub(crate) pages: u64,
    pub(crate) transaction: u64,
}

/// A page with its overflow pages, or a bucket that is stored inline.
struct Node<'a> {
    source: &'a dyn ReadAt,
    page: u64,
    offset: u64,
    length: u64,
    /// The first bytes, which usually are all of them.
    head: Vec<u8>,
}

/// One bit for each page that has been reached.
struct Seen(Vec<u8>);

type Visitor<'v, E> = dyn FnMut(Entry<'_>, &mut Seen) -> Result<(), E> + 'v;

impl<'a> Database<'a> {
    /// Selects the newer valid meta page, as bbolt does.
    pub fn open(source: &'a dyn ReadAt) -> Result<Self, Error> {
        let first = Self::from_meta(source, 0)?;
        let second = Self::from_meta(source, first.as_ref().map_or(4096, |db| db.page_size))?;
        let newest = second
            .into_iter()
            .chain(first)
            .max_by_key(|db| db.transaction);
        let database = newest.ok_or(Error::NotADatabase)?;
        if database.pages > source.size()? / database.page_size {
            return Err(Error::Truncated);
        }
        Ok(database)
    }

    fn from_meta(source: &'a dyn ReadAt, offset: u64) -> io::Result<Option<Self>> {
        if source.size()? < offset + HEADER + 64 {
            return Ok(None);
        }
        let meta = read(source, offset + HEADER, 64)?;
        let page_size = number(&meta[8..12]);
        let is_valid = number(&meta[..8]) == SIGNATURE
            && number(&meta[56..]) == checksum(&meta[..56])
            && (512..=65536).contains(&page_size);
        Ok(is_valid.then(|| Self {
            source,
            page_size,
            root: number(&meta[16..24]),
            freelist: number(&meta[32..40]),
            pages: number(&meta[40..48]),
            transaction: number(&meta[48..56]),
        }))
    }

    /// Visits the entries of a bucket in key order. Returns whether the bucket exists.
    pub fn for_each<E: From<Error>>(
        &self,
        bucket: &str,
        mut visit: impl FnMut(Entry<'_>) -> Result<(), E>,
    ) -> Result<bool, E> {
        let mut exists = false;
        self.buckets(&mut |header, seen| {
            if header.key != bucket.as_bytes() {
                return Ok(());
            }
            exists = true;
            self.entries(header, seen, &mut |entry, _| visit(entry))
        })?;
        Ok(exists)
    }

    /// The position of a bucket's header, which starts with the ID of its root page.
    pub(crate) fn bucket_offset(&self, bucket: &str) -> Result<Option<u64>, Error> {
        let mut offset = None;
        self.buckets::<Error>(&mut |header, _| {
            if header.key == bucket.as_bytes() {
                offset = Some(header.offset);
            }
            Ok(())
        })?;
        Ok(offset)
    }

    /// Checks the whole structure, and visits each entry with the name of its bucket.
    pub fn check<E: From<Error>>(
        &self,
        mut visit: impl FnMut(&[u8], Entry<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut seen = self.buckets(&mut |header, seen| {
            self.entries(header, seen, &mut |entry, _| visit(header.key, entry))
        })?;
        Ok(self.check_freelist(&mut seen)?)
    }

    fn buckets<E: From<Error>>(&self, visit: &mut Visitor<'_, E>) -> Result<Seen, E> {
        let mut seen = Seen(vec![0; index(self.pages.div_ceil(8))]);
        let root = self.page(self.root, &mut seen)?;
        let mut cursor = Cursor {
            holds_buckets: true,
            ..Cursor::default()
        };
        self.walk(&root, 0, &mut cursor, &mut seen, visit)?;
        Ok(seen)
    }

    fn entries<E: From<Error>>(
        &self,
        bucket: Entry<'_>,
        seen: &mut Seen,
        visit: &mut Visitor<'_, E>,
    ) -> Result<(), E> {
        let page = bucket.offset / self.page_size;
        let parts = bucket.value.split_at_checked(index(HEADER));
        let (header, inline) = parts.ok_or(Error::Damaged(page, "a bucket has no header"))?;
        let root = match number(&header[..8]) {
            0 => Node {
                source: self.source,
                page,
                offset: bucket.offset + HEADER,
                length: inline.len() as u64,
                head: inline.to_vec(),
            },
            id => self.page(id, seen)?,
        };
        self.walk(&root, 0, &mut Cursor::default(), seen, visit)
    }

    fn walk<E: From<Error>>(
        &self,
        node: &Node<'_>,
        depth: usize,
        cursor: &mut Cursor,
        seen: &mut Seen,
        visit: &mut Visitor<'_, E>,
    ) -> Result<(), E> {
        let (kind, count) = (node.number(8, 2)?, node.number(10, 2)?);
        node.require(kind == BRANCH || kind == LEAF, "its type is invalid")?;
        node.require(count > 0 || (kind == LEAF && depth == 0), "it is empty")?;
        node.require(depth < MAX_DEPTH, "the tree is too deep")?;
        // Keys and values follow the elements without gaps.
        let mut end = (count + 1) * HEADER;
        for element in (1..=count).map(|n| n * HEADER) {
            let fields = if kind == LEAF { element + 4 } else { element };
            let (start, length) = (
                element + node.number(fields, 4)?,
                node.number(fields + 4, 4)?,
            );
            node.require(start == end && length <= MAX_KEY, "a key is misplaced")?;
            let key = node.bytes(start, length)?;
            node.require(
                cursor.advance(&key, kind == BRANCH),
                "its keys are out of order",
            )?;
            end += length;
            if kind == BRANCH {
                let child = self.page(node.number(element + 8, 8)?, seen)?;
                self.walk(&child, depth + 1, cursor, seen, visit)?;
                continue;
            }
            // etcd does not nest buckets.
            let flags = node.number(element, 4)?;
            node.require(
                flags == u64::from(cursor.holds_buckets),
                "an entry has the wrong type",
            )?;
            let value = node.bytes(end, node.number(element + 12, 4)?)?;
            visit(
                Entry {
                    key: &key,
                    value: &value,
                    offset: node.offset + end,
                },
                seen,
            )?;
            end += value.len() as u64;
        }
        Ok(())
    }

    fn page(&self, id: u64, seen: &mut Seen) -> Result<Node<'a>, Error> {
        self.claim(id, seen)?;
        let offset = id * self.page_size;
        let head = read(self.source, offset, self.page_size)?;
        let overflow = number(&head[12..16]);
        let length = (overflow + 1) * self.page_size;
        let mut node = Node {
            source: self.source,
            page: id,
            offset,
            length,
            head,
        };
        node.require(node.number(0, 8)? == id, "its header has the wrong page ID")?;
        (1..=overflow).try_for_each(|n| self.claim(id + n, seen))?;
        node.head.resize(index(length.min(128 << 10)), 0);
        self.source.fill_at(
            &mut node.head[index(self.page_size)..],
            offset + self.page_size,
        )?;
        Ok(node)
    }

    fn claim(&self, id: u64, seen: &mut Seen) -> Result<(), Error> {
        if !(2..self.pages).contains(&id) {
            return Err(Error::Damaged(id, "it is outside the database"));
        }
        let (byte, bit) = (&mut seen.0[index(id / 8)], 1 << (id % 8));
        if *byte & bit != 0 {
            return Err(Error::Damaged(id, "it is referenced twice"));
        }
        *byte |= bit;
        Ok(())
    }

    /// bbolt would overwrite a page that is both in use and free. etcd usually stores no freelist.
    fn check_freelist(&self, seen: &mut Seen) -> Result<(), Error> {
        if self.freelist == u64::MAX {
            return Ok(());
        }
        let node = self.page(self.freelist, seen)?;
        node.require(node.number(8, 2)? == FREELIST, "it is not a freelist")?;
        let (start, count) = match node.number(10, 2)? {
            0xFFFF => (HEADER + 8, node.number(HEADER, 8)?),
            count => (HEADER, count),
        };
        (0..count).try_for_each(|n| self.claim(node.number(start + n * 8, 8)?, seen))
    }
}

/// The position of a walk through one tree.
#[derive(Default)]
struct Cursor {
    holds_buckets: bool,
    key: Vec<u8>,
    /// The first key of a page repeats its key in the parent.
    may_repeat: bool,
}

impl Cursor {
    /// Moves to `key`, and returns whether it is in order.
    fn advance(&mut self, key: &[u8], is_branch: bool) -> bool {
        let is_ordered = key > self.key.as_slice() || (self.may_repeat && key == self.key);
        key.clone_into(&mut self.key);
        self.may_repeat = is_branch;
        is_ordered
    }
}

impl Node<'_> {
    fn require(&self, holds: bool, problem: &'static str) -> Result<(), Error> {
        if holds {
            Ok(())
        } else {
            Err(Error::Damaged(self.page, problem))
        }
    }

    fn bytes(&self, start: u64, length: u64) -> Result<Cow<'_, [u8]>, Error> {
        let fits = length <= MAX_VALUE && start + length <= self.length;
        self.require(fits, "an entry is too large")?;
        Ok(match self.head.get(index(start)..index(start + length)) {
            Some(bytes) => bytes.into(),
            None => read(self.source, self.offset + start, length)?.into(),
        })
    }

    fn number(&self, start: u64, length: u64) -> Result<u64, Error> {
        Ok(number(&self.bytes(start, length)?))
    }
}

pub(crate) fn read(source: &dyn ReadAt, offset: u64, length: u64) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; index(length)];
    source.fill_at(&mut bytes, offset)?;
    Ok(bytes)
}

pub(crate) fn index(offset: u64) -> usize {
    usize::try_from(offset).unwrap_or(usize::MAX)
}

/// bbolt uses the machine's byte order, which is little-endian wherever Talos runs.
fn number(bytes: &[u8]) -> u64 {
    bytes
        .iter()
        .rfold(0, |number, byte| (number << 8) | u64::from(*byte))
}

/// 64-bit FNV-1a.
pub(crate) fn checksum(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    })
}
