//! Checks the API server of a control plane, and decides whether the agent relies on its `/readyz`.
//!
//! The agent asks before and after it disrupts a control plane. An error status, or no response from a server that
//! responded earlier, means not ready. If the server never responded, or either side rejects the other's credentials,
//! the agent relies on the pod, except during its own restart of the server.

use ichor_api::TalosMachine;
use ichor_api::api_server::ApiServerStatus;
use ichor_api::names::ACCEPT_CLOSED_PORT;
use ichor_api::operation::OperationPhase::{Complete, Paused, Running};
use ichor_machine_config::disruption::is_restarting;
use ichor_talos::kubernetes::ApiServer;
use ichor_talos::{CallError, TalosClient};
use kube::{Client, ResourceExt as _};

use crate::engine::virtual_ip;
use crate::probe::api_server::{ProbeError, Serving, probe};
use crate::probe::control_plane::{self, NotReady};
use crate::probe::facts::Answer;
use crate::runtime::context::Context;
use crate::status::events;

/// Returns the readiness of the control plane on `node`, and the new value of `status.apiServer`.
pub async fn check(
    ctx: &Context,
    machine: &TalosMachine,
    (talos, answer): (&TalosClient, &Answer),
    (kubernetes, node): (&Client, &str),
    settings: &Result<Option<ApiServer>, CallError>,
) -> (Result<(), NotReady>, Option<ApiServerStatus>) {
    let pods = async |serving| control_plane::check(kubernetes, node, answer, serving).await;
    let (settings, port) = match settings {
        Ok(Some(settings)) if let Some(port) = settings.local_port => (settings, port),
        Ok(_) => return (pods(None).await, None),
        Err(error) => {
            let serving = last_result(machine, ProbeError::Internal(error.to_string()));
            return (pods(serving).await, machine.api_server().cloned());
        }
    };
    let (result, addresses) = tokio::join!(probe(ctx, machine, port), talos.virtual_ips());
    let mut status = machine.api_server().cloned().unwrap_or_default();
    if let Ok(addresses) = addresses {
        status.holds_virtual_ip = !addresses.is_empty();
        // The configuration is read only until the handover is known to be supported.
        status.can_move_virtual_ip = match status.can_move_virtual_ip {
            _ if addresses.is_empty() => None,
            Some(true) => Some(true),
            _ => talos
                .configuration()
                .await
                .ok()
                .map(|text| virtual_ip::trial(&text, &addresses).is_some()),
        };
    }
    status.terminates_watches = settings.has_flag("shutdown-watch-termination-grace-period");
    let cause = match result {
        Err(cause @ ProbeError::Internal(_)) => {
            let checked = pods(last_result(machine, cause)).await;
            return (checked, machine.api_server().map(|_| status));
        }
        Err(cause @ ProbeError::Unreachable(_))
            if !status.probed || machine.consents(ACCEPT_CLOSED_PORT) =>
        {
            cause
        }
        // A rejection after a disruption may be an effect of that disruption.
        Err(cause @ ProbeError::Rejected(_)) if !(status.probed && is_disrupted(ctx, machine)) => {
            cause
        }
        result => {
            let checked = pods(Some(result)).await;
            status.probed = true;
            status.unresponsive =
                matches!(checked, Err(NotReady::Probe(ProbeError::Unreachable(_))));
            return (checked, Some(status));
        }
    };
    status.unresponsive = false;
    let checked = pods(None).await;
    if checked.is_err() {
        return (checked, machine.api_server().map(|_| status));
    }
    if machine.api_server().is_none_or(|old| old.probed) {
        let note = format!(
            "Ichor relies on the readiness of the API server's pod, because {cause}. Allow the agent to reach port {port} of this machine"
        );
        events::configuration_warning(ctx, machine, "ReadinessProbeFailed", &note).await;
    }
    status.probed = false;
    (checked, Some(status))
}

/// Stands in for a probe that the agent could not send.
fn last_result(machine: &TalosMachine, cause: ProbeError) -> Serving {
    let server = machine.api_server().filter(|server| server.probed)?;
    if server.unresponsive {
        return Some(Err(ProbeError::Unreachable(
            "the last request got no response".to_owned(),
        )));
    }
    (machine.status.as_ref()?.api_server_ready != Some(true)).then_some(Err(cause))
}

/// Whether the machine is restarting, or an operation that has restarted it is still in progress.
fn is_disrupted(ctx: &Context, machine: &TalosMachine) -> bool {
    let operations = ctx.operations_around(machine);
    let mut entries = operations
        .iter()
        .filter(|o| !o.phase().is_over())
        .flat_map(|o| o.entries());
    is_restarting(machine)
        || entries.any(|entry| {
            entry.name == machine.name_any()
                && !entry.skipped
                && matches!(entry.phase, Running | Paused | Complete)
        })
}
