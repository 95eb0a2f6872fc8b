//! The calls that rescue and restore etcd's data on a simulated machine.

use futures::TryStreamExt as _;
use ichor_talos::proto::common::Data;
use ichor_talos::proto::machine::{
    EtcdAlarmDisarmResponse, EtcdDefragmentResponse, EtcdRecoverResponse, FileInfo, ListRequest,
};
use serde_json::json;
use tonic::{Request, Response, Status, Streaming};

use super::answers::{chunks, over, own};
use super::{Access, Answers, Apid};
use crate::{Node, lock};

impl Apid {
    pub(super) async fn list_directory(
        &self,
        request: Request<ListRequest>,
    ) -> Result<Response<Answers<FileInfo>>, Status> {
        let root = request.get_ref().root.clone();
        self.call(
            "List",
            Access::Read,
            &request,
            json!({ "root": root }),
            |caller| async move {
                let is_unreadable = lock(&caller.node.inner).unreadable == Some(&root);
                if is_unreadable || caller.node.disk_is_broken() {
                    return Err(Status::unknown(format!("lstat {root}: input/output error")));
                }
                if let Some(files) = caller.node.files_in(&root) {
                    let entries = [(".".to_owned(), true)].into_iter().chain(files);
                    let entries = entries.map(|(relative_name, is_dir)| {
                        Ok(FileInfo {
                            is_dir,
                            relative_name,
                            error: String::new(),
                        })
                    });
                    return Ok(Box::pin(futures::stream::iter(entries)) as Answers<FileInfo>);
                }
                let path = caller.node.host_path(&root).filter(|path| path.exists());
                // An etcd in memory has no files on the host.
                if path.is_none()
                    && root == ichor_talos::recovery::ETCD_DIRECTORY
                    && caller.node.etcd.has_data()
                {
                    let entries = [".", "member"].map(|name| {
                        Ok(FileInfo {
                            is_dir: true,
                            relative_name: name.to_owned(),
                            error: String::new(),
                        })
                    });
                    return Ok(Box::pin(futures::stream::iter(entries)) as Answers<FileInfo>);
                }
                let path = path.ok_or_else(|| {
                    Status::unknown(format!("lstat {root}: no such file or directory"))
                })?;
                let mut names = vec![".".to_owned()];
                for entry in path.read_dir().into_iter().flatten() {
                    names.push(entry?.file_name().to_string_lossy().into_owned());
                }
                let entries = names.into_iter().map(move |relative_name| {
                    Ok(FileInfo {
                        is_dir: path.join(&relative_name).is_dir(),
                        relative_name,
                        error: String::new(),
                    })
                });
                let stream: Answers<FileInfo> = Box::pin(futures::stream::iter(entries));
                Ok(stream)
            },
        )
        .await
    }

    /// Like Talos, stores whatever it receives.
    pub(super) async fn store_snapshot(
        &self,
        request: Request<Streaming<Data>>,
    ) -> Result<Response<EtcdRecoverResponse>, Status> {
        let (metadata, extensions, stream) = request.into_parts();
        let snapshot = stream.map_ok(|chunk| chunk.bytes).try_concat().await?;
        let request = Request::from_parts(metadata, extensions, ());
        self.call(
            "EtcdRecover",
            Access::Admin,
            &request,
            json!({ "bytes": snapshot.len() }),
            |caller| async move {
                let etcd = &caller.control_plane()?.etcd;
                let partial = etcd.data.with_extension("partial");
                std::fs::create_dir_all(&etcd.data)?;
                std::fs::write(&partial, snapshot)?;
                std::fs::rename(partial, etcd.uploaded_snapshot())?;
                Ok(EtcdRecoverResponse {})
            },
        )
        .await
    }

    pub(super) async fn defragment(
        &self,
        request: Request<()>,
    ) -> Result<Response<EtcdDefragmentResponse>, Status> {
        self.call(
            "EtcdDefragment",
            Access::Operate,
            &request,
            json!({}),
            |caller| async move {
                let node = caller.control_plane()?;
                let cluster = node.cluster().ok_or_else(over)?;
                own(cluster.etcd.defragment(&node.client_url()).await).await?;
                Ok(EtcdDefragmentResponse {})
            },
        )
        .await
    }

    pub(super) async fn disarm(
        &self,
        request: Request<()>,
    ) -> Result<Response<EtcdAlarmDisarmResponse>, Status> {
        self.call(
            "EtcdAlarmDisarm",
            Access::Operate,
            &request,
            json!({}),
            |caller| async move {
                let node = caller.control_plane()?;
                let (cluster, url) = (node.cluster().ok_or_else(over)?, node.client_url());
                for alarm in own(cluster.etcd.alarms(&url).await).await? {
                    own(cluster
                        .etcd
                        .alarm(&url, alarm.member_id, &alarm.alarm, false)
                        .await)
                    .await?;
                }
                Ok(EtcdAlarmDisarmResponse {})
            },
        )
        .await
    }
}

/// The device and the mount point of EPHEMERAL, and of each user volume that has a partition.
pub(super) fn mounts(node: &Node) -> impl Iterator<Item = (String, String)> + use<> {
    let volumes = super::cosi::volumes(node).into_iter();
    let volumes = volumes.filter(|volume| !volume.spec.location.is_empty());
    let user = volumes.filter_map(|volume| {
        let path = format!("/var/mnt/{}", volume.id.strip_prefix("u-")?);
        Some((volume.spec.location, path))
    });
    std::iter::once(("/dev/sda5".to_owned(), "/var".to_owned())).chain(user)
}

/// Reads a file under `/var`.
pub(super) fn read(node: &Node, path: &str) -> Result<Answers<Data>, Status> {
    let content = node
        .host_path(path)
        .and_then(|path| std::fs::read(path).ok());
    let content = content
        .ok_or_else(|| Status::not_found(format!("stat {path}: no such file or directory")))?;
    Ok(chunks(&content))
}

/// The ID and YAML spec of each machine that discovery reports.
pub(super) fn discovered(node: &Node) -> Vec<(String, String)> {
    let cluster = node.cluster();
    let nodes = cluster.iter().flat_map(|cluster| &cluster.nodes);
    let running = nodes
        .map(|node| node.now())
        .filter(|state| state.powered && state.configured);
    running
        .map(|state| {
            let spec = json!({
                "nodeId": state.node_id,
                "addresses": [state.address],
                "hostname": state.name,
                "machineType": state.role,
            });
            (state.name, spec.to_string())
        })
        .collect()
}
