//! Evaluates the rule `local-data` before the drain, and again before the wipe.

use ichor_api::conditions::{BlockedReason, REMOVAL, RemovalStep};
use ichor_api::volume::WipedVolume;
use ichor_api::{TalosCluster, TalosMachine, TalosMachineStatus, names};
use ichor_k8s::DirectReader;
use ichor_k8s::reader::ReadError;
use ichor_rules::Check;
use ichor_storage::{Seen, cannot_tell, local_data, read};
use ichor_talos::TalosClient;
use kube::{Client, ResourceExt as _};

use super::facts::{ClusterState, MachineFacts};
use crate::probe::directories::{self, Access};
use crate::probe::{node_name, volumes};

/// The data that exists only on the machine's Node; `None` unless a wipe is imminent.
pub(super) async fn seen(
    client: Option<&Client>,
    cluster: Option<&TalosCluster>,
    machine: &TalosMachine,
    facts: &MachineFacts,
    governing: &ClusterState,
    lock_held: bool,
) -> Result<Option<Seen>, ReadError> {
    let is_due = if facts.did(RemovalStep::Drain) {
        !facts.is_control_plane() || facts.did(RemovalStep::LeaveEtcd)
    } else {
        lock_held || is_blocked(machine)
    };
    if !is_due
        || facts.did(RemovalStep::Reset)
        || !matches!(
            governing,
            ClusterState::Cluster | ClusterState::TeardownOrphan { may_finish: true }
        )
        || facts.identity.hardware_uuid.is_none()
        || accepted(machine) == "*"
    {
        return Ok(None);
    }
    let (Some(client), Some(node)) = (client, node_name(machine, None)) else {
        let unseen =
            "this machine's volumes (the kubeconfig is unusable or the Node name is unknown)";
        return Ok(Some(Seen {
            unseen: vec![unseen.to_owned()],
            ..Seen::default()
        }));
    };
    let reader = DirectReader::new(client.clone());
    let mut seen = read(&reader, cluster, &node, &facts.identity).await?;
    if machine.consents(names::JOIN_AGAIN) {
        seen.excuse_pools();
    }
    Ok(Some(seen))
}

/// The effects of the removal on Ceph's pools, for a Warning Event.
pub(super) fn unfit_pools(seen: &Seen) -> Option<String> {
    let messages: Vec<_> = seen.pools.iter().map(|pool| &*pool.message).collect();
    messages.first()?;
    Some(ichor_text::printable(&messages.join("; ")).into_owned())
}

/// What the machine itself reports about the data that a wipe destroys.
#[derive(Debug)]
pub(super) struct Erased {
    volumes: Vec<WipedVolume>,
    directories: Option<Vec<String>>,
}

impl Erased {
    pub(super) fn store(&self, status: &mut TalosMachineStatus) {
        status.wiped_volumes = Some(self.volumes.clone());
        status.directories.clone_from(&self.directories);
    }
}

/// Adds the user volumes and the directories that the wipe destroys. The status may lack a recent one.
///
/// A failed disk cannot be listed, and has no partition to wipe. A failed listing therefore blocks
/// only if `has_partitions` is set, which is known after the drain.
pub(super) async fn add_erased(
    seen: &mut Seen,
    talos: &TalosClient,
    client: Option<&Client>,
    machine: &TalosMachine,
    has_partitions: bool,
) -> Result<Option<Erased>, ReadError> {
    let scan = async {
        match Box::pin(directories::scan(talos, Access::Admin)).await {
            Err(_) if !has_partitions => Ok(machine.directories().map(<[_]>::to_vec)),
            listed => Ok(Some(listed?)),
        }
    };
    let (volumes, directories) = match tokio::try_join!(volumes::read(talos), scan) {
        Ok(both) => both,
        Err(error) => {
            let unseen = format!("the machine's user volumes and directories ({error})");
            seen.unseen.push(unseen);
            return Ok(None);
        }
    };
    let found = directories.as_deref().unwrap_or_default();
    let uses = match client.zip(node_name(machine, None)) {
        Some((client, node)) if !found.is_empty() && seen.unseen.is_empty() => {
            let reader = DirectReader::new(client.clone());
            Box::pin(ichor_storage::uses(&reader, &node, &machine.identity())).await?
        }
        _ => Vec::new(),
    };
    seen.add_wiped(&machine.name_any(), &volumes);
    if seen.unseen.is_empty() {
        seen.add_directories(&machine.name_any(), found, &uses);
    }
    Ok(Some(Erased {
        volumes,
        directories,
    }))
}

fn is_blocked(machine: &TalosMachine) -> bool {
    machine
        .condition(REMOVAL)
        .is_some_and(|c| c.reason == BlockedReason::LocalData)
}

/// While this rule blocks, the status keeps naming the data. A long block becomes a hold only when
/// the storage recovers. Accepting the loss is itself fresh consent.
pub(super) fn defers_hold(machine: &TalosMachine, checks: &[Check]) -> bool {
    is_blocked(machine) && (checks.iter().any(|c| !c.passes()) || !accepted(machine).is_empty())
}

fn accepted(machine: &TalosMachine) -> &str {
    machine
        .annotation(names::ACCEPT_DATA_LOSS)
        .unwrap_or_default()
        .trim()
}

pub(super) fn check(machine: &TalosMachine, seen: &Seen) -> Check {
    let name = machine.metadata.name.as_deref().unwrap_or_default();
    let check = local_data(name, seen, accepted(machine));
    if check.passes() && !seen.unseen.is_empty() {
        return cannot_tell(name, seen);
    }
    check
}

#[cfg(test)]
mod tests {
    use ichor_rules::Rule;

    use super::*;

    #[test]
    fn storage_that_recovers_by_itself_does_not_renew_consent() {
        let mut machine: TalosMachine = serde_json::from_value(serde_json::json!({
            "metadata": {"name": "worker-1"},
            "spec": {"clusterRef": {"name": "demo"}, "role": "worker", "address": "192.0.2.1"},
        }))
        .unwrap();
        crate::status::removal::set_blocked(
            machine.status.get_or_insert_default(),
            None,
            BlockedReason::LocalData,
            "",
        );
        let blocking = Check::wait(Rule::LocalData, BlockedReason::LocalData, None, "");
        assert!(defers_hold(&machine, &[blocking]));
        assert!(!defers_hold(&machine, &[]));
        machine
            .annotations_mut()
            .insert(names::ACCEPT_DATA_LOSS.into(), "*".into());
        assert!(defers_hold(&machine, &[]));
    }
}
