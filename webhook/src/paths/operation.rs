//! Admission rules for TalosOperations.
//!
//! Permissions are checked here, and `status.admission` proves that to the controller. The
//! controller checks the safety rules again while it holds the cluster lock.

use ichor_api::operation::{NodeAction, RESET_REFUSAL, RESTORE_REFUSAL};
use ichor_api::{TalosCluster, TalosMachine, TalosOperation};
use ichor_rules::belonging::{Belonging, belonging};
use ichor_rules::count::{Basis, count};
use ichor_rules::deletion;

use crate::access::override_permission;
use crate::answer::{Admitted, Refusal, require};
use crate::judge::Judge;
use crate::record::OverrideUse;
use crate::review::{Operation, Request};

/// Name of the rule that a TalosOperation specifies exactly one operation.
pub const ONE_OPERATION: &str = "one-operation";
/// Name of the rule that an operation's machine must belong to its cluster.
pub const CLUSTER_MISMATCH: &str = "cluster-mismatch";
/// The rule that requires the verb `override` to set `override` on a node operation.
pub const OVERRIDE_GATE: &str = "override-gate";
/// The rule that requires the verb `override` for a reset.
pub const RESET_GATE: &str = "reset-gate";
/// The rule that `machineRef.uid` is the UID of the named TalosMachine.
pub const MACHINE_UID: &str = "machine-uid";
/// The rule that refuses `spec.etcdRestore`.
pub const RESTORE_GATE: &str = "restore-gate";
/// The gate before an upgrade or a rollback.
pub const UPGRADE_GATE: &str = "upgrade-gate";

/// Validates a write to a TalosOperation.
pub async fn judge(judge: &Judge, request: &Request) -> Result<Admitted, Refusal> {
    if request.operation != Operation::Create {
        return Ok(Admitted::default());
    }
    let wanted: TalosOperation = request.wanted()?;
    let spec = &wanted.spec;
    if spec.operation().is_none() {
        return Err(Refusal::rule(
            ONE_OPERATION,
            format!(
                "TalosOperation {} must specify exactly one of node, reboot, upgrade, rollback or etcdSnapshot",
                request.name()
            ),
        ));
    }
    if spec.etcd_restore.is_some() {
        return Err(Refusal::rule(RESTORE_GATE, RESTORE_REFUSAL));
    }
    super::mode::operation(judge, request, &wanted).await?;
    let cluster = &spec.cluster_ref.name;
    let named = spec.node.as_ref().map(|node| &node.machine_ref);
    let source = || spec.etcd_snapshot.as_ref()?.machine_ref.as_ref();
    let mut machine = None;
    if let Some(reference) = named.or_else(source) {
        machine = judge
            .reader
            .get::<TalosMachine>(&request.namespace, &reference.name)
            .await?;
    }
    if let Some(other) = machine
        .as_ref()
        .filter(|machine| machine.spec.cluster_ref.name != *cluster)
    {
        return Err(Refusal::rule(
            CLUSTER_MISMATCH,
            format!(
                "TalosOperation {} refers to TalosCluster {cluster}, but TalosMachine {} belongs to TalosCluster {}. Correct spec.clusterRef or the machine name",
                request.name(),
                other.metadata.name.as_deref().unwrap_or_default(),
                other.spec.cluster_ref.name
            ),
        ));
    }
    let uid = named.or_else(source).and_then(|named| named.uid.as_ref());
    if let Some((uid, machine)) = uid.zip(machine.as_ref())
        && machine.metadata.uid.as_ref() != Some(uid)
    {
        let message = format!(
            "TalosOperation {} is for an earlier TalosMachine of that name, because machineRef.uid differs. Delete the operation from Git or the backup",
            request.name()
        );
        return Err(Refusal::rule(MACHINE_UID, message));
    }
    let gate = if let Some(node) = &spec.node {
        let name = &node.machine_ref.name;
        let reset = node.action == NodeAction::Reset;
        if let Some(machine) = machine.as_ref().filter(|_| reset) {
            quorum(judge, request, machine).await?;
        }
        if reset {
            let why = "a reset wipes the machine";
            Some((RESET_GATE, "talosmachines", name, why))
        } else if node.is_override() {
            let why = "spec.node.override (like the deprecated overrideReason and breakGlassReason) waives safety rules";
            Some((OVERRIDE_GATE, "talosmachines", name, why))
        } else {
            None
        }
    } else if spec.upgrade.is_some() || spec.rollback.is_some() {
        let why = "an installer image runs as root on the machines";
        Some((UPGRADE_GATE, "talosclusters", cluster, why))
    } else {
        None
    };
    let Some((gate, resource, name, why)) = gate else {
        return Ok(Admitted::default());
    };
    if !judge.may_override_object(request, resource, name).await? {
        return Err(Refusal::rule(
            gate,
            format!(
                "cannot create TalosOperation {}: {why}, so the operation requires {}",
                request.name(),
                override_permission(request, resource, name),
            ),
        ));
    }
    if gate == RESET_GATE && uid.is_none() {
        return Err(Refusal::rule(MACHINE_UID, RESET_REFUSAL));
    }
    Ok(Admitted::overriding(Some(OverrideUse {
        machine_uid: machine.and_then(|machine| machine.metadata.uid),
        ..OverrideUse::of(gate)
    })))
}

/// Like a removal, resetting a control plane removes an etcd voter. This rule cannot be waived.
async fn quorum(judge: &Judge, request: &Request, machine: &TalosMachine) -> Result<(), Refusal> {
    if !machine.is_control_plane() {
        return Ok(());
    }
    let (namespace, cluster) = (&request.namespace, &machine.spec.cluster_ref.name);
    let name = machine.metadata.name.as_deref().unwrap_or_default();
    let (found, machines) = tokio::join!(
        judge.reader.get::<TalosCluster>(namespace, cluster),
        judge
            .reader
            .machines_with_role(namespace, cluster, machine.spec.role)
    );
    let (found, machines) = (found?, machines?);
    // The agent acts on a node only if this cluster governs its machine.
    if belonging(machine, found.as_ref()) != Belonging::Governed {
        return Ok(());
    }
    require(&deletion::quorum(
        &count(&machines, name, Basis::Admission),
        name,
    ))
}
