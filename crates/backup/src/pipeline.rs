//! Turns a snapshot stream into a verified object: spool, verify, upload and read back.
//!
//! The spooled object is decoded while the database is checked and the object is uploaded. A hash
//! then shows that the store returns exactly the bytes that were decoded.
//!
//! The work of each thread is a plain function. Generic and async code would be compiled with the
//! settings of the agent, which is optimized for size.
//!
//! The object is also encrypted to a temporary key, so that the agent can decode it without a recipient's private key.

use std::fs::File;
use std::io::{self, Read, Write};
use std::iter::from_fn;
use std::os::unix::fs::FileExt as _;
use std::sync::{Arc, Weak};

use bytes::{Buf as _, Bytes};
use futures::future::BoxFuture;
use futures::{Stream, StreamExt as _};
use ring::digest::{Context, Digest, SHA256};
use tokio::sync::mpsc;

use crate::layers::{self, Identities, Recipients};
use crate::snapshot::{self, Hasher, Summary};
use crate::spool::{BLOCK, EncryptedFile, Spool, SpoolFile};
use crate::store::{self, Store};

const BATCH: usize = 64 * BLOCK;
/// How many batches may wait for each of the two threads. In a simulation, the threads start after
/// the transfer, so a snapshot must fit.
const QUEUE: usize = 8;

/// Why a backup failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The stream reported an error.
    #[error("the snapshot was interrupted: {0}")]
    Stream(io::Error),
    /// A temporary file cannot be written.
    #[error("failed to write to the spool: {0}")]
    Spool(#[from] io::Error),
    /// The snapshot is incomplete or damaged.
    #[error(transparent)]
    Snapshot(#[from] snapshot::Error),
    /// A request to the bucket failed.
    #[error(transparent)]
    Store(#[from] store::Error),
    /// The object cannot be decoded.
    #[error("cannot decode the uploaded object: {0}")]
    Decode(#[from] layers::Error),
    /// The download of the stored object was interrupted.
    #[error("cannot read the uploaded object back: {0}")]
    ReadBack(io::Error),
    /// The object decodes to something else, or the store returns other bytes.
    #[error("the uploaded object differs from the snapshot")]
    Mismatch,
}

/// A verified snapshot, compressed and encrypted in the spool.
pub struct Prepared {
    /// The properties of the snapshot.
    pub summary: Summary,
    /// The size of the object.
    pub size: u64,
    object: Arc<File>,
    decoded: BoxFuture<'static, Result<Decoded, Error>>,
}

/// The result of decoding the spooled object.
struct Decoded {
    /// The SHA-256 of the object.
    object: Digest,
    /// The SHA-256 of the snapshot in it, in hex.
    snapshot: String,
}

/// Receives a snapshot. One thread verifies it while another compresses and encrypts it.
pub async fn prepare(
    stream: impl Stream<Item = io::Result<Bytes>>,
    mut recipients: Recipients,
    spool: Spool,
) -> Result<Prepared, Error> {
    let key = layers::add_ephemeral(&mut recipients);
    let (database, object) = (EncryptedFile::new(spool.create()?)?, spool.create()?);
    let (to_verify, unverified) = mpsc::channel(QUEUE);
    let (to_pack, unpacked) = mpsc::channel(QUEUE);
    let verified = on_thread(move || verify(unverified, database));
    let packed = on_thread(move || pack(unpacked, &recipients, object));
    let received = distribute(stream, [to_verify, to_pack]).await;
    let packed = packed.await.map(|object| {
        let object = Arc::new(object);
        let file = Arc::downgrade(&object);
        (object, on_thread(move || decode(file, &key)))
    });
    let summary = verified.await;
    // Either of the first two failures also makes the snapshot look incomplete.
    received.map_err(Error::Stream)?;
    let (object, decoded) = packed?;
    Ok(Prepared {
        summary: summary?,
        size: object.metadata()?.len(),
        object,
        decoded,
    })
}

/// Sends the stream to both threads in full batches, until it ends or a thread fails.
async fn distribute(
    stream: impl Stream<Item = io::Result<Bytes>>,
    threads: [mpsc::Sender<Bytes>; 2],
) -> io::Result<()> {
    let mut stream = std::pin::pin!(stream.fuse());
    let mut chunk = Bytes::new();
    while !stream.is_done() {
        let mut batch = Vec::with_capacity(BATCH);
        while batch.len() < BATCH && !stream.is_done() {
            if chunk.is_empty() {
                chunk = stream.next().await.transpose()?.unwrap_or_default();
            }
            let length = chunk.len().min(BATCH - batch.len());
            batch.extend_from_slice(&chunk[..length]);
            chunk.advance(length);
        }
        let batch = Bytes::from(batch);
        for thread in &threads {
            if thread.send(batch.clone()).await.is_err() {
                return Ok(());
            }
        }
    }
    Ok(())
}

fn verify(mut batches: mpsc::Receiver<Bytes>, mut copy: EncryptedFile) -> Result<Summary, Error> {
    let mut hasher = Hasher::default();
    while let Some(batch) = batches.blocking_recv() {
        hasher.write_all(&batch)?;
        copy.append(&batch)?;
    }
    Ok(snapshot::inspect(&copy, hasher)?)
}

fn pack(
    mut batches: mpsc::Receiver<Bytes>,
    recipients: &Recipients,
    object: SpoolFile,
) -> Result<File, Error> {
    Ok(layers::pack(from_fn(|| batches.blocking_recv()), recipients, object)?.file)
}

/// Stops early if the backup is abandoned, which drops `file`.
fn decode(file: Weak<File>, key: &Identities) -> Result<Decoded, Error> {
    let mut object = ObjectReader {
        file,
        offset: 0,
        hash: Context::new(&SHA256),
    };
    let mut snapshot = Hasher::default();
    layers::unpack(&mut object, key, &mut snapshot)?;
    Ok(Decoded {
        object: object.hash.finish(),
        snapshot: snapshot.finish().map_err(|_| Error::Mismatch)?,
    })
}

/// Reads and hashes the spooled object without moving the file's position, which the upload uses.
struct ObjectReader {
    file: Weak<File>,
    offset: u64,
    hash: Context,
}

impl Read for ObjectReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let file = self.file.upgrade().ok_or(io::ErrorKind::BrokenPipe)?;
        let length = file.read_at(buffer, self.offset)?;
        self.hash.update(&buffer[..length]);
        self.offset += length as u64;
        Ok(length)
    }
}

fn hash_download(download: &mut dyn Read) -> Result<Digest, Error> {
    let (mut hash, mut buffer) = (Context::new(&SHA256), vec![0; BATCH]);
    while let length @ 1.. = download.read(&mut buffer).map_err(Error::ReadBack)? {
        hash.update(&buffer[..length]);
    }
    Ok(hash.finish())
}

impl Prepared {
    /// Uploads the object, then downloads and compares it. On failure, tries to delete it, so that
    /// nobody mistakes it for a backup. `key` must not be in use.
    pub async fn upload(self, store: &Store, key: &str) -> Result<(), Error> {
        let result = self.round_trip(store, key).await;
        if result.is_err() {
            let _ = store.delete(key).await;
        }
        result
    }

    async fn round_trip(self, store: &Store, key: &str) -> Result<(), Error> {
        store
            .upload(key, self.object.try_clone()?, self.size)
            .await?;
        // One more byte reveals an object that is too long.
        let mut download = store.read_back(key).await?.take(self.size + 1);
        let stored = on_thread(move || hash_download(&mut download)).await?;
        self.compare(stored).await
    }

    /// Checks that an object with the hash `stored` decodes to the verified snapshot.
    async fn compare(self, stored: Digest) -> Result<(), Error> {
        let decoded = self.decoded.await?;
        // The decoder needs the file until it has finished.
        drop(self.object);
        let is_same =
            decoded.snapshot == self.summary.sha256 && decoded.object.as_ref() == stored.as_ref();
        is_same.then_some(()).ok_or(Error::Mismatch)
    }
}

/// Starts `work` on another thread.
fn on_thread<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> BoxFuture<'static, Result<T, Error>> {
    let thread = ichor_clock::blocking::spawn(work);
    Box::pin(async { thread.await.map_err(io::Error::other)? })
}

#[cfg(test)]
mod tests {
    use std::sync::LazyLock;

    use age::secrecy::ExposeSecret as _;

    use super::*;
    use crate::bbolt;
    use crate::testing::{sample, with_trailer};

    static KEY: LazyLock<age::pq::Identity> = LazyLock::new(age::pq::Identity::generate);

    fn object(prepared: &Prepared) -> Vec<u8> {
        bbolt::read(&*prepared.object, 0, prepared.size).unwrap()
    }

    async fn run(
        file: &[u8],
        chunk: usize,
        end: io::Result<Bytes>,
        limit: u64,
    ) -> Result<Prepared, Error> {
        let chunks = file
            .chunks(chunk)
            .map(|chunk| Ok(Bytes::copy_from_slice(chunk)));
        let recipient = KEY.to_public().to_string();
        let spool = Spool::new(std::env::temp_dir(), limit).unwrap();
        prepare(
            futures::stream::iter(chunks.chain([end])),
            Recipients::parse(&[recipient]).unwrap(),
            spool,
        )
        .await
    }

    #[tokio::test]
    async fn the_object_contains_the_snapshot_for_any_chunk_size() {
        let file = with_trailer(sample(70_000));
        for chunk in [1000, BATCH, file.len()] {
            let prepared = run(&file, chunk, Ok(Bytes::new()), 1 << 20).await.unwrap();
            assert_eq!(prepared.summary, snapshot::verify(&file).unwrap());
            let (object, mut plain) = (object(&prepared), Vec::new());
            let key = Identities::parse(KEY.to_string().expose_secret()).unwrap();
            layers::unpack(&object[..], &key, &mut plain).unwrap();
            assert_eq!(plain, file);
            let stored = hash_download(&mut &object[..]).unwrap();
            prepared.compare(stored).await.unwrap();
        }
    }

    #[tokio::test]
    async fn another_object_or_another_snapshot_is_a_mismatch() {
        let file = with_trailer(sample(70_000));
        let changes: [fn(&mut Vec<u8>, &mut Summary); 4] = [
            |object, _| object[100] ^= 1,
            |object, _| object.push(0),
            |object, _| object.truncate(100),
            |_, summary| summary.sha256 = snapshot::sha256(b"other"),
        ];
        for change in changes {
            let mut prepared = run(&file, BATCH, Ok(Bytes::new()), 1 << 20).await.unwrap();
            let mut object = object(&prepared);
            change(&mut object, &mut prepared.summary);
            let stored = hash_download(&mut &object[..]).unwrap();
            let result = prepared.compare(stored).await;
            assert!(matches!(result, Err(Error::Mismatch)));
        }
    }

    #[tokio::test]
    async fn a_failure_reports_its_first_cause() {
        let file = with_trailer(sample(400_000));
        for limit in [0, 1 << 20] {
            let result = run(&file, 1024, Ok(Bytes::new()), limit).await;
            assert!(
                matches!(result, Err(Error::Spool(error)) if error.kind() == io::ErrorKind::StorageFull)
            );
        }
        let result = run(&file[..BATCH], 1024, Ok(Bytes::new()), 1 << 20).await;
        assert!(matches!(
            result,
            Err(Error::Snapshot(snapshot::Error::Incomplete(_)))
        ));
        let result = run(
            &file[..BATCH],
            1024,
            Err(io::ErrorKind::TimedOut.into()),
            1 << 20,
        )
        .await;
        assert!(matches!(result, Err(Error::Stream(_))));
    }
}
