//! Runs the engine's drain step for a reboot or shutdown, and handles pods that cannot move.

use std::time::Duration;

use ichor_api::operation::OperationPhase::Running;
use ichor_text::count;

use super::observe::Observed;
use super::report::report;
use super::state::State;
use crate::drain::{self, DrainPass};
use crate::engine::drain::{Drain, DrainReport, Drained, limits};
use crate::engine::steps::Run;
use crate::engine::{Outcome, is_rescheduled};
use crate::error::PassError;
use crate::probe::facts::DrainFact;
use crate::probe::node::own_namespace;
use crate::runtime::context::Context;
use crate::runtime::time::{elapsed, minutes};
use ichor_api::machine::DrainStatus;
use ichor_api::reason::Reason;

/// How many pods an operation lists for a drain that makes progress. Many machines can drain at once.
const LEAVING: usize = 5;

/// Omits the time of the pass, so that a blocked drain causes no writes.
fn stored(pass: &DrainPass, most_pods: usize) -> DrainStatus {
    DrainStatus {
        last_pass_at: None,
        rules_version: None,
        pods: pass.status.pods.iter().take(most_pods).cloned().collect(),
        ..pass.status.clone()
    }
}

impl DrainReport for Observed {
    const FAIL_POINT: &str = "reboot-after-cordon";

    async fn report_drain(
        &mut self,
        ctx: &Context,
        pass: &DrainPass,
        detaching: Option<String>,
    ) -> kube::Result<()> {
        let message = detaching.unwrap_or_else(|| {
            let node = self.node.as_deref().unwrap_or_default();
            // No total: a replica that takes over during the drain would not know it.
            let remaining = count(pass.status.remaining, "pod");
            format!("draining Node {node}: {remaining} left")
        });
        self.drain = Some(stored(pass, LEAVING));
        self.operation = report(ctx, self, Running, Reason::Drain, &message).await?;
        Ok(())
    }
}

/// Why an automatic drain must not begin, if it is known to be blocked.
pub(super) async fn forecast(
    ctx: &Context,
    run: &Run<State>,
    observed: &mut Observed,
) -> Result<Option<String>, PassError> {
    let (Some(client), Some(node), Some(machine), Some(cluster)) = (
        &observed.kubernetes,
        &observed.node,
        &observed.machine,
        &observed.cluster,
    ) else {
        return Ok(None);
    };
    if run.state.drain.started.is_some()
        || !(observed.operation.is_automatic() && observed.operation.is_rollout())
        || machine.pending_installation().is_some()
    {
        return Ok(None);
    }
    let options = cluster.drain_options(machine);
    let (is_undo, node_ready) = (observed.orders.is_undo, observed.snapshot.node_ready);
    let namespace = own_namespace(ctx, Some(cluster));
    let Some(pod) =
        drain::lasting_blocker(client, node, &options, namespace, is_undo, node_ready).await?
    else {
        return Ok(None);
    };
    if drain::is_only_node(client, node, &limits(ctx)).await? {
        return Ok(None);
    }
    let message = format!(
        "the Node is not cordoned, because its drain would be blocked: {}. The agent retries when the cause is gone",
        pod.message
    );
    observed.blocking_pod = Some(pod);
    Ok(Some(message))
}

pub(super) async fn drain(
    ctx: &Context,
    run: &mut Run<State>,
    observed: &mut Observed,
) -> Result<Outcome, PassError> {
    let (Some(client), Some(node), Some(machine), Some(cluster)) = (
        observed.kubernetes.clone(),
        observed.node.clone(),
        &observed.machine,
        &observed.cluster,
    ) else {
        return Ok(Outcome::After(ctx.settings.retry));
    };
    if drain::is_only_node(&client, &node, &limits(ctx)).await? {
        return skip_drain(run, observed).await;
    }
    let mut step = Drain {
        client,
        node,
        operation_uid: &run.operation.uid,
        options: cluster.drain_options(machine),
        // A kubelet that is down cannot finish a deletion, and the reboot may be its repair.
        dead: observed.snapshot.node_ready == Some(false),
        leaves_unready: observed.orders.is_undo,
        agent_namespace: own_namespace(ctx, Some(cluster)),
        previous: run.state.drain.progress.clone(),
        state: &mut run.state.drain,
    };
    let (pass, message) = match step.run(ctx, &run.lock, observed).await? {
        Drained::Done(_) => {
            run.state.drained = true;
            return Ok(Outcome::Again);
        }
        Drained::Unfinished(outcome) => return Ok(outcome),
        Drained::Blocked(pass, message) => (pass, message),
        Drained::AgentAlone(pass, message) => {
            let moves = is_rescheduled(ctx, step.state.standby_awaited).await?;
            // After a shutdown, an agent that cannot move would stay down, with its webhook.
            if moves || !observed.snapshot.shutdown || observed.orders.request.is_override() {
                let detached = step.await_volumes(ctx, &pass, observed).await?;
                if detached && !moves {
                    return skip_drain(run, observed).await;
                }
                run.state.drained = detached;
                return Ok(Outcome::Again);
            }
            (pass, message)
        }
    };
    let pods = &pass.status.pods;
    observed.blocking_pod = pods
        .iter()
        .find(|pod| pod.budget.is_some())
        .or(pods.first())
        .cloned();
    observed.drain = Some(stored(&pass, pods.len()));
    report(ctx, observed, Running, Reason::DrainFailed, &message).await?;
    let limit = ctx.settings.automatic_drain_wait;
    let blocked_for = observed.orders.blocked_since.as_ref().map(elapsed);
    if observed.subject().has_drain_limit() && blocked_for >= Some(limit) {
        let message = format!(
            "the Node was uncordoned after its drain was blocked for {}: {message}",
            minutes(limit)
        );
        run.state.drain.fact = DrainFact::TimedOut { message };
    }
    let timed_out = matches!(run.state.drain.fact, DrainFact::TimedOut { .. });
    Ok(if timed_out || observed.snapshot.rival.is_some() {
        // The next pass pauses or yields.
        Outcome::Again
    } else {
        Outcome::After(pass.again.max(Duration::from_secs(1)))
    })
}

/// Continues with pods that have nowhere else to run. The Node must be schedulable: a reboot
/// terminates its pods, and if the agent's replacement stayed Pending, nothing would uncordon it.
async fn skip_drain(run: &mut Run<State>, observed: &Observed) -> Result<Outcome, PassError> {
    undo_cordon(observed).await?;
    run.state.drain.fact = DrainFact::Open;
    run.state.drained = true;
    Ok(Outcome::Again)
}

pub async fn undo_cordon(observed: &Observed) -> Result<(), PassError> {
    if let (Some(client), Some(node), Some(uid)) = (
        &observed.kubernetes,
        &observed.node,
        &observed.operation.metadata.uid,
    ) {
        drain::uncordon(client, node, uid, Duration::from_secs(10)).await?;
    }
    Ok(())
}
