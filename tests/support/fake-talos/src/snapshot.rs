//! Replaces the snapshots of a simulated machine, to inject faults or to serve a large database.

use std::fs::File;
use std::io::{BufReader, Read as _};
use std::path::PathBuf;

use futures::stream::{self, BoxStream};
use ichor_talos::proto::common::Data;
use serde_json::Value;
use tonic::Status;

use super::{EtcdClient, EtcdError, Node, lock};

impl Node {
    /// Makes `EtcdSnapshot` send `file` instead of the member's database. The stream ends with OK
    /// even if the file is truncated, as Talos' does when etcd fails midway.
    pub fn replace_snapshot(&self, file: Option<PathBuf>) {
        lock(&self.inner).snapshot_file = file;
    }

    /// Calls a method of the key-value API of this machine's etcd, such as `put`.
    pub async fn etcd_kv(&self, method: &str, request: Value) -> Result<Value, EtcdError> {
        EtcdClient::new()
            .kv(&self.client_url(), method, request)
            .await
    }

    pub(super) fn replaced_snapshot(
        &self,
    ) -> std::io::Result<Option<BoxStream<'static, Result<Data, Status>>>> {
        let Some(path) = lock(&self.inner).snapshot_file.clone() else {
            return Ok(None);
        };
        let mut file = BufReader::with_capacity(1 << 16, File::open(path)?);
        let chunks = std::iter::from_fn(move || {
            // The chunk size of Talos.
            let mut bytes = vec![0; 1024];
            let length = file.read(&mut bytes).ok().filter(|length| *length > 0)?;
            bytes.truncate(length);
            Some(Ok(Data {
                metadata: None,
                bytes,
            }))
        });
        Ok(Some(Box::pin(stream::iter(chunks))))
    }
}
