//! Publishes recovery commands before the agent stops its own cluster's only control plane.
//!
//! Without an API server the agent can neither report nor repair a failed boot.

use ichor_api::operation::OperationPhase;
use ichor_text::shell::Command;

use super::observe::Observed;
use super::report::report;
use crate::probe::node::own_namespace;
use crate::runtime::context::Context;
use crate::status::events;
use ichor_api::reason::Reason;

/// The warning for the administrator, if the operation stops the agent's own API server.
pub(super) fn notice(ctx: &Context, observed: &Observed) -> Option<String> {
    if !observed.is_sole_voter || own_namespace(ctx, observed.cluster.as_ref()).is_empty() {
        return None;
    }
    let name = &observed.snapshot.machine;
    let endpoint = &observed.machine.as_ref()?.spec.address;
    let talosctl = Command::new("talosctl")
        .flag("-e", endpoint)
        .flag("-n", ichor_rules::owners::host(endpoint));
    let until = if observed.snapshot.shutdown {
        "is powered on again"
    } else {
        "has rebooted"
    };
    let fix = if observed.machine.as_ref()?.pending_installation().is_some() {
        format!(
            "\"{talosctl} rollback\" to boot the previous Talos version, unless etcd has already upgraded its data"
        )
    } else {
        format!("\"{talosctl} edit machineconfig\" to fix the configuration")
    };
    Some(format!(
        "the Kubernetes API and Ichor are unavailable until {name}, the only control plane, {until}. \
         If the API does not return, run \"{talosctl} dmesg\" to find the cause and {fix}"
    ))
}

/// Writes the warning to the operation's status and to an Event.
pub(super) async fn announce(ctx: &Context, observed: &mut Observed) -> Result<(), kube::Error> {
    if let (Some(message), Some(machine)) = (notice(ctx, observed), &observed.machine) {
        let phase = OperationPhase::Running;
        observed.operation = report(ctx, observed, phase, Reason::APIDowntime, &message).await?;
        events::api_downtime(ctx, machine, &observed.operation, &message).await;
    }
    Ok(())
}
