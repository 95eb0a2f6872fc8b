//! Reads the live state of a cluster, starting with the identity of the machine at an address.

pub mod api_server;
pub mod authority;
pub mod cluster_dns;
pub mod components;
pub mod control_plane;
pub mod directories;
pub mod dry_run;
pub mod etcd;
pub mod facts;
pub mod health;
pub mod installation;
pub mod machines;
pub mod node;
pub mod owner;
pub mod patches;
pub mod peers;
pub mod pod_network;
pub mod recovery;
pub mod registries;
pub mod surroundings;
pub mod volumes;
pub mod workloads;

use std::pin::pin;
use std::time::Duration;

use ichor_api::TalosMachine;
use ichor_api::common::one_line;
use ichor_k8s::DirectReader;
use ichor_k8s::reader::ReadError;
use ichor_talos::config::TalosConfig;
use ichor_talos::maintenance::{self, Maintenance, ProbeError};
use ichor_talos::model::{Platform, PlatformConfig};
use ichor_talos::{CallError, TalosClient};
use ichor_text::printable;
use k8s_openapi::api::core::v1::Node;
use kube::Client;
use tokio::time::timeout;

use crate::probe::etcd::Observation;
use crate::probe::facts::{Answer, NodeFact, TargetFact};
use crate::runtime::context::Context;
use crate::runtime::credentials::CredentialsError;

/// Probes the machine's address. Returns the result and the connection.
pub(crate) async fn look(
    ctx: &Context,
    machine: &TalosMachine,
    config: Result<&TalosConfig, &CredentialsError>,
    in_depth: bool,
) -> (TargetFact, Option<TalosClient>) {
    let address = &machine.spec.address;
    let config = match config {
        Ok(config) => config,
        Err(why) => {
            let why = why.to_string();
            return (TargetFact::Credentials { why }, None);
        }
    };
    let deadline = ctx.settings.etcd_deadline;
    let client = match ctx.connect(config, address) {
        Ok(client) => client,
        Err(error) => {
            let why = error.to_string();
            return (TargetFact::Silent { why }, None);
        }
    };
    let found = match who(&client, in_depth, deadline).await {
        // Reporting health needs no boot ID, but every procedure does.
        Ok(answer) if answer.boot_id.is_empty() => TargetFact::Credentials {
            why: client.unreadable_boot_id().to_string(),
        },
        Ok(answer) => TargetFact::Answers(Box::new(answer)),
        Err(NoAnswer::Maintenance(found, _)) => TargetFact::Maintenance {
            hardware_uuid: found.hardware_uuid,
        },
        Err(NoAnswer::Failed(CallError::Credentials(why))) => TargetFact::Credentials { why },
        Err(NoAnswer::Failed(other)) => TargetFact::Silent {
            why: other.to_string(),
        },
    };
    (found, Some(client))
}

/// Why no node accepted the credentials.
pub enum NoAnswer {
    /// A machine in maintenance mode responded.
    Maintenance(Maintenance, TalosClient),
    /// Nothing responded, or the node refused the call.
    Failed(CallError),
}

/// Identifies the node at the client's address within `deadline`. `in_depth` also reads what a
/// reset needs.
///
/// If the node is slow to respond, the maintenance mode probe runs concurrently. In sequence, each
/// would use its whole deadline when packets are dropped.
pub async fn who(
    client: &TalosClient,
    in_depth: bool,
    deadline: Duration,
) -> Result<Answer, NoAnswer> {
    let soon = deadline / 5;
    let address = client.address().to_string();
    let probe = maintenance::meet(client.network(), &address, deadline.saturating_sub(soon));
    let mut asked = pin!(answer(client, in_depth));
    let (answered, probed) = match timeout(soon, &mut asked).await {
        Ok(Ok(answer)) => return Ok(answer),
        Ok(refused) => (refused, probe.await),
        Err(_) => tokio::join!(asked, probe),
    };
    match (answered, probed) {
        (Ok(answer), _) => Ok(answer),
        (_, Ok((found, client))) => Err(NoAnswer::Maintenance(found, client)),
        // Maintenance mode also rejects credentials, and that probe did not complete.
        (Err(CallError::Credentials(_)), Err(ProbeError::Unreachable(why))) => {
            Err(NoAnswer::Failed(CallError::Unreachable(why)))
        }
        (Err(error), Err(_)) => Err(NoAnswer::Failed(error)),
    }
}

async fn answer(client: &TalosClient, in_depth: bool) -> Result<Answer, CallError> {
    let identity = Box::pin(client.snapshot()).await?;
    let mut answer = Answer {
        hardware_uuid: identity.hardware_uuid.unwrap_or_default(),
        node_id: identity.node_id,
        boot_id: identity.boot_id,
        machine_type: match identity.machine_type {
            ichor_talos::MachineType::ControlPlane => "controlplane",
            ichor_talos::MachineType::Worker => "worker",
            ichor_talos::MachineType::Unknown => "unknown",
        }
        .to_owned(),
        version: identity.version,
        node_name: identity.node_name,
        member_id: identity.member_id.map(|id| id.0),
        running: identity.status.stage == ichor_talos::Stage::Running,
        stage: identity.status.stage.to_string(),
        lacks: {
            // Node readiness is checked separately.
            let unmet = identity.status.unmet.into_iter();
            let unmet = unmet.filter(|(name, _)| name != "nodeReady");
            unmet.map(|(_, why)| why).collect::<Vec<_>>().join(", ")
        },
        ..Answer::default()
    };
    if answer.lacks.split(", ").any(control_plane::is_component) {
        answer.booted_at = client.boot_time().await.ok();
    }
    if identity.status.stage == ichor_talos::Stage::Booting {
        let services = client.services().await.unwrap_or_default();
        let waiting = services.iter().filter(|s| {
            s.id.starts_with("ext-") && matches!(s.state.as_str(), "Waiting" | "Failed")
        });
        let lines = waiting
            .take(3)
            .map(|s| format!("service {}: {}", s.id, s.message));
        answer.waiting_services = lines.map(|line| one_line(&printable(&line), 160)).collect();
    }
    if !in_depth {
        return Ok(answer);
    }
    let (volumes, platform, service) = tokio::join!(
        client.volume_statuses(),
        client.platform_of(&answer.version),
        client.service("etcd")
    );
    let volumes = volumes?;
    answer.partitions = ichor_talos::Partitions::for_maintenance(&volumes)
        .map(|partitions| partitions.names().to_vec())
        .unwrap_or_default();
    answer.platform_config = may_reconfigure(&platform?);
    if let Ok(Some(service)) = service {
        answer.etcd_service = service.state;
        answer.etcd_crash_loops = service.crash_loops;
    }
    Ok(answer)
}

/// Whether the platform could configure the machine again at its next boot.
pub(crate) fn may_reconfigure(platform: &Platform) -> bool {
    matches!(
        platform.config,
        PlatformConfig::Present(_) | PlatformConfig::Possible(_)
    )
}

/// Adds whether the target is the etcd leader, which only the member list shows.
pub(crate) fn complete(target: TargetFact, observation: Option<&Observation>) -> TargetFact {
    match (target, observation.and_then(Observation::members)) {
        (TargetFact::Answers(mut answer), Some(members)) => {
            answer.leads = answer.member_id.is_some() && members.leader == answer.member_id;
            TargetFact::Answers(answer)
        }
        (target, _) => target,
    }
}

/// The name of the machine's Node, if known.
pub fn node_name(machine: &TalosMachine, answered: Option<&str>) -> Option<String> {
    machine
        .spec
        .node_name
        .clone()
        .or_else(|| machine.identity().node_name)
        .or_else(|| answered.map(str::to_owned))
}

/// An error message if Talos (`answered`) or the recorded identity names a Node other than `name`.
/// A wrong `spec.nodeName` must not cause another machine's Node to be drained and deleted.
fn names_another(machine: &TalosMachine, name: &str, answered: Option<&str>) -> Option<String> {
    let wrong = |said: String| {
        format!(
            "spec.nodeName is {name}, but {said}. Correct spec.nodeName. If the machine is being removed, cancel the removal first"
        )
    };
    match (answered, machine.identity().node_name) {
        (Some(said), _) if said != name => {
            Some(wrong(format!("Talos reports the Node name {said}")))
        }
        (None, Some(recorded)) if recorded != name => Some(wrong(format!(
            "the machine's recorded Node name is {recorded}"
        ))),
        _ => None,
    }
}

/// Reads the machine's Node, which is unknown if the kubeconfig is unusable.
pub(crate) async fn read_node(
    client: &Result<Client, CredentialsError>,
    machine: &TalosMachine,
    target: &TargetFact,
) -> NodeFact {
    match client {
        Ok(client) => node_fact(client, machine, target).await,
        Err(error) => NodeFact::Unknown {
            why: error.to_string(),
        },
    }
}

pub(crate) async fn node_fact(
    client: &Client,
    machine: &TalosMachine,
    target: &TargetFact,
) -> NodeFact {
    try_node_fact(client, machine, target).await.unwrap_or_else(|error| {
        tracing::warn!(machine = machine.metadata.name, error = %error, "failed to read the Node");
        NodeFact::Unknown { why: crate::runtime::errors::chain(&error) }
    })
}

pub(crate) async fn try_node_fact(
    client: &Client,
    machine: &TalosMachine,
    target: &TargetFact,
) -> Result<NodeFact, ReadError> {
    let answered = target.answer().and_then(|a| a.node_name.as_deref());
    let Some(name) = node_name(machine, answered) else {
        return Ok(NodeFact::Unknown {
            why: "the machine's Node is unknown: spec.nodeName is not set, and Talos has not reported a name".into(),
        });
    };
    if let Some(why) = names_another(machine, &name, answered) {
        return Ok(NodeFact::Unknown { why });
    }
    let reader = DirectReader::with_deadline(client.clone(), Duration::from_secs(10));
    Ok(match reader.get_cluster::<Node>(&name).await? {
        None => NodeFact::Missing { name },
        Some(node) => {
            let ready = crate::probe::node::is_ready(&node);
            let uid = node.metadata.uid.unwrap_or_default();
            let recorded = machine.identity().node_uid;
            let info = node.status.as_ref().and_then(|s| s.node_info.as_ref());
            let system_uuid = info.map(|i| i.system_uuid.to_lowercase());
            let boot_id = info.map(|i| i.boot_id.clone()).unwrap_or_default();
            let own = machine.identity().hardware_uuid;
            let other_machine = matches!((&system_uuid, &own),
                (Some(node), Some(own)) if !node.is_empty() && *node != own.to_lowercase());
            // A UUID that was assigned in Talos differs from the one that the kubelet reports.
            let is_own = recorded.map_or_else(
                || target.answer().is_some_and(|a| a.boot_id == boot_id),
                |recorded| recorded == uid,
            );
            if other_machine && !is_own {
                return Ok(NodeFact::Unknown {
                    why: format!(
                        "Node {name} belongs to a different machine: its systemUUID is {}, expected {}. Correct spec.nodeName",
                        system_uuid.unwrap_or_default(),
                        own.unwrap_or_default()
                    ),
                });
            }
            NodeFact::Present {
                name,
                uid,
                ready,
                boot_id,
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use ichor_fake_kubernetes::objects::{self, typed};
    use serde_json::json;

    #[test]
    fn wrong_node_name_is_detected_from_talos_or_the_recorded_identity() {
        let machine = |spec: Option<&str>, recorded: Option<&str>| -> TalosMachine {
            let fields =
                json!({"spec": {"nodeName": spec}, "status": {"identity": {"nodeName": recorded}}});
            typed(objects::machine("cp-2", "controlplane", 2), fields)
        };
        for (recorded, answered, wrong) in [
            (Some("cp-2"), Some("cp-2"), true),
            (Some("cp-2"), None, true),
            (None, Some("cp-2"), true),
            (Some("worker-1"), None, false),
            (None, None, false),
            // The name that Talos reports overrides the record: the node was renamed.
            (Some("cp-2"), Some("worker-1"), false),
        ] {
            let machine = machine(Some("worker-1"), recorded);
            let why = names_another(&machine, "worker-1", answered);
            assert_eq!(why.is_some(), wrong, "{recorded:?} {answered:?} {why:?}");
        }
    }
}
