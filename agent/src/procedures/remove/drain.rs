//! Records the engine's drain step in the status of a removal.

use futures::FutureExt as _;
use ichor_api::TalosMachine;
use ichor_api::conditions::{BlockedReason, REMOVAL, RemovalStep};
use ichor_text::count;

use super::observe::Observed;
use super::report::update_ready;
use super::state::State;
use super::waiting::drain_key;
use crate::drain::{self, DrainPass};
use crate::engine::Outcome;
use crate::engine::drain::{Drain, DrainReport, Drained, limits};
use crate::engine::procedure::Pass;
use crate::engine::steps::Run;
use crate::error::PassError;
use crate::probe::facts::{DrainFact, NodeFact, TargetFact};
use crate::probe::node::own_namespace;
use crate::probe::node_name;
use crate::runtime::context::Context;
use crate::runtime::key::Key;
use crate::runtime::{failpoint, time};
use crate::status::removal::{begin, finish, set_blocked, set_progressing};
use crate::status::write;

impl DrainReport for Observed {
    const FAIL_POINT: &str = "after-cordon";

    async fn report_drain(
        &mut self,
        ctx: &Context,
        pass: &DrainPass,
        detaching: Option<String>,
    ) -> kube::Result<()> {
        let generation = self.machine.metadata.generation;
        self.machine = write(&ctx.client, &self.machine, |status| {
            if detaching.is_none() {
                finish(status, RemovalStep::Check);
            }
            begin(status, RemovalStep::Drain);
            status.drain = Some(pass.status.clone());
            let message = detaching.unwrap_or_else(|| progress(pass));
            set_progressing(status, generation, RemovalStep::Drain, &message);
            update_ready(status, generation, &self.snapshot);
        })
        .await?;
        Ok(())
    }
}

pub(super) async fn drain(
    ctx: &Context,
    run: &mut Run<State>,
    mut observed: Observed,
) -> Result<Pass<Observed>, PassError> {
    let Some(client) = observed.kubernetes.clone() else {
        let why = "the Node cannot be drained because the cluster's kubeconfig is unusable. Check the Secret in spec.kubernetes.credentialsSecretRef";
        return blocked(ctx, run, &observed, None, why).await;
    };
    let (machine, cluster) = (&observed.machine, observed.cluster.as_ref());
    let node = match (&observed.snapshot.node, &observed.snapshot.target) {
        (NodeFact::Present { name, .. }, _) => Some(name.clone()),
        // No kubelet runs in maintenance mode.
        (_, TargetFact::Maintenance { .. }) => None,
        // The decision has verified that this name is the machine's.
        _ => node_name(machine, None),
    };
    let Some(node) = node else {
        return done(ctx, run, observed, None).await;
    };
    let mut step = Drain {
        client,
        node,
        operation_uid: &run.operation.uid,
        options: cluster
            .map(|c| c.drain_options(machine))
            .unwrap_or_default(),
        dead: observed.snapshot.dead,
        leaves_unready: observed.snapshot.dead,
        agent_namespace: own_namespace(ctx, cluster),
        previous: machine.status.as_ref().and_then(|s| s.drain.clone()),
        state: &mut run.state.drain,
    };
    match step.run(ctx, &run.lock, &mut observed).await? {
        Drained::Done(pass) => done(ctx, run, observed, Some(pass)).await,
        Drained::Unfinished(outcome) => Ok(outcome.into()),
        Drained::Blocked(pass, message) | Drained::AgentAlone(pass, message) => {
            if matches!(run.state.drain.fact, DrainFact::TimedOut { .. }) {
                let (machine, cluster) = (&observed.machine, observed.cluster.as_ref());
                run.state.drain_key = Some(drain_key(machine, cluster, &pass.status.pods));
            }
            blocked(ctx, run, &observed, Some(&pass), &message).await
        }
    }
}

fn progress(pass: &DrainPass) -> String {
    let counted = format!(
        "{} of {} evicted, {} remaining",
        pass.status.evicted,
        count(pass.status.total, "pod"),
        pass.status.remaining
    );
    pass.came_back
        .iter()
        .fold(counted, |all, more| format!("{all}. {more}"))
}

/// Records one Event per blocked period. It is named after the start, so a restart does not repeat it.
async fn announce(ctx: &Context, run: &mut Run<State>, machine: &TalosMachine, pass: &DrainPass) {
    let Some(since) = machine.condition(REMOVAL).map(|c| c.last_transition_time.0) else {
        return;
    };
    let episode = since.to_string();
    if run.state.announced.as_ref() == Some(&episode) {
        return;
    }
    let node = node_name(machine, None).unwrap_or_default();
    let note = drain::blocked_note(&node, &pass.status);
    let recorded = drain::announce_blocked(
        &ctx.client,
        machine,
        &episode,
        &note,
        &ctx.instance.pod_name,
        time::now(),
        &limits(ctx),
    )
    .boxed()
    .await;
    if let Err(error) = recorded {
        tracing::warn!(error = %error, "failed to record an Event");
    }
    run.state.announced = Some(episode);
}

/// Reports a blocked drain, which keeps the lock.
async fn blocked(
    ctx: &Context,
    run: &mut Run<State>,
    observed: &Observed,
    pass: Option<&DrainPass>,
    message: &str,
) -> Result<Pass<Observed>, PassError> {
    let generation = observed.machine.metadata.generation;
    let reason = BlockedReason::DrainFailed;
    let key = Key::of(&observed.machine);
    let current: Option<TalosMachine> = ctx.reader.get(&key.namespace, &key.name).await?;
    let written = write(&ctx.client, &current.ok_or(PassError::Gone)?, |status| {
        finish(status, RemovalStep::Check);
        begin(status, RemovalStep::Drain);
        if let Some(pass) = pass {
            status.drain = Some(pass.status.clone());
        }
        set_blocked(status, generation, reason, message);
        update_ready(status, generation, &observed.snapshot);
    })
    .await?;
    let is_retrying = matches!(run.state.drain.fact, DrainFact::Blocked { .. });
    if let Some(pass) = pass.filter(|_| is_retrying) {
        announce(ctx, run, &written, pass).await;
    }
    ctx.metrics.count_blocked(reason.as_str());
    if is_retrying && run.lock.holder().is_some() && observed.snapshot.urgent_waiter.is_some() {
        // The next pass yields.
        return Ok(Outcome::Again.into());
    }
    Ok(Outcome::After(pass.map_or(ctx.settings.drain_retry, |pass| pass.again)).into())
}

async fn done(
    ctx: &Context,
    run: &mut Run<State>,
    observed: Observed,
    pass: Option<DrainPass>,
) -> Result<Pass<Observed>, PassError> {
    let machine = &observed.machine;
    let generation = machine.metadata.generation;
    let next = if machine.is_control_plane() {
        RemovalStep::LeaveEtcd
    } else {
        RemovalStep::Reset
    };
    let written = write(&ctx.client, machine, |status| {
        finish(status, RemovalStep::Check);
        finish(status, RemovalStep::Drain);
        begin(status, next);
        if let Some(pass) = pass {
            status.drain = Some(pass.status);
        }
        set_progressing(status, generation, next, "the Node is drained");
    })
    .await?;
    run.state.drain.volumes_since = None;
    failpoint::hit("after-drain");
    let began = run.state.drain.started.unwrap_or_default();
    if ctx.clock.now().saturating_sub(began) > ctx.settings.retry {
        return Ok(Outcome::Again.into());
    }
    // After a short drain, the observation is recent enough to choose the next step.
    Ok(Pass::Continue(Box::new(observed.with_machine(written))))
}
