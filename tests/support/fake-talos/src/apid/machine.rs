//! `MachineService` on a simulated machine.

use futures::StreamExt as _;
use ichor_talos::proto::common::Data;
use ichor_talos::proto::machine::machine_service_server::MachineService;
#[allow(
    clippy::wildcard_imports,
    reason = "the service's trait names nearly all of them"
)]
use ichor_talos::proto::machine::*;
use ichor_talos::proto::specs::MachineStage;
use serde_json::json;
use tokio_stream::wrappers::BroadcastStream;
use tonic::{Request, Response, Status, async_trait};

use super::answers::{
    alarms, apply, check_reset, chunks, etcd_status, forfeit, member, member_list, member_status,
    over, own, services,
};
use super::recovery::mounts;
use super::{Access, Answers, Apid, requests};
use crate::etcd_service::Start;
use crate::lock;
use crate::node::{Node, uuid};

#[async_trait]
impl MachineService for Apid {
    async fn version(&self, request: Request<()>) -> Result<Response<VersionResponse>, Status> {
        self.call(
            "Version",
            Access::Read,
            &request,
            json!({}),
            |caller| async move {
                Ok(VersionResponse {
                    messages: vec![Version {
                        metadata: None,
                        version: Some(VersionInfo {
                            tag: caller.node.system().version,
                            sha: "simulated".to_owned(),
                            os: "linux".to_owned(),
                            arch: "amd64".to_owned(),
                            ..VersionInfo::default()
                        }),
                        platform: Some(PlatformInfo {
                            name: caller.node.system().platform,
                            mode: "metal".to_owned(),
                        }),
                        features: caller.configured.then_some(FeaturesInfo { rbac: true }),
                    }],
                })
            },
        )
        .await
    }

    async fn hostname(&self, request: Request<()>) -> Result<Response<HostnameResponse>, Status> {
        self.call(
            "Hostname",
            Access::Read,
            &request,
            json!({}),
            |caller| async move {
                Ok(HostnameResponse {
                    messages: vec![Hostname {
                        metadata: None,
                        hostname: caller.node.host_name(),
                    }],
                })
            },
        )
        .await
    }

    async fn system_stat(
        &self,
        request: Request<()>,
    ) -> Result<Response<SystemStatResponse>, Status> {
        self.call(
            "SystemStat",
            Access::Read,
            &request,
            json!({}),
            |caller| async move {
                let boot_time = lock(&caller.node.inner).boot_time;
                Ok(SystemStatResponse {
                    messages: vec![SystemStat {
                        metadata: None,
                        boot_time,
                    }],
                })
            },
        )
        .await
    }

    async fn service_list(
        &self,
        request: Request<()>,
    ) -> Result<Response<ServiceListResponse>, Status> {
        self.call(
            "ServiceList",
            Access::Read,
            &request,
            json!({}),
            |caller| async move {
                Ok(ServiceListResponse {
                    messages: vec![ServiceList {
                        metadata: None,
                        services: services(&caller.node, caller.configured),
                    }],
                })
            },
        )
        .await
    }

    type EventsStream = Answers<Event>;

    async fn events(
        &self,
        request: Request<EventsRequest>,
    ) -> Result<Response<Self::EventsStream>, Status> {
        let wanted = request.get_ref().clone();
        let written = requests::events(&wanted);
        self.call(
            "Events",
            Access::Read,
            &request,
            written,
            |caller| async move {
                let (past, coming) = lock(&caller.node.inner).events.subscribe(&wanted);
                // An empty first event signals that the stream is established and misses nothing.
                let hello = futures::stream::iter([Ok(Event::default())]);
                let past = futures::stream::iter(past.into_iter().map(Ok));
                // The stream of a slow reader ends without an error.
                let coming = BroadcastStream::new(coming)
                    .take_while(|event| std::future::ready(event.is_ok()))
                    .filter_map(|event| std::future::ready(event.ok().map(Ok)));
                let actor = wanted.with_actor_id;
                let stream = hello.chain(past.chain(coming).filter(
                    move |event: &Result<Event, Status>| {
                        let wanted = actor.is_empty()
                            || event.as_ref().is_ok_and(|event| event.actor_id == actor);
                        std::future::ready(wanted)
                    },
                ));
                let stream: Self::EventsStream = Box::pin(stream);
                Ok(stream)
            },
        )
        .await
    }

    type LogsStream = Answers<Data>;

    async fn logs(
        &self,
        request: Request<LogsRequest>,
    ) -> Result<Response<Self::LogsStream>, Status> {
        let id = request.get_ref().id.clone();
        let written = json!({"id": id});
        self.call(
            "Logs",
            Access::Read,
            &request,
            written,
            |caller| async move {
                if id == "machined" {
                    return Ok(chunks(caller.node.read_log().as_bytes()));
                }
                if id != "controller-runtime" {
                    return Err(Status::unimplemented(
                        "the simulator has only the logs machined and controller-runtime",
                    ));
                }
                let log = crate::config::controller_log(&caller.node.active_config());
                Ok(chunks(log.as_bytes()))
            },
        )
        .await
    }

    type ListStream = Answers<FileInfo>;

    async fn list(
        &self,
        request: Request<ListRequest>,
    ) -> Result<Response<Self::ListStream>, Status> {
        self.list_directory(request).await
    }

    async fn mounts(&self, request: Request<()>) -> Result<Response<MountsResponse>, Status> {
        self.call(
            "Mounts",
            Access::Read,
            &request,
            json!({}),
            |caller| async move {
                let stats = mounts(&caller.node).map(|(filesystem, mounted_on)| MountStat {
                    filesystem,
                    mounted_on,
                });
                let messages = vec![Mounts {
                    stats: stats.collect(),
                }];
                Ok(MountsResponse { messages })
            },
        )
        .await
    }

    async fn etcd_recover(
        &self,
        request: Request<tonic::Streaming<Data>>,
    ) -> Result<Response<EtcdRecoverResponse>, Status> {
        self.store_snapshot(request).await
    }

    async fn etcd_defragment(
        &self,
        request: Request<()>,
    ) -> Result<Response<EtcdDefragmentResponse>, Status> {
        self.defragment(request).await
    }

    async fn etcd_alarm_disarm(
        &self,
        request: Request<()>,
    ) -> Result<Response<EtcdAlarmDisarmResponse>, Status> {
        self.disarm(request).await
    }

    type KubeconfigStream = Answers<Data>;

    async fn kubeconfig(
        &self,
        request: Request<()>,
    ) -> Result<Response<Self::KubeconfigStream>, Status> {
        self.call(
            "Kubeconfig",
            Access::Admin,
            &request,
            serde_json::json!({}),
            |caller| async move {
                caller.control_plane()?;
                Ok(chunks(&super::kubernetes::kubeconfig(&caller.node)?))
            },
        )
        .await
    }

    type ReadStream = Answers<Data>;

    async fn read(
        &self,
        request: Request<ReadRequest>,
    ) -> Result<Response<Self::ReadStream>, Status> {
        let path = request.get_ref().path.clone();
        let written = requests::read(request.get_ref());
        self.call(
            "Read",
            Access::Admin,
            &request,
            written,
            |caller| async move {
                if path == "/proc/mounts" {
                    let line = |(device, path)| format!("{device} {path} xfs rw 0 0\n");
                    let lines: Vec<_> = mounts(&caller.node).map(line).collect();
                    return Ok(chunks(lines.concat().as_bytes()));
                }
                let inner = lock(&caller.node.inner);
                let content = match path.as_str() {
                    "/proc/sys/kernel/random/boot_id" => inner.boot_id.clone(),
                    "/proc/uptime" => format!("{:.2} 0.00", inner.booted.elapsed().as_secs_f64()),
                    _ => return super::recovery::read(&caller.node, &path),
                };
                Ok(chunks(format!("{content}\n").as_bytes()))
            },
        )
        .await
    }

    async fn etcd_member_list(
        &self,
        request: Request<EtcdMemberListRequest>,
    ) -> Result<Response<EtcdMemberListResponse>, Status> {
        let local = request.get_ref().query_local;
        let written = requests::member_list(*request.get_ref());
        self.call(
            "EtcdMemberList",
            Access::EtcdRead,
            &request,
            written,
            move |caller| async move {
                let node = caller.control_plane()?;
                let lie = lock(&node.inner).lying_list.clone();
                let members = match lie {
                    Some(members) => members,
                    None => member_list(node, local)
                        .await?
                        .into_iter()
                        .map(member)
                        .collect(),
                };
                Ok(EtcdMemberListResponse {
                    messages: vec![EtcdMembers {
                        metadata: None,
                        legacy_members: Vec::new(),
                        members,
                    }],
                })
            },
        )
        .await
    }

    async fn etcd_status(
        &self,
        request: Request<()>,
    ) -> Result<Response<EtcdStatusResponse>, Status> {
        self.call(
            "EtcdStatus",
            Access::EtcdRead,
            &request,
            json!({}),
            |caller| async move {
                let node = caller.control_plane()?;
                let cluster = node.cluster().ok_or_else(over)?;
                let status = own(cluster.etcd.status(&node.client_url()).await).await?;
                Ok(EtcdStatusResponse {
                    messages: vec![EtcdStatus {
                        metadata: None,
                        member_status: Some(EtcdMemberStatus {
                            storage_version: node.etcd_storage_version(),
                            ..member_status(status)
                        }),
                    }],
                })
            },
        )
        .await
    }

    async fn etcd_alarm_list(
        &self,
        request: Request<()>,
    ) -> Result<Response<EtcdAlarmListResponse>, Status> {
        self.call(
            "EtcdAlarmList",
            Access::EtcdRead,
            &request,
            json!({}),
            |caller| async move {
                let node = caller.control_plane()?;
                let cluster = node.cluster().ok_or_else(over)?;
                let raised = own(cluster.etcd.alarms(&node.client_url()).await).await?;
                let member_alarms = alarms(raised);
                Ok(EtcdAlarmListResponse {
                    messages: vec![EtcdAlarm {
                        metadata: None,
                        member_alarms,
                    }],
                })
            },
        )
        .await
    }

    type EtcdSnapshotStream = Answers<Data>;

    async fn etcd_snapshot(
        &self,
        request: Request<EtcdSnapshotRequest>,
    ) -> Result<Response<Self::EtcdSnapshotStream>, Status> {
        self.call(
            "EtcdSnapshot",
            Access::Snapshot,
            &request,
            json!({}),
            |caller| async move {
                let node = caller.control_plane()?;
                let cluster = node.cluster().ok_or_else(over)?;
                if let Some(replaced) = node.replaced_snapshot()? {
                    return Ok(replaced);
                }
                let database = own(cluster.etcd.snapshot(&node.client_url()).await).await?;
                Ok(chunks(&database))
            },
        )
        .await
    }

    async fn etcd_remove_member_by_id(
        &self,
        request: Request<EtcdRemoveMemberByIdRequest>,
    ) -> Result<Response<EtcdRemoveMemberByIdResponse>, Status> {
        let id = request.get_ref().member_id;
        let written = requests::remove_member(*request.get_ref());
        self.call(
            "EtcdRemoveMemberByID",
            Access::Admin,
            &request,
            written,
            move |caller| async move {
                let node = caller.control_plane()?;
                let cluster = node.cluster().ok_or_else(over)?;
                let url = cluster
                    .etcd_with_leader(node, Some(id))
                    .await
                    .map_err(etcd_status)?;
                match cluster.etcd.remove(&url, id).await {
                    Ok(()) => Ok(EtcdRemoveMemberByIdResponse {
                        messages: vec![EtcdRemoveMemberById { metadata: None }],
                    }),
                    Err(error) if error.is_member_not_found() => Err(Status::not_found(format!(
                        "failed to remove member {id}: {error}"
                    ))),
                    Err(error) => Err(etcd_status(error)),
                }
            },
        )
        .await
    }

    async fn etcd_leave_cluster(
        &self,
        request: Request<EtcdLeaveClusterRequest>,
    ) -> Result<Response<EtcdLeaveClusterResponse>, Status> {
        self.call(
            "EtcdLeaveCluster",
            Access::Admin,
            &request,
            json!({}),
            |caller| async move {
                let node = caller.control_plane()?;
                let failed = |why| format!("failed to leave cluster: {why}");
                let id = node.etcd.local_member_id(node).await;
                id.map_err(|why| Status::deadline_exceeded(failed(why)))?;
                let left = node.etcd.leave(node).await;
                left.map_err(|why| Status::unknown(failed(why)))?;
                Ok(EtcdLeaveClusterResponse {
                    messages: vec![EtcdLeaveCluster { metadata: None }],
                })
            },
        )
        .await
    }

    async fn etcd_forfeit_leadership(
        &self,
        request: Request<EtcdForfeitLeadershipRequest>,
    ) -> Result<Response<EtcdForfeitLeadershipResponse>, Status> {
        self.call(
            "EtcdForfeitLeadership",
            Access::Admin,
            &request,
            json!({}),
            |caller| async move {
                let node = caller.control_plane()?;
                let member = forfeit(node).await?;
                Ok(EtcdForfeitLeadershipResponse {
                    messages: vec![EtcdForfeitLeadership {
                        metadata: None,
                        member,
                    }],
                })
            },
        )
        .await
    }

    async fn apply_configuration(
        &self,
        request: Request<ApplyConfigurationRequest>,
    ) -> Result<Response<ApplyConfigurationResponse>, Status> {
        let wanted = request.get_ref().clone();
        let written = requests::apply(&wanted);
        // A dry run changes nothing, so faults and counts must not take it for a real call.
        self.call(
            if wanted.dry_run {
                "DryRun"
            } else {
                "ApplyConfiguration"
            },
            Access::Apply,
            &request,
            written,
            |caller| async move { apply(&caller, &wanted) },
        )
        .await
    }

    async fn bootstrap(
        &self,
        request: Request<BootstrapRequest>,
    ) -> Result<Response<BootstrapResponse>, Status> {
        let wanted = *request.get_ref();
        let written = requests::bootstrap(wanted);
        self.call(
            "Bootstrap",
            Access::Admin,
            &request,
            written,
            move |caller| async move {
                let node = caller.control_plane()?;
                if node.etcd.has_data() {
                    return Err(Status::already_exists("etcd data directory is not empty"));
                }
                let start = if wanted.recover_etcd {
                    Start::Recover
                } else {
                    Start::New(vec![(node.host_name(), node.peer_url())])
                };
                node.etcd.start(node, start);
                Ok(BootstrapResponse {
                    messages: vec![Bootstrap { metadata: None }],
                })
            },
        )
        .await
    }

    async fn reset(
        &self,
        request: Request<ResetRequest>,
    ) -> Result<Response<ResetResponse>, Status> {
        let wanted = request.get_ref().clone();
        let written = requests::reset(&wanted);
        self.call(
            "Reset",
            Access::Admin,
            &request,
            written,
            |caller| async move {
                check_reset(&caller.node, &wanted)?;
                let actor_id = uuid();
                caller.node.start_sequence(
                    "reset",
                    &actor_id,
                    false,
                    MachineStage::Resetting,
                    |run| Node::reset(run, wanted),
                );
                Ok(ResetResponse {
                    messages: vec![Reset {
                        metadata: None,
                        actor_id,
                    }],
                })
            },
        )
        .await
    }

    async fn reboot(
        &self,
        request: Request<RebootRequest>,
    ) -> Result<Response<RebootResponse>, Status> {
        let wanted = *request.get_ref();
        let written = requests::reboot(wanted);
        self.call(
            "Reboot",
            Access::Operate,
            &request,
            written,
            move |caller| async move {
                let actor_id = uuid();
                let power_cycle = wanted.mode() == reboot_request::Mode::Powercycle;
                caller.node.start_sequence(
                    "reboot",
                    &actor_id,
                    false,
                    MachineStage::Rebooting,
                    move |run| Node::reboot(run, power_cycle),
                );
                Ok(RebootResponse {
                    messages: vec![Reboot {
                        metadata: None,
                        actor_id,
                    }],
                })
            },
        )
        .await
    }

    async fn shutdown(
        &self,
        request: Request<ShutdownRequest>,
    ) -> Result<Response<ShutdownResponse>, Status> {
        let written = requests::shutdown(*request.get_ref());
        self.call(
            "Shutdown",
            Access::Operate,
            &request,
            written,
            |caller| async move {
                let actor_id = uuid();
                caller.node.start_sequence(
                    "shutdown",
                    &actor_id,
                    true,
                    MachineStage::ShuttingDown,
                    Node::shutdown,
                );
                Ok(ShutdownResponse {
                    messages: vec![Shutdown {
                        metadata: None,
                        actor_id,
                    }],
                })
            },
        )
        .await
    }
}
