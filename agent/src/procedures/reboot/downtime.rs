//! Publishes recovery commands before the agent stops its own cluster's only control plane.
//!
//! Without an API server the agent can neither report nor repair a failed boot.

use ichor_api::operation::OperationPhase;
use ichor_rules::shell::Command;

use super::observe::Gathered;
use super::record;
use crate::cluster::events;
use crate::procedures::remove::drain::own_namespace;
use crate::runtime::context::Context;

/// The warning for the administrator, if the operation stops the agent's own API server.
pub(super) fn notice(ctx: &Context, gathered: &Gathered) -> Option<String> {
    if !gathered.is_sole_voter || own_namespace(ctx, gathered.cluster.as_ref()).is_empty() {
        return None;
    }
    let name = &gathered.snapshot.machine;
    let endpoint = &gathered.machine.as_ref()?.spec.address;
    let talosctl = Command::new("talosctl")
        .flag("-e", endpoint)
        .flag("-n", ichor_rules::owners::host(endpoint));
    let until = if gathered.snapshot.shutdown {
        "is powered on again"
    } else {
        "has rebooted"
    };
    Some(format!(
        "the Kubernetes API and Ichor are unavailable until {name}, the only control plane, {until}. \
         If the API does not return, run \"{talosctl} dmesg\" to find the cause and \"{talosctl} edit machineconfig\" to fix the configuration"
    ))
}

/// Writes the warning to the operation's status and to an Event.
pub(super) async fn announce(ctx: &Context, gathered: &mut Gathered) -> Result<(), kube::Error> {
    if let (Some(message), Some(machine)) = (notice(ctx, gathered), &gathered.machine) {
        let (operation, phase) = (&mut gathered.operation, OperationPhase::Running);
        *operation = record(ctx, operation, phase, "APIDowntime", &message, |_| {}).await?;
        events::api_downtime(ctx, machine, operation, &message).await;
    }
    Ok(())
}
