//! The drain step of a removal, including the wait for volumes to detach.

use std::time::Duration;

use futures::FutureExt as _;
use ichor_api::TalosCluster;
use ichor_api::conditions::{BlockedReason, REMOVAL, RemovalStep};
use jiff::Timestamp;

use super::execute::answering;
use super::facts::{DrainFact, NodeFact, TargetFact};
use super::observe::{Gathered, Key};
use super::waiting::drain_key;
use crate::cluster::drain::{self, DrainLimits, DrainOutcome, DrainPass, DrainRequest};
use crate::cluster::probe::node_name;
use crate::cluster::status::{begin, finish, moving, standing, write};
use crate::engine::memory::Memory;
use crate::engine::own_pods::{OwnPods, own_pods};
use crate::engine::send::Pass;
use crate::engine::{GatherError, Outcome, PassError};
use crate::runtime::context::Context;
use crate::runtime::failpoint;

/// Makes drain passes for as long as pods go, and records where the drain stands.
pub(super) async fn drain(
    ctx: &Context,
    key: &Key,
    memory: &mut Memory,
    gathered: Gathered,
) -> Result<Pass<Gathered>, PassError> {
    let Some(client) = gathered.kubernetes.clone() else {
        let why = "the Node cannot be drained because the cluster's kubeconfig is unusable. Check the Secret in spec.kubernetes.credentialsSecretRef";
        let outcome = blocked(ctx, memory, &gathered, None, why, Duration::ZERO).await?;
        return Ok(outcome.into());
    };
    let client = &client;
    let name = match &gathered.snapshot.node {
        NodeFact::Present { name, .. } => name.clone(),
        // The decision has settled whose name that is. No kubelet runs what is bound to it in
        // maintenance mode.
        _ => match node_name(&gathered.machine, None) {
            Some(name) if !matches!(gathered.snapshot.target, TargetFact::Maintenance { .. }) => {
                name
            }
            _ => {
                let machine = gathered.machine.clone();
                return done(ctx, memory, gathered, &machine, None).await;
            }
        },
    };
    let looked = ctx.clock.now();
    let began = *memory.drain_started.get_or_insert(looked);
    let options = gathered
        .cluster
        .as_ref()
        .map(|c| c.drain_options(&gathered.machine))
        .unwrap_or_default();
    let mut previous = gathered
        .machine
        .status
        .as_ref()
        .and_then(|s| s.drain.clone());
    let mut machine = gathered.machine.clone();
    // While pods go, pass follows pass without another look at everything else: the
    // checks are made again before the leave anyway.
    loop {
        let Some(lock) = &memory.lock else {
            return Ok(Outcome::Again.into());
        };
        let request = DrainRequest {
            node: &name,
            operation_uid: &key.uid,
            options: &options,
            dead: gathered.snapshot.dead,
            agent_namespace: own_namespace(ctx, gathered.cluster.as_ref()),
            previous: previous.as_ref(),
            elapsed: ctx.clock.now().saturating_sub(began),
            now: Timestamp::now(),
            limits: limits(ctx),
        };
        let pass = drain::pass(lock, client, request).boxed().await?;
        failpoint::hit("after-cordon");
        match &pass.outcome {
            DrainOutcome::Drained | DrainOutcome::NodeMissing => {
                memory.drain = DrainFact::Open;
                return volumes(ctx, memory, gathered, &machine, &name, client, Some(pass)).await;
            }
            DrainOutcome::Progressing => {
                memory.drain = DrainFact::Open;
                let generation = machine.metadata.generation;
                machine = write(&ctx.client, &machine, |status| {
                    finish(status, RemovalStep::Check);
                    begin(status, RemovalStep::Drain);
                    status.drain = Some(pass.status.clone());
                    moving(status, generation, RemovalStep::Drain, &progress(&pass));
                    answering(status, generation, &gathered.snapshot);
                })
                .await?;
                previous = Some(pass.status.clone());
                if ctx.stopping.is_cancelled()
                    || memory
                        .lock
                        .as_ref()
                        .is_some_and(ichor_lock::DisruptiveLock::is_lost)
                {
                    return Ok(Outcome::Again.into());
                }
                drain::settle(client, &name, &pass, &limits(ctx))
                    .boxed()
                    .await;
                // Long drains look at everything again now and then: a person may have taken
                // the removal back, or the node may have died.
                if ctx.clock.now().saturating_sub(looked) > ctx.settings.retry {
                    return Ok(Outcome::Again.into());
                }
            }
            DrainOutcome::Blocked { message } | DrainOutcome::Refused { message } => {
                let message = message.clone();
                memory.drain = DrainFact::Blocked {
                    message: message.clone(),
                };
                return blocked(ctx, memory, &gathered, Some(&pass), &message, pass.again)
                    .await
                    .map(Into::into);
            }
            DrainOutcome::TimedOut { message } => {
                memory.drain = DrainFact::TimedOut {
                    message: message.clone(),
                };
                memory.drain_key = Some(drain_key(
                    &machine,
                    gathered.cluster.as_ref(),
                    &pass.status.pods,
                ));
                return blocked(ctx, memory, &gathered, Some(&pass), message, pass.again)
                    .await
                    .map(Into::into);
            }
            DrainOutcome::OnlyAgentPods { pods } => {
                let message = match own_pods(ctx, client, memory, &name, pods).await? {
                    OwnPods::Leaving => return Ok(Outcome::Again.into()),
                    OwnPods::HandingOver => {
                        memory.drain = DrainFact::Open;
                        return Ok(Outcome::After(ctx.settings.retry).into());
                    }
                    OwnPods::Alone(message) => message,
                };
                memory.drain = DrainFact::Blocked {
                    message: message.clone(),
                };
                let again = ctx.settings.drain_retry;
                return blocked(ctx, memory, &gathered, Some(&pass), &message, again)
                    .await
                    .map(Into::into);
            }
        }
    }
}

/// Where the agent's own pods are, on this Node's cluster: nowhere on another one.
pub(crate) fn own_namespace<'c>(ctx: &'c Context, cluster: Option<&TalosCluster>) -> &'c str {
    let elsewhere = cluster.is_some_and(|c| {
        c.spec
            .kubernetes
            .as_ref()
            .is_some_and(|k| k.credentials_secret_ref.is_some())
    });
    if elsewhere {
        ""
    } else {
        &ctx.instance.pod_namespace
    }
}

pub(crate) fn limits(ctx: &Context) -> DrainLimits {
    DrainLimits {
        retry: ctx.settings.drain_retry,
        ..DrainLimits::default()
    }
}

fn progress(pass: &DrainPass) -> String {
    let counted = format!(
        "{} of {} evicted, {} remaining",
        pass.status.evicted,
        ichor_rules::text::count(pass.status.total, "pod"),
        pass.status.remaining
    );
    pass.came_back
        .iter()
        .fold(counted, |all, more| format!("{all}. {more}"))
}

/// One Event for an episode of blocking: it is named after the moment the removal came to
/// stand, so that neither the next pass nor a restarted agent tells it again.
async fn announce(
    ctx: &Context,
    memory: &mut Memory,
    machine: &ichor_api::TalosMachine,
    pass: &DrainPass,
) {
    let Some(since) = machine.condition(REMOVAL).map(|c| c.last_transition_time.0) else {
        return;
    };
    let episode = since.to_string();
    if memory.announced.as_ref() == Some(&episode) {
        return;
    }
    let node = node_name(machine, None).unwrap_or_default();
    let note = drain::blocked_note(&node, &pass.status);
    let told = drain::announce_blocked(
        &ctx.client,
        machine,
        &episode,
        &note,
        &ctx.instance.pod_name,
        Timestamp::now(),
        &limits(ctx),
    )
    .boxed()
    .await;
    if let Err(error) = told {
        tracing::warn!(error = %error, "failed to record an Event");
    }
    memory.announced = Some(episode);
}

async fn blocked(
    ctx: &Context,
    memory: &mut Memory,
    gathered: &Gathered,
    pass: Option<&DrainPass>,
    message: &str,
    again: Duration,
) -> Result<Outcome, PassError> {
    let generation = gathered.machine.metadata.generation;
    let drain = pass.map(|p| p.status.clone());
    // On what stands there now: an earlier pass of this call may have written.
    let current = ctx
        .reader
        .get::<ichor_api::TalosMachine>(
            gathered
                .machine
                .metadata
                .namespace
                .as_deref()
                .unwrap_or_default(),
            gathered
                .machine
                .metadata
                .name
                .as_deref()
                .unwrap_or_default(),
        )
        .await
        .map_err(GatherError::from)?
        .ok_or(GatherError::Gone)?;
    let written = write(&ctx.client, &current, |status| {
        finish(status, RemovalStep::Check);
        begin(status, RemovalStep::Drain);
        if drain.is_some() {
            status.drain = drain;
        }
        standing(
            status,
            generation,
            BlockedReason::DrainFailed.as_str(),
            message,
        );
        answering(status, generation, &gathered.snapshot);
    })
    .await?;
    if let Some(pass) = pass
        && matches!(memory.drain, DrainFact::Blocked { .. })
    {
        announce(ctx, memory, &written, pass).await;
    }
    ctx.metrics.standing(BlockedReason::DrainFailed.as_str());
    if memory.lock.is_some()
        && gathered.snapshot.urgent_waiter.is_some()
        && matches!(memory.drain, DrainFact::Blocked { .. })
    {
        // The next pass yields.
        return Ok(Outcome::Again);
    }
    Ok(Outcome::After(if again.is_zero() {
        ctx.settings.drain_retry
    } else {
        again
    }))
}

async fn volumes(
    ctx: &Context,
    memory: &mut Memory,
    gathered: Gathered,
    machine: &ichor_api::TalosMachine,
    name: &str,
    client: &kube::Client,
    pass: Option<DrainPass>,
) -> Result<Pass<Gathered>, PassError> {
    let since = *memory.volumes_since.get_or_insert_with(|| ctx.clock.now());
    let attached = if gathered.snapshot.dead {
        Vec::new()
    } else {
        let options = gathered
            .cluster
            .as_ref()
            .map(|c| c.drain_options(machine))
            .unwrap_or_default();
        drain::volume_attachments(client, name, &options, &limits(ctx)).await?
    };
    let waited = ctx.clock.now().saturating_sub(since);
    if !attached.is_empty() && waited < ctx.settings.volume_wait {
        let generation = machine.metadata.generation;
        write(&ctx.client, machine, |status| {
            begin(status, RemovalStep::Drain);
            if let Some(pass) = &pass {
                status.drain = Some(pass.status.clone());
            }
            moving(
                status,
                generation,
                RemovalStep::Drain,
                &format!(
                    "all pods are evicted; waiting for these volumes to detach: {}",
                    attached.join(", ")
                ),
            );
            answering(status, generation, &gathered.snapshot);
        })
        .await?;
        // Ever more rarely: each look is two reads, and detaching takes its time.
        let pause = (waited / 2).clamp(Duration::from_secs(1), Duration::from_secs(10));
        tokio::time::sleep(pause.min(ctx.settings.volume_wait)).await;
        return Ok(Outcome::Again.into());
    }
    if !attached.is_empty() {
        tracing::warn!(
            node = name,
            volumes = attached.join(", "),
            "timed out waiting for volumes to detach; continuing the removal"
        );
    }
    done(ctx, memory, gathered, machine, pass).await
}

async fn done(
    ctx: &Context,
    memory: &mut Memory,
    gathered: Gathered,
    machine: &ichor_api::TalosMachine,
    pass: Option<DrainPass>,
) -> Result<Pass<Gathered>, PassError> {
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
        moving(status, generation, next, "the Node is drained");
    })
    .await?;
    memory.volumes_since = None;
    failpoint::hit("after-drain");
    let began = memory.drain_started.unwrap_or_default();
    if ctx.clock.now().saturating_sub(began) > ctx.settings.retry {
        return Ok(Outcome::Again.into());
    }
    // What was read before so short a drain still tells what comes next, and that looks again.
    Ok(Pass::Continue(Box::new(gathered.with_machine(written))))
}
