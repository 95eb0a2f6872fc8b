//! Ends the term of a leader that cannot reach most machines. The fault is probably on its own Node.
//!
//! The leader yields to a Ready replica on another Node once the Talos API of most Ready Nodes has been unreachable for
//! two minutes. That happens at most once an hour, and never during a trial or an unresolved call.

use std::time::Duration;

use ichor_api::TalosMachine;
use ichor_diagnosis::reachability::are_most_cut_off;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::api::{DynamicObject, Patch, PatchParams};
use kube::{Api, ResourceExt as _};
use serde_json::json;

use crate::engine::own_pods::has_standby_elsewhere;
use crate::error::PassError;
use crate::runtime::context::Context;
use crate::runtime::{election, lease, time};

/// On the election Lease, so that the limit holds across replicas and restarts.
const STEPPED_DOWN_AT: &str = "ichor.maesh.dev/stepped-down-at";
/// If every replica is cut off, further elections would only restart the agent's timers.
const AT_MOST_EVERY: Duration = Duration::from_hours(1);

/// Runs for one term.
pub async fn watch(ctx: Context) {
    let mut reached_at = ctx.clock.now();
    loop {
        tokio::time::sleep(ctx.settings.election_duration).await;
        let machines = ctx.watched();
        if !are_most_cut_off(machines.iter().map(AsRef::as_ref)) {
            reached_at = ctx.clock.now();
        } else if ctx.clock.now() >= reached_at + ctx.settings.cut_off_after
            && !machines
                .iter()
                .any(|machine| needs_this_leader(&ctx, machine))
            && let Err(error) = step_down(&ctx).await
        {
            tracing::warn!(%error, "failed to check or record a change of leader");
        }
    }
}

/// Whether the machine has a call that may still take effect, or a trial that Talos has not ended yet.
fn needs_this_leader(ctx: &Context, machine: &TalosMachine) -> bool {
    let trial = machine
        .status
        .as_ref()
        .and_then(|s| s.trial.as_ref()?.started_at.as_ref());
    let longest = ctx.settings.configuration_trial + ctx.settings.reset_deadline;
    machine
        .intent()
        .is_some_and(|call| time::elapsed(&call.deadline) < ctx.settings.settle_after)
        || trial.is_some_and(|start| time::elapsed(start) < longest)
}

async fn step_down(ctx: &Context) -> Result<(), PassError> {
    let leases: Api<DynamicObject> = Api::namespaced_with(
        ctx.client.clone(),
        &ctx.instance.pod_namespace,
        &lease::resource(),
    );
    let Some(lease) = leases.get_opt(election::LEASE).await? else {
        return Ok(());
    };
    let last = lease
        .annotations()
        .get(STEPPED_DOWN_AT)
        .and_then(|at| at.parse::<Timestamp>().ok());
    if last.is_some_and(|at| time::elapsed(&Time(at)) < AT_MOST_EVERY)
        || !has_standby_elsewhere(ctx).await?
    {
        return Ok(());
    }
    let patch =
        Patch::Merge(json!({"metadata": {"annotations": {STEPPED_DOWN_AT: time::stamp()}}}));
    let recorded = leases
        .patch(election::LEASE, &PatchParams::default(), &patch)
        .await;
    if matches!(&recorded, Err(kube::Error::Api(status)) if status.code < 500) {
        return Ok(recorded.map(drop)?);
    }
    // A write whose response was lost would otherwise keep this leader for an hour.
    tracing::warn!(
        "giving up leadership, because this replica cannot reach the Talos API of most Ready Nodes"
    );
    ctx.step_down.notify_one();
    Ok(recorded.map(drop)?)
}
