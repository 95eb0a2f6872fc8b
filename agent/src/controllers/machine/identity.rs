//! Checks that a TalosMachine describes the machine at its address.

use ichor_api::conditions::{MachineReadyReason, NotJoinedReason};
use ichor_api::machine::MachineIdentity;
use ichor_api::{TalosCluster, TalosMachine, names};
use ichor_rules::belonging::{Belonging, belonging};

use super::found::{Found, not_joined};
use crate::probe::facts::Answer;
use crate::runtime::context::Context;

/// Bounds the status of a machine that gets a new name at every boot.
const FORMER_NAMES: usize = 32;

/// The result for a machine that another TalosCluster or TalosMachine claims.
pub fn conflict(ctx: &Context, machine: &TalosMachine, cluster: &TalosCluster) -> Option<Found> {
    use MachineReadyReason as Reason;
    let identity = machine.identity();
    if let (Belonging::Replaced { .. }, Some(recorded)) =
        (belonging(machine, Some(cluster)), &identity.cluster_uid)
    {
        return Some(Found::not_ready(
            Reason::ClusterReplaced,
            format!(
                "TalosCluster {} was recreated after this machine was adopted (previous UID {recorded})",
                machine.spec.cluster_ref.name
            ),
        ));
    }
    if let Some(other) = ctx.older_claimant(machine) {
        let why = format!(
            "TalosMachine {other} has the same address or Node name. Correct spec.address or spec.nodeName on one of them"
        );
        return Some(Found::not_ready(Reason::DuplicateAddress, why));
    }
    None
}

/// The result for a machine whose hardware, role or Node name is not the expected one.
pub fn mismatch(machine: &TalosMachine, answered: &Answer) -> Option<Found> {
    use MachineReadyReason as Reason;
    let identity = machine.identity();
    if let Some(recorded) = &identity.hardware_uuid
        && *recorded != answered.hardware_uuid
        && machine.annotation(names::ACCEPT_HARDWARE) != Some(answered.hardware_uuid.as_str())
    {
        let mut found = Found::not_ready(
            Reason::IdentityMismatch,
            format!(
                "a different machine responds at {}: its hardware UUID is {}, expected {recorded}. \
                 Correct spec.address or, if the mainboard was replaced, set the annotation {}: \"{}\"",
                machine.spec.address,
                answered.hardware_uuid,
                names::ACCEPT_HARDWARE,
                answered.hardware_uuid
            ),
        );
        found.unexpected_uuid = Some(answered.hardware_uuid.clone());
        return Some(found);
    }
    let control_plane = answered.machine_type == "controlplane";
    if control_plane != machine.is_control_plane() {
        let mut found = Found::not_ready(
            Reason::RoleMismatch,
            format!(
                "Talos reports machine type {}, but spec.role is {}. The TalosMachine must be recreated with the correct role",
                answered.machine_type,
                machine.spec.role.as_str()
            ),
        );
        // Otherwise the quorum rule would count this worker, and could refuse the object's deletion.
        if answered.machine_type == "worker" && identity.node_id.is_none() {
            let message = "the machine is a worker";
            found.joined = Some(not_joined(NotJoinedReason::NeverVoter, message));
        }
        return Some(found);
    }
    if let (Some(said), Some(wanted)) = (&answered.node_name, &machine.spec.node_name)
        && said != wanted
    {
        return Some(Found::not_ready(
            Reason::IdentityMismatch,
            format!(
                "spec.nodeName is {wanted}, but Talos reports the Node name {said}. Correct or remove spec.nodeName"
            ),
        ));
    }
    None
}

/// The recorded identity, updated with the machine's response.
pub fn current(
    machine: &TalosMachine,
    cluster: &TalosCluster,
    answered: &Answer,
) -> MachineIdentity {
    let mut identity = machine.identity();
    identity.hardware_uuid = Some(answered.hardware_uuid.clone()).filter(|uuid| !uuid.is_empty());
    identity.node_id = Some(answered.node_id.clone());
    identity.machine_type = Some(answered.machine_type.clone());
    identity.cluster_uid = Some(cluster.metadata.uid.clone().unwrap_or_default());
    identity.address = Some(machine.spec.address.clone());
    let reported = answered.node_name.clone().or(identity.node_name.clone());
    let name = machine.spec.node_name.clone().or(reported);
    // Only a Node that has registered can have volumes.
    let old = identity
        .node_name
        .take()
        .filter(|_| identity.node_uid.is_some());
    let former = &mut identity.former_node_names;
    former.extend(old);
    former.retain(|old| Some(old) != name.as_ref());
    former.drain(..former.len().saturating_sub(FORMER_NAMES));
    identity.node_name = name;
    identity
}
