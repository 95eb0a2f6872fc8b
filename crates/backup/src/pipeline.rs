//! Turns a snapshot stream into a verified object: spool, verify, upload and read back.

use std::fs::File;
use std::io::{self, Write};
use std::iter::from_fn;

use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use tokio::sync::mpsc;

use crate::layers::{self, Identities, Recipients};
use crate::snapshot::{self, Hasher, Summary};
use crate::spool::{BLOCK, EncryptedFile, Spool};
use crate::store::{self, Store};

const BATCH: usize = 64 * BLOCK;
/// How many batches may wait for each of the two threads.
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
    /// The stored object cannot be downloaded or decoded.
    #[error("cannot read the uploaded object back: {0}")]
    ReadBack(#[from] layers::Error),
    /// The stored object decodes to something else.
    #[error("the uploaded object differs from the snapshot")]
    Mismatch,
}

/// A verified snapshot, compressed and encrypted in the spool.
pub struct Prepared {
    /// The properties of the snapshot.
    pub summary: Summary,
    /// The size of the object.
    pub size: u64,
    object: File,
    key: Identities,
}

/// Receives a snapshot. One thread verifies it while another compresses and encrypts it.
pub async fn prepare(
    stream: impl Stream<Item = io::Result<Bytes>>,
    mut recipients: Recipients,
    spool: Spool,
) -> Result<Prepared, Error> {
    let key = recipients.add_ephemeral();
    let (mut database, object) = (EncryptedFile::new(spool.create()?)?, spool.create()?);
    let (to_verify, mut unverified) = mpsc::channel::<Bytes>(QUEUE);
    let (to_pack, mut unpacked) = mpsc::channel(QUEUE);
    let verify = blocking(move || -> Result<Summary, Error> {
        let mut hasher = Hasher::default();
        while let Some(batch) = unverified.blocking_recv() {
            hasher.write_all(&batch)?;
            database.append(&batch)?;
        }
        Ok(snapshot::inspect(&database, hasher)?)
    });
    let pack =
        blocking(move || layers::pack(from_fn(|| unpacked.blocking_recv()), &recipients, object));
    let (received, object, summary) =
        tokio::join!(distribute(stream, [to_verify, to_pack]), pack, verify);
    // Either of the first two failures also makes the snapshot look incomplete.
    received.map_err(Error::Stream)?;
    let object = object?.file;
    Ok(Prepared {
        summary: summary?,
        size: object.metadata()?.len(),
        object,
        key,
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
            batch.extend_from_slice(&chunk.split_to(chunk.len().min(BATCH - batch.len())));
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

impl Prepared {
    /// Uploads the object, then downloads and decodes it. On failure, tries to delete it, so that
    /// nobody mistakes it for a backup. `key` must not be in use.
    pub async fn upload(self, store: &Store, key: &str) -> Result<(), Error> {
        let result = self.round_trip(store, key).await;
        if result.is_err() {
            let _ = store.delete(key).await;
        }
        result
    }

    async fn round_trip(self, store: &Store, key: &str) -> Result<(), Error> {
        store.upload(key, self.object, self.size).await?;
        let stored = store.read_back(key).await?;
        let (to_hash, mut unhashed) = mpsc::channel(QUEUE);
        let unpack = blocking(move || layers::unpack(stored, &self.key, ChannelWriter(to_hash)));
        let compare = blocking(move || {
            let mut hasher = Hasher::default();
            while let Some(bytes) = unhashed.blocking_recv() {
                hasher.write_all(&bytes)?;
            }
            let is_same = hasher
                .finish()
                .is_ok_and(|hash| hash == self.summary.sha256);
            is_same.then_some(()).ok_or(Error::Mismatch)
        });
        let (unpacked, compared) = tokio::join!(unpack, compare);
        unpacked?;
        compared
    }
}

struct ChannelWriter(mpsc::Sender<Vec<u8>>);

impl Write for ChannelWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0
            .blocking_send(bytes.to_vec())
            .map_err(io::Error::other)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

async fn blocking<T, E>(work: impl FnOnce() -> Result<T, E> + Send + 'static) -> Result<T, E>
where
    T: Send + 'static,
    E: From<io::Error> + Send + 'static,
{
    tokio::task::spawn_blocking(work)
        .await
        .map_err(io::Error::other)?
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bbolt;
    use crate::testing::{sample, with_trailer};

    async fn run(
        file: &[u8],
        chunk: usize,
        end: io::Result<Bytes>,
        limit: u64,
    ) -> Result<Prepared, Error> {
        let chunks = file
            .chunks(chunk)
            .map(|chunk| Ok(Bytes::copy_from_slice(chunk)));
        let recipient = age::pq::Identity::generate().to_public().to_string();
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
            let (object, mut plain) = (
                bbolt::read(&prepared.object, 0, prepared.size).unwrap(),
                Vec::new(),
            );
            layers::unpack(&object[..], &prepared.key, &mut plain).unwrap();
            assert_eq!(plain, file);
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
