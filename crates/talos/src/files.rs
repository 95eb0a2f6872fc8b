//! Reads a machine's directories, files and mounts.

use futures::{StreamExt as _, TryStreamExt as _};
use tonic::Response;

use crate::client::TalosClient;
use crate::error::CallError;
use crate::proto::machine;

/// The most entries that are read from one directory.
pub const MOST_ENTRIES: usize = 1024;

/// A file or directory in a directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The name, without the directory's path.
    pub name: String,
    /// Whether the entry is a directory. A symbolic link is not.
    pub is_dir: bool,
}

/// A line of `/proc/mounts`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mount {
    /// The block device, or the name of another source.
    pub device: String,
    /// The mount point.
    pub path: String,
}

impl TalosClient {
    /// The names in a directory. Empty if `path` does not exist or is a file.
    pub async fn directory(&self, path: &str) -> Result<Vec<String>, CallError> {
        let entries = self.entries(path).await?.into_iter();
        Ok(entries.map(|entry| entry.name).collect())
    }

    /// Up to [`MOST_ENTRIES`] entries of a directory. Empty if `path` does not exist or is a file.
    pub async fn entries(&self, path: &str) -> Result<Vec<Entry>, CallError> {
        let request = machine::ListRequest {
            root: path.to_owned(),
        };
        let mut machine = self.machine();
        let list = async {
            let entries = machine.list(request).await?.into_inner();
            let entries = entries.take(MOST_ENTRIES + 1).try_collect::<Vec<_>>();
            entries.await.map(Response::new)
        };
        let entries = match self.read("List", list).await {
            // Talos reports this with the code Unknown.
            Err(CallError::Refused { message, .. })
                if message.ends_with("no such file or directory") =>
            {
                Vec::new()
            }
            other => other?,
        };
        if let Some(failed) = entries.iter().find(|entry| !entry.error.is_empty()) {
            return Err(self.odd("List", &failed.error));
        }
        // The first entry is `path` itself.
        let entries = entries.into_iter().skip(1).map(|entry| Entry {
            name: entry.relative_name,
            is_dir: entry.is_dir,
        });
        Ok(entries.collect())
    }

    /// The text of a small file. Needs `os:admin`.
    pub async fn text_file(&self, path: &str) -> Result<String, CallError> {
        Ok(String::from_utf8_lossy(&self.read_file(path).await?).into_owned())
    }

    /// The mounts, from `/proc/mounts`. Needs `os:admin`.
    pub async fn mount_table(&self) -> Result<Vec<Mount>, CallError> {
        let text = self.text_file("/proc/mounts").await?;
        let mounts = text.lines().filter_map(|line| {
            let mut fields = line.split(' ').map(str::to_owned);
            let (device, path) = fields.next().zip(fields.next())?;
            Some(Mount { device, path })
        });
        Ok(mounts.collect())
    }

    /// The mounts, for `os:reader`. Talos measures each one, so a dead NFS server makes the call fail.
    pub async fn mounts(&self) -> Result<Vec<Mount>, CallError> {
        let response = self.read("Mounts", self.machine().mounts(())).await?;
        let stats = response.messages.into_iter().flat_map(|all| all.stats);
        let mounts = stats.map(|stat| Mount {
            device: stat.filesystem,
            path: stat.mounted_on,
        });
        Ok(mounts.collect())
    }
}
