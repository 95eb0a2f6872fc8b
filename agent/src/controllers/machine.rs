//! The TalosMachine controller: adopts approved machines, reports their health, and starts their
//! join, configuration or removal.

mod api_server;
mod found;
mod health;
mod identity;
mod image;
mod look;
mod moved;
mod unanswered;

use std::time::Duration;

use ichor_api::conditions::{
    EXTENSIONS_LOST, JOINED, JOINING, MachineReadyReason, READY, REMOVAL, RemovalStep,
};
use ichor_api::{ConditionStatus, TalosMachine, names};
use tokio::sync::Mutex;

use self::found::{Found, apply};
use self::look::look;
use super::holders::Holders;
use super::pacing::Pacing;
use crate::engine::Outcome;
use crate::engine::state::MachineStates;
use crate::error::PassError;
use crate::join_config::rejoin;
use crate::migrate;
use crate::probe::owner;
use crate::procedures::{join, remove};
use crate::rollout;
use crate::runtime::context::Context;
use crate::runtime::failpoint;
use crate::runtime::key::Key;
use crate::runtime::table::Table;
use crate::status::removal::set_progressing;
use crate::status::{activity, events, finalizers, write};

/// How many probes of a worker pass between two scans of a machine's directories.
const PROBES_PER_SCAN: u32 = 5;

pub struct State {
    pub pacing: Pacing,
    /// When each machine's directories are due to be scanned.
    next_scans: Table<Mutex<Duration>>,
    holders: Holders,
    joins: MachineStates<join::State>,
    removals: MachineStates<remove::State>,
    configuration: rollout::configuration::State,
}

impl State {
    pub fn new(ctx: &Context, holders: Holders) -> Self {
        Self {
            pacing: Pacing::default(),
            next_scans: ctx.table(|_| Mutex::default()),
            joins: MachineStates {
                engine: holders.machines.clone(),
                procedure: ctx.table(|settings| join::State::new(settings).into()),
            },
            removals: MachineStates {
                engine: holders.machines.clone(),
                procedure: ctx.table(|settings| remove::State::new(settings).into()),
            },
            configuration: rollout::configuration::State::new(ctx, holders.machines.clone()),
            holders,
        }
    }
}

/// Reconciles a machine and returns the requeue delay.
pub async fn reconcile(
    ctx: &Context,
    state: &State,
    machine: &TalosMachine,
) -> Result<Option<Duration>, PassError> {
    let key = Key::of(machine);
    if let Some(delay) = migrate::delay(ctx, &key.namespace, &key.cluster).await? {
        return Ok(Some(delay));
    }
    if machine.is_being_deleted() {
        return remove(ctx, state, machine).await;
    }
    let Some(machine) = ctx
        .reader
        .get::<TalosMachine>(&key.namespace, &key.name)
        .await?
    else {
        return Ok(None);
    };
    if machine.is_being_deleted() {
        // Waiting for a stalled watch would interrupt the probes that declare a machine dead.
        return remove(ctx, state, &machine).await;
    }
    // An approved machine carries the finalizer from its first reconcile.
    let machine = if machine.spec.approved && !machine.has_finalizer() {
        let finalizer = names::MACHINE_FINALIZER;
        let Some(adopted) = finalizers::set(&ctx.client, &machine, finalizer, true).await? else {
            return Ok(None);
        };
        tracing::info!(machine = key.name, "adopted");
        failpoint::hit("after-finalizer");
        activity::wake_siblings(ctx, &adopted);
        adopted
    } else {
        machine
    };
    observe(ctx, state, &key, &machine).await
}

/// Reconciles a machine that is being deleted.
async fn remove(
    ctx: &Context,
    state: &State,
    machine: &TalosMachine,
) -> Result<Option<Duration>, PassError> {
    let key = Key::of(machine);
    if !machine.has_finalizer() {
        return Ok(None);
    }
    if let Some(wait) = join::abort(ctx, &state.joins, &key, machine).await? {
        identify(ctx, &key, machine).await?;
        return Ok(Some(wait));
    }
    let outcome = Box::pin(remove::run(ctx, &state.removals, &key)).await?;
    if outcome == Outcome::Done {
        ctx.forget(&key.uid);
        activity::wake_siblings(ctx, machine);
    }
    Ok(outcome.requeue())
}

/// Records the identity of a machine that was deleted just after receiving its first configuration.
async fn identify(ctx: &Context, key: &Key, machine: &TalosMachine) -> Result<(), PassError> {
    let found = look(ctx, key, machine, false).await?;
    let has_none =
        found.maintenance.is_some() || found.reason == MachineReadyReason::ClusterMissing;
    write(&ctx.client, machine, |status| {
        if found.identity.is_some() {
            status.identity = found.identity;
        }
        if has_none {
            status.conditions.retain(|c| c.type_ != JOINING);
        }
        let waits = "the machine has just received its first configuration; the removal starts when the machine has booted with it";
        set_progressing(status, machine.metadata.generation, RemovalStep::Lock, waits);
    })
    .await?;
    Ok(())
}

async fn observe(
    ctx: &Context,
    state: &State,
    key: &Key,
    machine: &TalosMachine,
) -> Result<Option<Duration>, PassError> {
    let (next_scan, now) = (state.next_scans.get(&key.uid), ctx.clock.now());
    let scans = machine.directories().is_none() || now >= *next_scan.lock().await;
    let found = look(ctx, key, machine, scans).await?;
    let has_scanned = found.directories.is_some();
    // A change to the object triggers a reconcile through the watch.
    let rejected = found.reason == MachineReadyReason::Rejected;
    let pending = found.reason == MachineReadyReason::NotApproved;
    let ready = found.ready;
    let was_ready = machine.condition(READY).map(|c| c.status);
    let was_joined = machine.condition(JOINED).map(|c| c.status);
    let news = was_ready != Some(ConditionStatus::from(ready))
        || found
            .joined
            .as_ref()
            .is_some_and(|j| was_joined != Some(j.0));
    let generation = machine.metadata.generation;
    let recorded = found.identity.as_ref().map(owner::marks);
    let forgotten = state.holders.forgotten_intent(ctx, key, machine).await?;
    let mut written = write(&ctx.client, machine, |status| {
        if forgotten {
            status.intent = None;
        }
        // No removal has started. Clear any steps so that they do not count as done later.
        status.removal = status.waiver();
        status.drain = None;
        status.conditions.retain(|c| c.type_ != REMOVAL);
        apply(status, generation, found);
        image::compare(machine, status);
    })
    .await?;
    if has_scanned {
        *next_scan.lock().await = now + ctx.settings.observe_worker * PROBES_PER_SCAN;
    }
    if let Some(lost) = written.condition(EXTENSIONS_LOST)
        && machine
            .condition(EXTENSIONS_LOST)
            .is_none_or(|old| old.message != lost.message)
    {
        events::machine_warning(ctx, &written, ("Observe", EXTENSIONS_LOST), &lost.message).await;
    }
    if let Some(seen) = recorded.filter(|seen| *seen != owner::marks(&machine.identity()))
        && let Some(other) = owner::read(ctx, &written, &seen).await?
    {
        // Both TalosMachines were probed before either identity was recorded.
        written = write(&ctx.client, &written, |status| {
            apply(status, generation, Found::duplicate(machine, other));
        })
        .await?;
    }
    if news {
        ctx.wake_cluster(&key.namespace, &key.cluster);
    }
    let written = Box::pin(rejoin::answer(ctx, key, written)).await?;
    if rejected {
        return Ok(None);
    }
    let written = Box::pin(rollout::recovery::follow(ctx, written)).await?;
    let often = !pending && (machine.is_control_plane() || !ready);
    let again = if often {
        ctx.settings.observe
    } else {
        ctx.settings.observe_worker
    };
    let joins = Box::pin(join::run(ctx, &state.joins, key, &written)).await?;
    let configured = if joins.is_none() {
        Box::pin(rollout::configuration::run(
            ctx,
            &state.configuration,
            key,
            &written,
            state.holders.lender(ctx, key, &written),
        ))
        .await?
    } else {
        None
    };
    let sooner = joins.into_iter().chain(configured).min();
    Ok(Some(sooner.map_or(again, |wait| wait.min(again))))
}
