//! Describes a machine that the agent cannot query with its credentials.

use ichor_api::common::one_line;
use ichor_api::conditions::{JOINED, MachineReadyReason, NotJoinedReason};
use ichor_api::machine::MaintenanceStatus;
use ichor_api::{TalosCluster, TalosMachine};
use ichor_talos::maintenance::{Maintenance, meet};
use ichor_talos::model::Disk;
use ichor_talos::{CallError, TalosClient};

use super::found::{Found, not_joined};
use crate::probe::NoAnswer;
use crate::probe::node::{is_down, node};
use crate::runtime::context::Context;
use crate::runtime::key::Key;

/// The result for a machine that is rejected or waits for approval.
pub async fn unmanaged(ctx: &Context, machine: &TalosMachine) -> Option<Found> {
    use MachineReadyReason as Reason;
    if machine.spec.rejected {
        return Some(Found::not_ready(
            Reason::Rejected,
            "the machine was rejected (spec.rejected is true)",
        ));
    }
    if !machine.spec.approved && !machine.has_finalizer() {
        let mut found =
            Found::not_ready(Reason::NotApproved, "the machine is waiting for approval");
        let (address, deadline) = (&machine.spec.address, ctx.settings.etcd_deadline);
        if let Ok((seen, client)) = meet(&ctx.network, address, deadline).await {
            found.maintenance = Some(shown(seen, &client).await);
        }
        return Some(found);
    }
    None
}

/// Details that help a user recognize a machine in maintenance mode. They are untrusted.
async fn shown(seen: Maintenance, client: &TalosClient) -> MaintenanceStatus {
    let disks = client.disks().await.unwrap_or_default();
    let disk = |disk: &Disk| {
        let size = disk.size / 1_000_000_000;
        one_line(&format!("{} {size} GB {}", disk.path, disk.model), 120)
    };
    MaintenanceStatus {
        fingerprint: seen.fingerprint,
        hardware_uuid: seen.hardware_uuid.map(|uuid| one_line(&uuid, 64)),
        disks: disks.iter().take(16).map(disk).collect(),
    }
}

pub async fn unanswered(
    ctx: &Context,
    key: &Key,
    machine: &TalosMachine,
    cluster: &TalosCluster,
    answer: NoAnswer,
) -> Found {
    use MachineReadyReason as Reason;
    let identity = machine.identity();
    let silent =
        matches!(&answer, NoAnswer::Failed(error) if !matches!(error, CallError::Credentials(_)));
    let read = node(ctx, cluster, identity.node_name.as_deref()).await;
    ctx.note_down(&key.uid, is_down(&read), Some(silent));
    let never_voter = machine.is_control_plane() && identity.etcd_member_id.is_none();
    let mut found = match answer {
        // Joining the wrong machine would give it the cluster's keys.
        NoAnswer::Maintenance(seen, _)
            if is_down(&read) == Some(false)
                || (identity.hardware_uuid.is_some()
                    && identity.hardware_uuid != seen.hardware_uuid) =>
        {
            let uuid = seen.hardware_uuid.as_deref().unwrap_or("none");
            Found::not_ready(
                Reason::IdentityMismatch,
                format!(
                    "the machine in maintenance mode at {} (hardware UUID {uuid}) appears to be a different one: the expected machine's Node is still Ready, or its UUID differs. \
                     Unless the machine was just wiped, correct spec.address",
                    machine.spec.address
                ),
            )
        }
        NoAnswer::Maintenance(seen, client) => {
            let mut found = Found::not_ready(
                Reason::Maintenance,
                "the machine is in maintenance mode: it has no configuration yet",
            );
            found.talos_version = Some(seen.talos_version.clone()).filter(|v| !v.is_empty());
            found.maintenance = Some(shown(seen, &client).await);
            found
        }
        NoAnswer::Failed(CallError::Credentials(why)) => {
            ctx.credentials.forget_talos(cluster).await;
            Found::not_ready(
                Reason::CredentialsInvalid,
                format!("the machine does not accept the Talos credentials: {why}"),
            )
        }
        NoAnswer::Failed(other) => Found::not_ready(Reason::NodeUnreachable, other.to_string()),
    };
    found.node_ready = if identity.node_name.is_some() {
        is_down(&read).map(|down| !down)
    } else {
        // Talos has never named the Node. `init` names each TalosMachine after its Node.
        let name = machine.spec.node_name.as_deref().unwrap_or(&key.name);
        let node = node(ctx, cluster, Some(name)).await;
        node.ok().flatten().map(|node| node.ready)
    };
    let recorded = machine.condition(JOINED).is_some();
    if never_voter && !recorded {
        let message = "the agent has not reached the machine's Talos API yet";
        found.joined = Some(not_joined(NotJoinedReason::NotSeen, message));
    }
    found
}
