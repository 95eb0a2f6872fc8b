//! Verified copies of etcd's database in the state directory.

use std::fs::{self, File};
use std::io::{self, BufWriter, Read, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::{Stream, TryStreamExt as _};
use ichor_backup::contents::Contents;
use ichor_backup::layers::{self, Identities};
use ichor_backup::snapshot::{self, Format, Summary};
use ichor_backup::{bbolt, bump};
use ichor_talos::CallError;
use tokio::time::timeout;

use super::error::{Error, Refusal, Result};
use crate::workstation::output::{Metered, detail};
use crate::workstation::state::create_private;

/// The unmodified snapshot that is restored.
pub(super) const SOURCE: &str = "source.snap";
/// The copy that Talos receives.
pub(super) const UPLOAD: &str = "upload.snap";
/// A transfer that is not verified yet.
pub(super) const PARTIAL: &str = "partial";

pub(super) struct Database {
    pub path: PathBuf,
    pub summary: Summary,
    pub contents: Contents,
}

impl Database {
    pub(super) fn open(path: &Path) -> Result<Self> {
        let file = File::open(path).map_err(Error::file(path))?;
        let summary = snapshot::verify(&file).map_err(failed(path))?;
        let contents = Contents::read(&file).map_err(failed(path))?;
        Ok(Self {
            path: path.to_owned(),
            summary,
            contents,
        })
    }

    /// Opens a file that the journal refers to.
    pub(super) fn reopen(path: &Path, sha256: &str) -> Result<Self> {
        let database = Self::open(path)?;
        if database.summary.sha256 != sha256 {
            return Err(Refusal::Modified(path.display().to_string()).into());
        }
        Ok(database)
    }

    /// Decrypts and decompresses `input` into `path`. It is a snapshot, or a copy of etcd's database.
    pub(super) fn unpack(input: impl Read, identities: &Identities, path: &Path) -> Result<Self> {
        let file = create(path)?;
        tokio::task::block_in_place(|| layers::unpack(input, identities, Metered::new(&file)))
            .map_err(Refusal::Unpack)?;
        if snapshot::format(&file).map_err(failed(path))? == Format::Snapshot {
            return Self::open(path);
        }
        bump::append_hash(&file).map_err(Error::file(path))?;
        let database = Self::open(path)?;
        detail(
            "Warning: this is a database file without a checksum. Its structure is valid, but damage within a value cannot be detected, and it can lack the member's last writes.",
        );
        Ok(database)
    }

    pub(super) fn keep_as(mut self, name: &str) -> Result<Self> {
        self.path = keep(&self.path, name)?;
        Ok(self)
    }

    /// Writes the file [`UPLOAD`], at `revision` if one is given.
    pub(super) fn prepare_upload(&self, revision: Option<i64>) -> Result<Self> {
        let path = self.path.with_file_name(PARTIAL);
        let mut file = create(&path)?;
        File::open(&self.path)
            .and_then(|mut source| io::copy(&mut source, &mut file))
            .map_err(Error::file(&path))?;
        if let Some(revision) = revision {
            bump::apply(&file, revision).map_err(|error| Refusal::Damaged(error.into()))?;
        }
        Self::open(&path)?.keep_as(UPLOAD)
    }
}

fn failed(path: &Path) -> impl Fn(snapshot::Error) -> Error {
    move |error| match error {
        snapshot::Error::Database(bbolt::Error::Io(error)) => Error::file(path)(error),
        error => Refusal::Damaged(error).into(),
    }
}

fn create(path: &Path) -> Result<File> {
    create_private(path).map_err(Error::file(path))
}

/// Renames a file durably. After the wipe, it may be the only copy of the cluster's data.
pub(super) fn keep(path: &Path, name: &str) -> Result<PathBuf> {
    let target = path.with_file_name(name);
    let rename = || {
        File::open(path)?.sync_all()?;
        fs::rename(path, &target)?;
        File::open(path.with_file_name("."))?.sync_all()
    };
    rename().map_err(Error::file(&target))?;
    Ok(target)
}

/// Writes a stream from Talos to `path`.
pub(super) async fn download(
    mut chunks: impl Stream<Item = Result<impl AsRef<[u8]>, CallError>> + Unpin,
    path: &Path,
) -> Result<File> {
    let file = create(path)?;
    let mut writer = Metered::new(BufWriter::new(&file));
    let idle = Duration::from_secs(30);
    while let Some(chunk) = timeout(idle, chunks.try_next())
        .await
        .map_err(|_| Error::Stalled)??
    {
        writer
            .write_all(chunk.as_ref())
            .map_err(Error::file(path))?;
    }
    writer.flush().map_err(Error::file(path))?;
    drop(writer);
    Ok(file)
}
