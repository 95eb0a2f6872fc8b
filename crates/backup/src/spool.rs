//! Temporary files for one backup. They have no names, so a crash leaves nothing behind.

use std::fs::File;
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ring::aead::{AES_256_GCM, Aad, Algorithm, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use ring::error::Unspecified;
use ring::rand::SystemRandom;

use crate::bbolt::{self, ReadAt, index};

/// The unit of encryption. It matches a database page, because verification reads pages at random.
pub(crate) const BLOCK: usize = 4096;
const TAG: usize = 16;

/// A directory, and how much may be written there.
#[derive(Clone, Debug)]
pub struct Spool {
    directory: PathBuf,
    limit: u64,
    used: Arc<AtomicU64>,
}

impl Spool {
    /// Lowers `limit` so that 1 GiB, or a tenth of a small disk, stays free: etcd may share the disk.
    pub fn new(directory: PathBuf, limit: u64) -> io::Result<Self> {
        let disk = rustix::fs::statvfs(&directory)?;
        let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
        let reserve = (bytes(disk.f_blocks) / 10).min(1 << 30);
        let limit = limit.min(bytes(disk.f_bavail).saturating_sub(reserve));
        Ok(Self {
            directory,
            limit,
            used: Arc::default(),
        })
    }

    pub(crate) fn create(&self) -> io::Result<SpoolFile> {
        Ok(SpoolFile {
            file: tempfile::tempfile_in(&self.directory)?,
            spool: self.clone(),
        })
    }
}

pub(crate) struct SpoolFile {
    pub(crate) file: File,
    spool: Spool,
}

impl Write for SpoolFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let (length, limit) = (bytes.len() as u64, self.spool.limit);
        if self.spool.used.fetch_add(length, Ordering::Relaxed) + length > limit {
            let cause = format!(
                "the backup needs more than the available {} MiB",
                limit >> 20
            );
            return Err(io::Error::new(io::ErrorKind::StorageFull, cause));
        }
        self.file.write_all(bytes).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A file that is encrypted with a key that exists only in memory.
pub(crate) struct EncryptedFile {
    file: SpoolFile,
    key: LessSafeKey,
    blocks: u64,
    size: u64,
    /// Reused by each call of `append`.
    output: Vec<u8>,
}

impl EncryptedFile {
    pub(crate) fn new(file: SpoolFile) -> io::Result<Self> {
        let key: [u8; 32] = ring::rand::generate(&SystemRandom::new())
            .map_err(failed)?
            .expose();
        let key = LessSafeKey::new(UnboundKey::new(cipher(), &key).map_err(failed)?);
        Ok(Self {
            file,
            key,
            blocks: 0,
            size: 0,
            output: Vec::new(),
        })
    }

    /// Only the last call may pass a length that is not a multiple of [`BLOCK`].
    pub(crate) fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.output.clear();
        self.output
            .reserve(bytes.len().div_ceil(BLOCK) * (BLOCK + TAG));
        for plain in bytes.chunks(BLOCK) {
            let start = self.output.len();
            self.output.extend_from_slice(plain);
            self.output.resize(start + BLOCK, 0);
            let tag = self.key.seal_in_place_separate_tag(
                nonce(self.blocks),
                Aad::empty(),
                &mut self.output[start..],
            );
            self.output.extend_from_slice(tag.map_err(failed)?.as_ref());
            self.blocks += 1;
        }
        self.size += bytes.len() as u64;
        self.file.write_all(&self.output)
    }
}

impl ReadAt for EncryptedFile {
    fn size(&self) -> io::Result<u64> {
        Ok(self.size)
    }

    fn fill_at(&self, mut buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let (first, mut skip) = (offset / BLOCK as u64, index(offset) % BLOCK);
        let (count, stored) = (
            (skip + buffer.len()).div_ceil(BLOCK) as u64,
            (BLOCK + TAG) as u64,
        );
        let mut blocks = bbolt::read(&self.file.file, first * stored, count * stored)?;
        for (number, block) in (first..).zip(blocks.chunks_mut(BLOCK + TAG)) {
            let plain = self
                .key
                .open_in_place(nonce(number), Aad::empty(), block)
                .map_err(failed)?;
            let length = buffer.len().min(BLOCK - skip);
            buffer.write_all(&plain[skip..][..length])?;
            skip = 0;
        }
        Ok(())
    }
}

/// AES-GCM is the faster cipher only with hardware support, which a Raspberry Pi 4 lacks.
fn cipher() -> &'static Algorithm {
    #[cfg(target_arch = "x86_64")]
    let has_aes = std::arch::is_x86_feature_detected!("aes");
    #[cfg(target_arch = "aarch64")]
    let has_aes = std::arch::is_aarch64_feature_detected!("aes");
    #[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
    let has_aes = false;
    if has_aes {
        &AES_256_GCM
    } else {
        &CHACHA20_POLY1305
    }
}

fn nonce(block: u64) -> Nonce {
    let mut nonce = [0; 12];
    nonce[..8].copy_from_slice(&block.to_le_bytes());
    Nonce::assume_unique_for_key(nonce)
}

fn failed(_: Unspecified) -> io::Error {
    io::Error::other("failed to encrypt or decrypt the temporary file")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_disk_holds_no_plaintext_and_any_range_can_be_read() {
        let directory = tempfile::tempdir().unwrap();
        let spool = Spool::new(directory.path().to_owned(), 1 << 20).unwrap();
        let mut file = EncryptedFile::new(spool.create().unwrap()).unwrap();
        let plain = b"secret!".repeat(3000);
        for chunk in plain.chunks(2 * BLOCK) {
            file.append(chunk).unwrap();
        }
        for (offset, length) in [(0, 21_000), (4095, 2), (4096, 0), (5000, 9000), (20_999, 1)] {
            assert_eq!(
                bbolt::read(&file, offset, length).unwrap(),
                plain[index(offset)..][..index(length)]
            );
        }
        let stored = bbolt::read(&file.file.file, 0, 21_000).unwrap();
        assert!(!stored.windows(7).any(|bytes| bytes == b"secret!"));
        assert_eq!(directory.path().read_dir().unwrap().count(), 0);
    }
}
