//! Builds the responses and errors of `MachineService`.

use std::sync::Arc;
use std::time::Duration;

use ichor_talos::ApplyMode;
use ichor_talos::proto::common::Data;
use ichor_talos::proto::machine::apply_configuration_request::Mode;
use ichor_talos::proto::machine::etcd_member_alarm::AlarmType;
use ichor_talos::proto::machine::reset_request::WipeMode;
use ichor_talos::proto::machine::{
    ApplyConfiguration, ApplyConfigurationRequest, ApplyConfigurationResponse, EtcdMember,
    EtcdMemberAlarm, EtcdMemberStatus, ResetRequest, ServiceEvent, ServiceEvents, ServiceHealth,
    ServiceInfo,
};
use ichor_talos::proto::specs::VolumeType;
use tonic::Status;

use super::{Answers, Caller};
use crate::etcd::{Alarm, EtcdError, Member, MemberStatus};
use crate::node::{Node, Role};
use crate::options::TalosVersion;
use crate::{NO_LEADER, lock};

/// Converts an etcd error to a status. Talos forwards these errors without their codes.
pub(super) fn etcd_status(error: EtcdError) -> Status {
    match error {
        EtcdError::Refused(text) => Status::unknown(text),
        EtcdError::Silent(_) => Status::unknown("context deadline exceeded"),
    }
}

/// Converts a response from the node's local etcd. If etcd is down, the call hangs so that the
/// caller times out.
pub(super) async fn own<T>(answer: Result<T, EtcdError>) -> Result<T, Status> {
    if matches!(answer, Err(EtcdError::Silent(_))) {
        tokio::time::sleep(Duration::from_mins(1)).await;
    }
    answer.map_err(etcd_status)
}

pub(super) fn over() -> Status {
    Status::unavailable("the simulator has stopped")
}

/// Chunks of the size that Talos sends.
pub(super) fn chunks(bytes: &[u8]) -> Answers<Data> {
    let chunks: Vec<_> = bytes
        .chunks(1024)
        .map(|chunk| {
            Ok(Data {
                metadata: None,
                bytes: chunk.to_vec(),
            })
        })
        .collect();
    Box::pin(futures::stream::iter(chunks))
}

/// Lists the members through the local etcd or through any member. Either must have a leader.
pub(super) async fn member_list(node: &Arc<Node>, local: bool) -> Result<Vec<Member>, Status> {
    let cluster = node.cluster().ok_or_else(over)?;
    let url = if local {
        let url = node.client_url();
        if own(cluster.etcd.status(&url).await).await?.leader == 0 {
            return Err(Status::unknown(NO_LEADER));
        }
        url
    } else {
        let url = cluster.etcd_with_leader(node, None).await;
        url.map_err(etcd_status)?
    };
    cluster.etcd.members(&url, true).await.map_err(etcd_status)
}

/// Converts a member, with `https` URLs: etcd uses TLS on Talos, but not in the simulator.
pub(super) fn member(member: Member) -> EtcdMember {
    let secure = |urls: Vec<String>| {
        let urls = urls.iter().map(|url| url.replace("http://", "https://"));
        urls.collect()
    };
    EtcdMember {
        id: member.number,
        hostname: member.name,
        peer_urls: secure(member.peer_urls),
        client_urls: secure(member.client_urls),
        is_learner: member.learner,
    }
}

pub(super) fn alarms(raised: Vec<Alarm>) -> Vec<EtcdMemberAlarm> {
    let alarm = |alarm: Alarm| EtcdMemberAlarm {
        member_id: alarm.member_id,
        alarm: match alarm.alarm.as_str() {
            "NOSPACE" => AlarmType::Nospace,
            "CORRUPT" => AlarmType::Corrupt,
            _ => AlarmType::None,
        }
        .into(),
    };
    raised.into_iter().map(alarm).collect()
}

pub(super) fn member_status(status: MemberStatus) -> EtcdMemberStatus {
    let signed = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
    EtcdMemberStatus {
        protocol_version: status.version,
        db_size: signed(status.db_size),
        db_size_in_use: signed(status.db_size_in_use),
        leader: status.leader,
        raft_index: status.raft_index,
        raft_term: status.raft_term,
        raft_applied_index: status.raft_applied_index,
        errors: status.errors,
        is_learner: status.learner,
        member_id: status.member_id,
        storage_version: status.storage_version,
    }
}

/// Transfers leadership to the first other member in the list. Like Talos, this fails if that
/// member is a learner. Returns the new leader's name, or an empty string if this node is not the
/// leader.
pub async fn forfeit(node: &Node) -> Result<String, Status> {
    let cluster = node.cluster().ok_or_else(over)?;
    let url = node.client_url();
    let status = cluster.etcd.status(&url).await.map_err(etcd_status)?;
    if status.leader != status.member_id {
        return Ok(String::new());
    }
    let members = cluster
        .etcd
        .members(&url, true)
        .await
        .map_err(etcd_status)?;
    let other = members
        .into_iter()
        .find(|member| member.number != status.member_id)
        .ok_or_else(|| Status::unknown("can't forfeit leadership, only one member"))?;
    cluster
        .etcd
        .move_leader(&url, other.number)
        .await
        .map_err(etcd_status)?;
    Ok(other.name)
}

/// Applies a configuration. In maintenance mode, the machine continues to boot with it. Otherwise
/// it takes effect immediately or at the next boot.
pub(super) fn apply(
    caller: &Caller,
    wanted: &ApplyConfigurationRequest,
) -> Result<ApplyConfigurationResponse, Status> {
    if wanted.data.is_empty() {
        return Err(Status::invalid_argument("the configuration is empty"));
    }
    let config = String::from_utf8_lossy(&wanted.data).into_owned();
    let file = ichor_yaml_edit::File::read(&config);
    let machine_type = file
        .as_ref()
        .and_then(|f| f.text(f.find(None)?, &["machine", "type"]));
    let role = match caller.node.role {
        Role::ControlPlane => "controlplane",
        Role::Worker => "worker",
    };
    if machine_type != Some(role) {
        return Err(Status::invalid_argument(format!(
            "the simulated machine {} can only be a {role}",
            caller.node.name
        )));
    }
    crate::config::check(&caller.node, &config, wanted.mode())?;
    let recent = caller.node.version() >= TalosVersion::V1_14;
    let mode = match wanted.mode() {
        Mode::Reboot if recent && caller.configured => {
            return Err(Status::unimplemented(
                "apply configuration with reboot is not supported",
            ));
        }
        Mode::Auto | Mode::Reboot if recent || !caller.configured => Mode::NoReboot,
        mode => mode,
    };
    if wanted.dry_run {
        if mode != Mode::Try {
            caller.node.dry_run();
        }
    } else if caller.configured {
        let within = wanted
            .try_mode_timeout
            .and_then(|time| time.try_into().ok());
        let mode = match mode {
            Mode::Try => ApplyMode::Try(within.unwrap_or(Duration::from_secs(60))),
            Mode::Staged => ApplyMode::Staged,
            _ => ApplyMode::Now,
        };
        caller.node.reconfigure(config, mode);
    } else {
        caller.node.configure(Some(config));
    }
    Ok(ApplyConfigurationResponse {
        messages: vec![ApplyConfiguration {
            metadata: None,
            warnings: Vec::new(),
            mode: mode.into(),
            mode_details: "Applied configuration without a reboot".to_owned(),
        }],
    })
}

/// Validates a reset request, as the Talos handler does before the sequence starts.
pub(super) fn check_reset(node: &Node, request: &ResetRequest) -> Result<(), Status> {
    if !request.user_disks_to_wipe.is_empty() {
        if request.mode() == WipeMode::SystemDisk {
            return Err(Status::unknown(
                "reset failed: invalid input, wipe mode SYSTEM_DISK doesn't support UserDisksToWipe parameter",
            ));
        }
        return Err(Status::unknown(format!(
            "block device {} is not found",
            request.user_disks_to_wipe[0]
        )));
    }
    if request.mode() == WipeMode::UserDisks && !request.system_partitions_to_wipe.is_empty() {
        return Err(Status::unknown(
            "reset failed: invalid input, wipe mode USER_DISKS doesn't support SystemPartitionsToWipe parameter",
        ));
    }
    let volumes = super::cosi::volumes(node);
    for partition in &request.system_partitions_to_wipe {
        let Some(volume) = volumes.iter().find(|volume| volume.id == partition.label) else {
            return Err(Status::unknown(format!(
                "failed to get volume status with label {:?}: resource VolumeStatuses.block.talos.dev(runtime/{}@undefined) doesn't exist",
                partition.label, partition.label
            )));
        };
        let label = &partition.label;
        let mut wiped = request.system_partitions_to_wipe.iter().filter(|p| p.wipe);
        if volume.spec.r#type() == VolumeType::Directory {
            // A directory volume can only be wiped together with its parent volume.
            if !wiped.any(|other| other.label == "EPHEMERAL") {
                return Err(Status::unknown(format!(
                    "failed to reset: volume {label:?} resides on volume \"EPHEMERAL\", and therefore {label:?} cannot be wiped without wiping \"EPHEMERAL\""
                )));
            }
        } else if volume.spec.location.is_empty() {
            return Err(Status::unknown(format!(
                "failed to reset: volume {label:?} is not located"
            )));
        }
    }
    Ok(())
}

/// The services of a machine.
pub(super) fn services(node: &Node, configured: bool) -> Vec<ServiceInfo> {
    let service =
        |id: &str, state: &str, healthy: Option<bool>, events: &[(&str, &str)]| ServiceInfo {
            id: id.to_owned(),
            state: state.to_owned(),
            events: Some(ServiceEvents {
                events: events
                    .iter()
                    .map(|(state, message)| ServiceEvent {
                        msg: (*message).to_owned(),
                        state: (*state).to_owned(),
                        ts: None,
                    })
                    .collect(),
            }),
            health: Some(ServiceHealth {
                unknown: healthy.is_none(),
                healthy: healthy.unwrap_or_default(),
                last_message: match (healthy, state) {
                    (Some(false), "Running") => "context deadline exceeded",
                    (Some(false), _) => "service not running",
                    (Some(true), _) => "Health check successful",
                    (None, _) => "",
                }
                .to_owned(),
                last_change: None,
            }),
        };
    let running = |id: &str| {
        let event = ("Running", "Health check successful");
        service(id, "Running", Some(true), &[event])
    };
    let mut services = vec![
        running("apid"),
        running("containerd"),
        running("machined"),
        running("syslogd"),
        running("udevd"),
    ];
    if node.version() >= TalosVersion::V1_14 {
        services.push(running("auditd"));
    }
    if !configured {
        return services;
    }
    services.push(running("cri"));
    let kubelet = lock(&node.inner).kubelet;
    services.push(if kubelet {
        running("kubelet")
    } else {
        let event = ("Finished", "Service finished successfully");
        service("kubelet", "Finished", None, &[event])
    });
    if node.role == Role::ControlPlane {
        services.push(running("trustd"));
        let (state, healthy, events) = node.etcd.view();
        let events: Vec<_> = events
            .iter()
            .map(|(state, message)| (state.name(), message.as_str()))
            .collect();
        services.push(service("etcd", state.name(), healthy, &events));
    }
    for id in node.waiting_services() {
        services.push(service(
            &id,
            "Waiting",
            None,
            &[("Waiting", "Waiting for extension service config")],
        ));
    }
    services.sort_by(|a, b| a.id.cmp(&b.id));
    services
}
