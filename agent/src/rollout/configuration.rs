//! Queues machines for configuration. The queue reads only caches, so waiting machines cost no reads.

use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use ichor_api::conditions::{CONFIG_APPLIED, CONFIG_BLOCKED, ConfigurationReason, READY};
use ichor_api::machine::ConfigurationEntry;
use ichor_api::{ConditionStatus, TalosMachine};
use ichor_fleet::patch::{is_managed, outstanding};
use ichor_fleet::queue::{ahead, behind, reported_reason};
use ichor_machine_config::boot::{self, Reboots};
use ichor_machine_config::repair::only_fixes;
use ichor_machine_config::{
    Change, ParsedPatch, PlanError, changes, due, is_newer, on_record, wanted,
};
use ichor_rules::mode::unknown_effect;
use ichor_rules::unique::is_of_one_cluster;
use tokio::sync::Semaphore;

use super::restarts::CanaryFirst;
use crate::engine::state::{EngineState, MachineStates};
use crate::error::PassError;
use crate::procedures::configure::{self, Lender, is_in_progress, is_resumed, lacks, report};
use crate::runtime::context::Context;
use crate::runtime::key::{Key, lock_of};
use crate::runtime::table::{Table, locked};
use crate::runtime::waiters::{Priority, Ticket};
use crate::safeguards::mode;
use crate::status::overwrite::overwritten;
use crate::status::write;

/// Whether the configuration procedure runs for a machine.
#[derive(Debug, PartialEq, Eq)]
enum Due {
    No,
    Now,
    /// The machine is queued, refused or unreadable, and only reports that.
    Report(ConfigurationReason, String),
    /// The machine is next, and the message names the holder of the cluster lock.
    Locked(String),
    /// In `Observe` mode, the agent cannot read the configuration, but no patch concerns the machine.
    Unpatched,
}

/// The patches, and the version of a machine, with which its record last matched its patches.
#[derive(Default)]
struct LastMatch {
    inputs: Mutex<(Weak<Vec<ParsedPatch>>, Option<String>)>,
    /// The [`drift_period`] in which the procedure last ran for the machine.
    period: Mutex<Option<u128>>,
}

/// The in-memory state of all machines' configuration.
pub struct State {
    machines: MachineStates<configure::State>,
    matches: Table<LastMatch>,
    /// Limits how many passes read their inputs at the same time.
    readers: Semaphore,
}

impl State {
    /// Also lets `ctx` wake the queue.
    pub fn new(ctx: &Context, engine: Table<EngineState>) -> Self {
        let matches = ctx.table(|_| LastMatch::default());
        let shared = matches.clone();
        let _ = ctx
            .wakers
            .queue
            .set(Box::new(move |ctx, namespace, cluster| {
                wake_queue(ctx, &shared, namespace, cluster);
            }));
        let procedure = ctx.table(|settings| configure::State::new(settings).into());
        Self {
            machines: MachineStates { engine, procedure },
            matches,
            readers: Semaphore::new(16),
        }
    }
}

/// Configures the machine if its turn has come. Returns when to continue, if at all. `lender` is
/// the lock of an operation that waits for the machine to boot.
pub async fn run(
    ctx: &Context,
    state: &State,
    key: &Key,
    machine: &TalosMachine,
    lender: Option<Lender>,
) -> Result<Option<Duration>, PassError> {
    let operation = key.operation(Key::CONFIGURE);
    let due = match is_due(ctx, &state.matches, machine) {
        Due::Locked(_) if lender.is_some() => Due::Now,
        due => due,
    };
    if matches!(due, Due::Locked(_)) {
        let ticket = Ticket {
            operation: &operation,
            cluster: &key.cluster,
            priority: Priority::Configuration,
            now: ctx.clock.now(),
        };
        ctx.waiters().join(ticket, &key.uid);
    } else if due != Due::Now {
        ctx.waiters().leave(&operation, &key.uid);
    }
    match due {
        Due::Now => {
            *locked(&state.matches.get(&key.uid).period) = Some(drift_period(ctx, machine));
            return configure::run(
                ctx,
                &state.machines,
                key,
                machine,
                &CanaryFirst,
                &state.readers,
                lender.as_ref(),
            )
            .await;
        }
        Due::Locked(why) => report(ctx, machine, ConfigurationReason::Waiting, &why).await?,
        Due::Report(reason, why) => report(ctx, machine, reason, &why).await?,
        Due::Unpatched => {
            write(&ctx.client, machine, |status| {
                status
                    .conditions
                    .retain(|c| c.type_ != CONFIG_APPLIED && c.type_ != CONFIG_BLOCKED);
                status.configuration_obstacle = None;
            })
            .await?;
        }
        Due::No => {}
    }
    configure::release_if_held(ctx, &state.machines, key).await;
    Ok(None)
}

fn is_due(ctx: &Context, matches: &Table<LastMatch>, machine: &TalosMachine) -> Due {
    let Some(patches) = ctx.patches().filter(|_| is_managed(machine)) else {
        return Due::No;
    };
    let recorded = on_record(machine);
    // An open request is still settled, so that the lock can be released.
    if is_newer(recorded) && machine.intent().is_none() {
        let message = PlanError::NewerRecord.to_string();
        return Due::Report(ConfigurationReason::Refused, message);
    }
    let namespace = machine.metadata.namespace.as_deref().unwrap_or_default();
    let observed = ctx
        .observed_cluster(namespace, &machine.spec.cluster_ref.name)
        .filter(|_| mode::unfinished(machine).is_none());
    if let Some(cause) = observed.as_deref().and_then(unknown_effect) {
        return if reported_reason(machine) == Some(ConfigurationReason::NotWell) {
            Due::No
        } else if recorded.is_empty() && wanted(&patches, machine).is_empty() {
            Due::Unpatched
        } else {
            let message =
                format!("whether the machine has its patches is unknown, because {cause}");
            Due::Report(ConfigurationReason::ObserveMode, message)
        };
    }
    // A boot has to be noticed even while its reboot holds the lock.
    if is_in_progress(machine)
        || recorded.iter().any(|own| own.boot_id.is_some())
        || boot::is_reverting(machine)
        || super::boot_changes::awaits_staging(ctx, machine)
        || is_resumed(machine)
        || configure::is_trial_resumed(machine)
        || overwritten(machine).is_some()
    {
        return Due::Now;
    }
    let mut all = ctx.watched();
    all.retain(|other| is_of_one_cluster(other, machine));
    let others: Vec<&TalosMachine> = all.iter().map(AsRef::as_ref).collect();
    let changes = pending_changes(matches, &patches, machine, &others);
    if !changes.is_empty() && observed.is_some() {
        // Nothing queues. Each machine compares itself with its patches, which may go on for months.
        let is_reported = reported_reason(machine) == Some(ConfigurationReason::ObserveMode);
        return if is_reported && !is_its_turn(ctx, matches, machine) {
            Due::No
        } else {
            Due::Now
        };
    }
    if !changes.is_empty() {
        let first = ahead(machine, &changes, &patches, &others);
        return match (first, ctx.locks.live(&lock_of(machine))) {
            (Some(first), _) => {
                Due::Report(ConfigurationReason::Waiting, behind(first).to_string())
            }
            (None, Some(holder)) => Due::Locked(format!(
                "waiting for the cluster lock, which {} {} holds ({})",
                holder.kind, holder.name, holder.purpose
            )),
            (None, None) => Due::Now,
        };
    }
    let is_due = machine
        .condition(CONFIG_APPLIED)
        .is_some_and(|c| c.status != ConditionStatus::True)
        || machine.waits_for_boot()
        || boot::rejected_by(&patches, machine, &others).is_some()
        || (!(recorded.is_empty() && ichor_machine_config::remembered(machine).is_empty())
            && is_its_turn(ctx, matches, machine));
    if is_due { Due::Now } else { Due::No }
}

/// The outstanding changes of `machine`. An idle machine's patches are merged only after they or the
/// machine have changed.
fn pending_changes(
    matches: &Table<LastMatch>,
    patches: &Arc<Vec<ParsedPatch>>,
    machine: &TalosMachine,
    all: &[&TalosMachine],
) -> Vec<Change> {
    let recorded = on_record(machine);
    // Of the other machines' states, only a failed boot can change a record that matches.
    if !recorded.is_empty()
        && reported_reason(machine) == Some(ConfigurationReason::Applied)
        && all.iter().all(|other| other.boot_failure().is_none())
    {
        let state = matches.get(machine.metadata.uid.as_deref().unwrap_or_default());
        let mut last = locked(&state.inputs);
        let now = (
            Arc::downgrade(patches),
            machine.metadata.resource_version.clone(),
        );
        if (last.0.ptr_eq(&now.0) && last.1 == now.1)
            || changes(&wanted(patches, machine), recorded).is_empty()
        {
            *last = now;
            return Vec::new();
        }
    }
    let due = due(patches, machine, all);
    outstanding(&only_fixes(&due, machine).unwrap_or(due), recorded, machine)
}

/// Wakes the machines of `cluster` that have waited longest and may start now.
fn wake_queue(ctx: &Context, matches: &Table<LastMatch>, namespace: &str, cluster: &str) {
    let mut queue = Vec::new();
    for machine in ctx.watched_of(namespace, cluster) {
        if machine.is(READY)
            && let Some(applied) = machine.condition(CONFIG_APPLIED)
            && applied.reason == ConfigurationReason::Waiting
        {
            let is_idle = !on_record(&machine).iter().any(ConfigurationEntry::is_open);
            // New changes need the lock, and its release wakes the queue again.
            if !is_idle || ctx.locks.live(&lock_of(&machine)).is_none() {
                queue.push(((is_idle, applied.last_transition_time.0), machine));
            }
        }
    }
    // Running trials come first, because they must be confirmed before they time out.
    queue.sort_by_key(|(priority, _)| *priority);
    // Most machines wait for the same thing. The rest start with their next reconcile.
    let first = queue.iter().take(50).map(|(_, machine)| machine);
    for machine in first
        .filter(|m| is_due(ctx, matches, m) == Due::Now)
        .take(2)
    {
        ctx.wake(machine);
    }
}

/// Whether the agent would send something to `machine` without a further request. `all` are the
/// machines of its cluster.
pub(crate) fn has_pending_work(
    machine: &TalosMachine,
    patches: &[ParsedPatch],
    all: &[&TalosMachine],
) -> bool {
    let mut pending = machine
        .pending_boot_changes()
        .chunk_by(|a, b| a.map == b.map);
    is_managed(machine)
        && (lacks(machine, patches, all)
            || on_record(machine)
                .iter()
                .any(|own| own.is_open() && !boot::is_verifying(own))
            || pending.any(|group| boot::hold(group, machine, all, &Reboots::default()).is_none())
            || boot::is_reverting(machine)
            || overwritten(machine).is_some())
}

/// Whether the machine's check for drift is due. A late reconcile makes up for a missed check.
fn is_its_turn(ctx: &Context, matches: &Table<LastMatch>, machine: &TalosMachine) -> bool {
    let state = matches.get(machine.metadata.uid.as_deref().unwrap_or_default());
    let period = drift_period(ctx, machine);
    *locked(&state.period).get_or_insert(period) != period
}

/// Counts periods of ten reconciles. The periods of different machines begin at different times.
fn drift_period(ctx: &Context, machine: &TalosMachine) -> u128 {
    use std::hash::{DefaultHasher, Hash, Hasher};
    let mut hasher = DefaultHasher::new();
    machine.metadata.uid.hash(&mut hasher);
    let every = if machine.is_control_plane() {
        ctx.settings.observe
    } else {
        ctx.settings.observe_worker
    };
    let looks = ctx.clock.now().as_millis() / every.as_millis().max(1);
    (looks + 10 - u128::from(hasher.finish() % 10)) / 10
}

#[cfg(test)]
mod tests;
