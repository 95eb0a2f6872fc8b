//! Checks that a machine is healthy before and after a configuration change.
//!
//! The pod network counts as broken if every connection that worked before a trial fails. Without such a connection,
//! the patch gets the Event `PodNetworkNotChecked`.

use ichor_api::TalosMachine;
use ichor_api::conditions::TrialReason;
use ichor_api::machine::{ConfigurationEntry, EntryState};
use ichor_api::recovery::Recovery;
use ichor_machine_config::disruption::affects_network;
use ichor_machine_config::patch_text::documents;
use ichor_machine_config::{Class, Plan, RecordIndex, Trial, boot, on_record, risk};
use ichor_rules::etcd::{Member, why_unhealthy};
use ichor_talos::TalosClient;
use ichor_talos::proto::specs::VolumePhase;
use ichor_text::printable;
use serde_json::Value;

use self::Unhealthy::Dependency;
use super::planning::Planned;
use crate::probe::api_server;
use crate::probe::etcd::Observation;
use crate::probe::facts::{Answer, NodeFact};
use crate::probe::pod_network;
use crate::runtime::context::Context;

/// The settings that select the address of a Node. They do not affect the network of the host.
const NODE_ADDRESS: [&str; 2] = ["machine.kubelet.nodeIP", "KubeNodeConfig"];

/// Name prefixes of the Talos controllers that turn settings into Kubernetes components.
const RENDERERS: [&str; 6] = [
    "k8s.ControlPlane",
    "k8s.KubeletConfig",
    "k8s.KubeletSpec",
    "k8s.NodeIP",
    "k8s.RenderConfigs",
    "k8s.StaticPodConfig",
];

/// A failed health check.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum Unhealthy {
    /// Talos, the Node or the machine's etcd member is failing.
    #[error("{}", printable(.0))]
    Machine(String),
    /// The machine's health cannot be determined.
    #[error("{}", printable(.0))]
    Unknown(String),
    /// Another control plane's etcd member is failing, which the change is unlikely to cause.
    #[error("{}", printable(.0))]
    Peer(String),
    /// A volume or a network service is failing.
    #[error("{}", printable(.1))]
    Dependency(TrialReason, String),
}

impl Unhealthy {
    pub fn reason(&self) -> TrialReason {
        match self {
            Self::Machine(_) | Self::Peer(_) => TrialReason::ComponentUnhealthy,
            Self::Unknown(_) => TrialReason::HealthUnknown,
            Self::Dependency(reason, _) => *reason,
        }
    }
}

fn unchecked(what: &str, error: impl std::fmt::Display) -> Unhealthy {
    Unhealthy::Unknown(format!("failed to check {what}: {error}"))
}

/// Checks Talos, the Node and etcd.
pub(super) fn check_machine(
    machine: &TalosMachine,
    answer: &Answer,
    node: &NodeFact,
    etcd: Option<&Observation>,
    plan: Option<&Plan>,
    is_repair: bool,
) -> Result<(), Unhealthy> {
    let recorded = on_record(machine);
    let restarts = plan.is_some_and(|plan| plan.entries.iter().chain(recorded).any(restarts_one));
    if (restarts || is_repair) && !answer.lacks.is_empty() {
        return Err(Unhealthy::Machine(format!(
            "Talos reports {}",
            answer.lacks
        )));
    }
    if !answer.running {
        return Err(Unhealthy::Machine(format!(
            "Talos is at stage {}",
            answer.progress()
        )));
    }
    match node {
        // A Node keeps the status of its previous boot for a while.
        NodeFact::Present {
            ready: true,
            boot_id,
            ..
        } if boot_id.is_empty() || *boot_id == answer.boot_id => {}
        NodeFact::Unknown { why } => return Err(Unhealthy::Unknown(why.clone())),
        _ => return Err(Unhealthy::Machine("the Node is not Ready".to_owned())),
    }
    if !machine.is_control_plane() {
        return Ok(());
    }
    let Some(members) = etcd.and_then(Observation::members) else {
        return Err(Unhealthy::Machine(
            "etcd's members cannot be listed".to_owned(),
        ));
    };
    let failing: Vec<&Member> = members.all.iter().filter(|m| !m.healthy_voter()).collect();
    let message = || format!("etcd is unhealthy ({})", why_unhealthy(&failing));
    match members
        .all
        .iter()
        .find(|m| m.machine == machine.metadata.name)
    {
        None => Err(Unhealthy::Machine(
            "the machine is not an etcd member".to_owned(),
        )),
        Some(own) if !own.healthy_voter() => Err(Unhealthy::Machine(message())),
        Some(_) if failing.is_empty() || recorded.iter().any(boot::is_verifying) => Ok(()),
        Some(_) => Err(Unhealthy::Peer(message())),
    }
}

/// Checks the components, name servers, time servers and volumes that the unverified entries configure.
/// Sets `name_servers_silent` if no name server responds.
pub(super) async fn check_entries(
    ctx: &Context,
    machine: &TalosMachine,
    talos: &TalosClient,
    planned: &Planned,
    recorded: &[ConfigurationEntry],
    name_servers_silent: &mut bool,
) -> Result<(), Unhealthy> {
    let plan = &planned.plan;
    if plan.trial == Trial::Runs {
        check_components(talos, plan).await?;
    }
    // Before a change, a failed probe must not make that change count as a repair.
    if recorded
        .iter()
        .any(|entry| restarts_one(entry) && (!machine.awaits_trial() || boot::is_verifying(entry)))
        && let Some(Err(cause)) = Box::pin(api_server::serving(ctx, machine, talos)).await
    {
        return Err(match cause {
            api_server::ProbeError::Internal(_) => Unhealthy::Unknown(cause.to_string()),
            _ => Unhealthy::Machine(cause.to_string()),
        });
    }
    check_network(machine, talos, planned, name_servers_silent).await?;
    if plan.trial == Trial::Runs
        && let Some(record) = machine.status.as_ref().and_then(|s| s.recovery.as_ref())
    {
        Box::pin(check_pod_network(ctx, record)).await?;
    }
    let applied = RecordIndex::new(
        plan.entries
            .iter()
            .filter(|new| new.state == EntryState::Applied),
    );
    let has_arrived = |own: &&ConfigurationEntry| plan.arrived || !applied.matching(own).is_empty();
    let arrived: Vec<_> = recorded.iter().filter(has_arrived).collect();
    check_volumes(talos, &arrived).await
}

/// Checks that Talos can use the settings on trial. If it cannot, the kubelet and the static pods
/// keep running with their previous settings, and do not start after the next boot.
async fn check_components(talos: &TalosClient, plan: &Plan) -> Result<(), Unhealthy> {
    if !plan.entries.iter().any(restarts_one) && !changes(plan, NODE_ADDRESS) {
        return Ok(());
    }
    let (stale, failing) = tokio::try_join!(talos.stale_node_ip(), talos.failing_controllers())
        .map_err(|error| unchecked("that Talos uses the new settings", error))?;
    if let Some(address) = stale {
        return Err(Unhealthy::Machine(format!(
            "nodeIP.validSubnets matches no address of the machine, so the kubelet would not start after a reboot. It currently uses {address}"
        )));
    }
    match failing
        .iter()
        .find(|name| RENDERERS.iter().any(|prefix| name.starts_with(prefix)))
    {
        // The logged error may quote a secret.
        Some(name) => Err(Unhealthy::Machine(format!(
            "Talos cannot use the new settings, because its controller {name} fails. For the error: talosctl logs controller-runtime"
        ))),
        None => Ok(()),
    }
}

/// Whether the plan changes a setting, given as its v1alpha1 path and its document.
fn changes(plan: &Plan, names: [&str; 2]) -> bool {
    plan.entries
        .iter()
        .any(|own| own.is_open() && names.contains(&own.map.as_str()))
}

pub(super) fn is_network(own: &ConfigurationEntry) -> bool {
    own.is_open() && affects_network(&own.map, &own.key)
}

/// Checks that pod traffic still enters and leaves the Node.
async fn check_pod_network(ctx: &Context, record: &Recovery) -> Result<(), Unhealthy> {
    match pod_network::lost(ctx, &record.reachable_pods, &record.node_name).await {
        Ok(None) => Ok(()),
        Ok(Some(pod)) => Err(Dependency(
            TrialReason::PodNetworkFailed,
            format!(
                "the pod network is broken: the agent on Node {} can no longer connect to {} on Node {}",
                ctx.instance.node_name, pod.address, pod.node
            ),
        )),
        Err(error) => Err(unchecked("the pod network", error)),
    }
}

/// Checks DNS and NTP during a network trial. A machine runs without them, but cannot boot again.
async fn check_network(
    machine: &TalosMachine,
    talos: &TalosClient,
    planned: &Planned,
    name_servers_silent: &mut bool,
) -> Result<(), Unhealthy> {
    let plan = &planned.plan;
    let is_host_network = |entry: &ConfigurationEntry| {
        is_network(entry) && !NODE_ADDRESS.contains(&entry.map.as_str())
    };
    if !plan.entries.iter().any(is_host_network) {
        return Ok(());
    }
    let answers = talos.name_servers().await;
    let answers = answers.map_err(|error| unchecked("the name servers", error))?;
    *name_servers_silent = !answers.is_empty() && !answers.contains(&true);
    if plan.trial == Trial::None {
        return Ok(());
    }
    let trial = machine.status.as_ref().and_then(|s| s.trial.as_ref());
    let were_silent = trial.is_some_and(|trial| trial.name_servers_silent);
    if *name_servers_silent
        && (!were_silent || changes(plan, ["machine.network.nameservers", "ResolverConfig"]))
    {
        return Err(Dependency(
            TrialReason::NameServersFailed,
            "none of the machine's name servers responds".to_owned(),
        ));
    }
    if !changes(plan, ["machine.time", "TimeSyncConfig"]) {
        return Ok(());
    }
    let servers = time_servers(&planned.active);
    let responses =
        futures::future::join_all(servers.iter().map(|server| talos.tells_time(server))).await;
    if !servers.is_empty() && !responses.iter().any(Result::is_ok) {
        return Err(Dependency(
            TrialReason::TimeServersFailed,
            "none of the machine's time servers responds".to_owned(),
        ));
    }
    Ok(())
}

/// The NTP servers that `configuration` enables.
fn time_servers(configuration: &str) -> Vec<String> {
    let documents = documents(configuration).unwrap_or_default();
    let lists = documents.iter().filter_map(|(_, document)| {
        let time = if document["kind"] == "TimeSyncConfig" {
            &document["ntp"]
        } else {
            &document["machine"]["time"]
        };
        time["servers"]
            .as_array()
            .filter(|_| document["enabled"] != false && time["disabled"] != true)
    });
    let servers = lists.flatten().filter_map(Value::as_str);
    // A path names a PTP clock, which cannot be queried.
    servers
        .filter(|server| !server.starts_with('/'))
        .map(str::to_owned)
        .collect()
}

/// Checks that the newly configured volumes are ready.
async fn check_volumes(
    talos: &TalosClient,
    given: &[&ConfigurationEntry],
) -> Result<(), Unhealthy> {
    let given = given
        .iter()
        .filter(|own| own.is_open() && !own.patch.is_empty());
    let names = given.filter_map(|own| ichor_machine_config::data::volume_id(&own.map, &own.key));
    let names: Vec<String> = names.collect();
    if names.is_empty() {
        return Ok(());
    }
    let volumes = talos.volume_statuses().await;
    let volumes = volumes.map_err(|error| unchecked("the volumes", error))?;
    for name in names {
        let message = match volumes.iter().find(|volume| volume.id == name) {
            Some(volume) if volume.phase == VolumePhase::Ready => continue,
            Some(volume) if !volume.error.is_empty() => {
                format!("volume {name} failed: {}", volume.error)
            }
            _ => format!("volume {name} is not ready"),
        };
        return Err(Dependency(TrialReason::VolumeFailed, message));
    }
    Ok(())
}

/// Whether applying the entry may restart the kubelet, etcd or a static pod.
pub(super) fn restarts_one(own: &ConfigurationEntry) -> bool {
    own.is_open()
        && match risk(&own.map, &own.key, None).class {
            Class::Service | Class::Unclassified | Class::Reboot => true,
            Class::Network => risk(&own.map, &own.key, None).restarts,
            Class::Live | Class::Install | Class::ClusterWide => false,
        }
}
