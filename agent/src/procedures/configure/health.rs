//! Checks that a machine is healthy before and after a configuration change.

use ichor_api::TalosMachine;
use ichor_api::machine::{ConfigurationEntry, EntryState};
use ichor_machine_config::{Plan, Trial, boot, on_record};
use ichor_rules::etcd::{Member, why_unhealthy};
use ichor_rules::text::printable;
use ichor_talos::TalosClient;
use ichor_talos::proto::specs::VolumePhase;
use serde_json::Value;

use self::Unhealthy::Dependency;
use super::state::State;
use crate::cluster::etcd::Observation;
use crate::cluster::facts::{Answer, NodeFact};

/// A failed health check.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum Unhealthy {
    /// Talos, the Node or the machine's etcd member is failing.
    #[error("{}", printable(.0))]
    Machine(String),
    /// The machine's health cannot be determined.
    #[error("{}", printable(.0))]
    Unknown(String),
    /// A volume, a network service or another etcd member is failing.
    #[error("{}", printable(.0))]
    Dependency(String),
}

/// Checks Talos, the Node and etcd.
pub(super) fn check_machine(
    machine: &TalosMachine,
    answer: &Answer,
    node: &NodeFact,
    etcd: Option<&Observation>,
    plan: Option<&Plan>,
) -> Result<(), Unhealthy> {
    let recorded = on_record(machine);
    let restarts = plan.is_some_and(|plan| plan.entries.iter().chain(recorded).any(restarts_one));
    if restarts && !answer.lacks.is_empty() {
        return Err(Unhealthy::Machine(format!(
            "Talos reports {}",
            answer.lacks
        )));
    }
    if !answer.running {
        return Err(Unhealthy::Machine(format!(
            "Talos is at stage {}",
            answer.stage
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
            "etcd has no reachable leader".to_owned(),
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
        Some(_) => Err(Unhealthy::Dependency(message())),
    }
}

/// Checks the name servers, time servers and volumes that the unverified entries configure.
pub(super) async fn check_entries(
    talos: &TalosClient,
    plan: &Plan,
    recorded: &[ConfigurationEntry],
    state: &mut State,
) -> Result<(), Unhealthy> {
    check_network(talos, plan, state).await?;
    let has_arrived = |own: &&ConfigurationEntry| {
        plan.arrived
            || plan
                .entries
                .iter()
                .any(|new| new.is_of(own) && new.state == EntryState::Applied)
    };
    let arrived: Vec<_> = recorded.iter().filter(has_arrived).cloned().collect();
    check_volumes(talos, &arrived).await
}

/// Checks DNS and NTP during a network trial. A machine runs without them, but cannot boot again.
async fn check_network(
    talos: &TalosClient,
    plan: &Plan,
    state: &mut State,
) -> Result<(), Unhealthy> {
    let of = |kind| {
        let mut all = plan.entries.iter();
        all.find(|own| own.is_open() && own.map == kind)
    };
    let network = plan
        .entries
        .iter()
        .any(|own| own.is_open() && own.is_document());
    if !network {
        return Ok(());
    }
    let answers = talos
        .name_servers()
        .await
        .map_err(|error| Dependency(format!("failed to check the name servers: {error}")))?;
    let found = answers.is_empty() || answers.contains(&true);
    if plan.trial == Trial::None {
        state.finds_names = found;
        return Ok(());
    }
    if !found && (state.finds_names || of("ResolverConfig").is_some()) {
        return Err(Dependency(
            "none of the machine's name servers responds".to_owned(),
        ));
    }
    // Taken back, it has what stood there before.
    let says = |own: &ConfigurationEntry| match own.patch.as_str() {
        "" => own.before.clone(),
        _ => Some(own.value.clone()),
    };
    let time = of("TimeSyncConfig").and_then(says);
    let time = time.and_then(|says| serde_json::from_str(&says).ok());
    let servers = time
        .as_ref()
        .and_then(|time: &Value| time["ntp"]["servers"].as_array());
    let servers = servers.into_iter().flatten().filter_map(Value::as_str);
    let servers: Vec<&str> = servers.collect();
    let asked = servers.iter().map(|server| talos.tells_time(server));
    let told = futures::future::join_all(asked).await;
    if !servers.is_empty() && !told.iter().any(Result::is_ok) {
        return Err(Dependency(format!(
            "no time server responds ({})",
            servers.join(", ")
        )));
    }
    Ok(())
}

/// Checks that the newly configured volumes are ready.
async fn check_volumes(talos: &TalosClient, given: &[ConfigurationEntry]) -> Result<(), Unhealthy> {
    let given = given
        .iter()
        .filter(|own| own.is_open() && !own.patch.is_empty());
    let names = given.filter_map(|own| {
        let prefix = match own.map.as_str() {
            "UserVolumeConfig" => "u-",
            "RawVolumeConfig" => "r-",
            "ExistingVolumeConfig" => "e-",
            "SwapVolumeConfig" => "s-",
            _ => return None,
        };
        Some(format!("{prefix}{}", own.key))
    });
    let names: Vec<String> = names.collect();
    if names.is_empty() {
        return Ok(());
    }
    let volumes = talos.volume_statuses().await;
    let volumes =
        volumes.map_err(|error| Dependency(format!("failed to check the volumes: {error}")))?;
    for name in names {
        match volumes.iter().find(|volume| volume.id == name) {
            Some(volume) if volume.phase == VolumePhase::Ready => {}
            Some(volume) if !volume.error.is_empty() => {
                return Err(Dependency(format!(
                    "volume {name} failed: {}",
                    volume.error
                )));
            }
            _ => return Err(Dependency(format!("volume {name} is not ready"))),
        }
    }
    Ok(())
}

/// Whether applying the entry restarts a service or static pod.
pub(super) fn restarts_one(own: &ConfigurationEntry) -> bool {
    let is_of = |part| own.map.starts_with(part);
    own.is_open() && (is_of("cluster.") || is_of("machine.kubelet."))
}

/// Whether the entry is on trial or is restarting a service. A staged entry is neither.
pub fn is_disruptive(own: &ConfigurationEntry) -> bool {
    let restarts = restarts_one(own) || (own.is_open() && own.map == "ExtensionServiceConfig");
    own.state == EntryState::Tried || (own.boot_id.is_none() && restarts)
}
