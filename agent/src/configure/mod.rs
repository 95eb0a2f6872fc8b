//! TalosConfigPatches: one machine after the other is given the entries that they set, and is well
//! again before the next one.

mod gather;
mod next;
mod send;
mod trial;
mod turn;

use std::time::Duration;

use ichor_api::cluster::Reboots;
use ichor_api::common::{find_condition, set_condition};
use ichor_api::conditions::{
    BlockedReason, CONFIG_APPLIED, ConfigurationReason as Reason, JOINING,
};
use ichor_api::machine::{ConfigurationEntry, EntryState, TalosMachineStatus};
use ichor_api::operation::{OperationPhase, RebootOperation, TalosOperationSpec};
use ichor_api::target::MachineTarget;
use ichor_api::{ConditionStatus, TalosCluster, TalosMachine, TalosOperation, names};
use ichor_lock::{DisruptiveLock, LeaseKey, Operation};
use ichor_rules::configuration::{Effect, Said, Trial, changes, due, on_record, title};
use ichor_rules::unique::is_of_one_cluster;
use jiff::Timestamp;
use kube::api::{Api, PostParams};

use self::gather::Gathered;
use self::next::Step;
use self::send::Configure;
use self::turn::{ahead, told};
use crate::context::Context;
use crate::operation::engine::{self, Unsent};
use crate::operation::memory::Memory;
use crate::operation::{GatherError, Outcome, PassError, lock};
use crate::removal::Key;
use crate::status::write;
use crate::{events, failpoint};

/// What the intent of a configuration is called.
const STEP: &str = "Configure";

/// The intent of a call that reverts a failing trial.
const REVERT_STEP: &str = "RevertTrial";

fn operation(key: &Key) -> Operation {
    Operation {
        purpose: "configure".into(),
        ..key.operation()
    }
}

/// Whether there is anything to do, by what was last watched, or why it is another machine's turn.
fn is_due(ctx: &Context, machine: &TalosMachine) -> Option<Result<(), String>> {
    let patches = ctx.patches()?;
    let status = machine.status.clone().unwrap_or_default();
    let told = machine.condition(CONFIG_APPLIED);
    let is_open = is_in_progress(machine);
    if !is_managed(machine) {
        return None;
    }
    // A thousand that wait read nothing.
    let mut all = ctx.watched();
    all.retain(|other| is_of_one_cluster(other, machine));
    let others: Vec<&TalosMachine> = all.iter().map(AsRef::as_ref).collect();
    let changes = changes(&due(&patches, machine, &others), &status.configuration);
    if !is_open && !changes.is_empty() {
        let first = ahead(machine, &changes, &patches, &others);
        return Some(match (first, lock_of(machine)) {
            (Some(first), _) => Err(waits_for(first)),
            (None, lock) if ctx.locks.live(&lock).is_some() => Err(OTHERS_FIRST.to_owned()),
            _ => Ok(()),
        });
    }
    let is_due = is_open
        || told.is_some_and(|told| told.status != ConditionStatus::True)
        || (!status.configuration.is_empty() && is_its_turn(ctx, machine));
    is_due.then_some(Ok(()))
}

/// Whether a change has been sent to `machine`, which has not been confirmed healthy since.
fn is_in_progress(machine: &TalosMachine) -> bool {
    let intent = machine.status.as_ref().and_then(|s| s.intent.as_ref());
    on_record(machine).iter().any(ConfigurationEntry::is_open)
        || intent.is_some_and(|intent| intent.step == STEP)
}

/// Whether the lock must outlast a failed pass, because the control plane may be restarting.
async fn keeps_lock(ctx: &Context, key: &Key, machine: &TalosMachine) -> bool {
    if !machine.is_control_plane() {
        return false;
    }
    // The pass may have sent a change since `machine` was read.
    match ctx.reader.get(&key.namespace, &key.name).await {
        Ok(current) => current.as_ref().is_some_and(is_in_progress),
        Err(_) => true,
    }
}

fn lock_of(machine: &TalosMachine) -> LeaseKey {
    let namespace = machine.metadata.namespace.clone().unwrap_or_default();
    LeaseKey::new(namespace, names::lease_name(&machine.spec.cluster_ref.name))
}

/// Whether nothing that is known without a look keeps `machine` from being given what it lacks.
pub fn may_begin(ctx: &Context, machine: &TalosMachine) -> bool {
    is_due(ctx, machine) == Some(Ok(()))
}

/// Whether it is given configurations at all.
fn is_managed(machine: &TalosMachine) -> bool {
    let is_joined = machine.identity().node_id.is_some() && machine.condition(JOINING).is_none();
    machine.has_finalizer() && is_joined
}

/// Whether `patches` say something else of it than what it was given.
fn lacks(machine: &TalosMachine, patches: &[Said], others: &[&TalosMachine]) -> bool {
    let wanted = due(patches, machine, others);
    is_managed(machine) && !changes(&wanted, on_record(machine)).is_empty()
}

const OTHERS_FIRST: &str = "others come first, one after the other";

/// Only one that wants somebody is named: the others change every moment, and a thousand may wait.
fn waits_for(first: &TalosMachine) -> String {
    match (told(first), &first.metadata.name) {
        (Some(Reason::NotWell | Reason::Refused), Some(name)) => {
            format!("{name} comes first, and wants somebody: kubectl ichor status {name}")
        }
        _ => OTHERS_FIRST.to_owned(),
    }
}

/// Every tenth look at a machine also sees whether it still has what its patches say.
fn is_its_turn(ctx: &Context, machine: &TalosMachine) -> bool {
    use std::hash::{DefaultHasher, Hash, Hasher};
    let mut hasher = DefaultHasher::new();
    machine.metadata.uid.hash(&mut hasher);
    let every = if machine.is_control_plane() {
        ctx.settings.observe
    } else {
        ctx.settings.observe_worker
    };
    let looks = ctx.clock.now().as_millis() / every.as_millis().max(1);
    looks % 10 == u128::from(hasher.finish() % 10)
}

/// Runs passes until it has to wait; answers for how long, if there is anything to come.
pub async fn run(
    ctx: &Context,
    key: &Key,
    machine: &TalosMachine,
) -> Result<Option<Duration>, PassError> {
    let ended = match is_due(ctx, machine) {
        Some(Ok(())) => engine::run(ctx, &Configure(key)).await,
        Some(Err(why)) => {
            say(ctx, machine, Reason::Waiting, &why).await?;
            Ok(Outcome::Gone)
        }
        None => Ok(Outcome::Gone),
    };
    match ended {
        Ok(Outcome::Again) => Ok(Some(Duration::ZERO)),
        Ok(Outcome::After(wait)) => Ok(Some(wait)),
        Ok(Outcome::Gone) => {
            release_if_held(ctx, key).await;
            Ok(None)
        }
        // Their kind is gone, and the machines keep what they run.
        Err(PassError::Gather(GatherError::Read(error))) if error.is_undefined() => {
            release_if_held(ctx, key).await;
            Ok(Some(ctx.settings.return_wait))
        }
        Err(error) => {
            if !keeps_lock(ctx, key, machine).await {
                release_if_held(ctx, key).await;
            }
            Err(error)
        }
    }
}

/// Releases the lock if this process holds it to configure the machine.
async fn release_if_held(ctx: &Context, key: &Key) {
    if let Some(memory) = ctx.remembered(&key.uid).await {
        let mut memory = memory.lock().await;
        let is_ours = |lock: &DisruptiveLock| lock.operation().same(&operation(key));
        if memory.lock.as_ref().is_some_and(is_ours) {
            release(ctx, key, &mut memory).await;
        }
    }
}

async fn release(ctx: &Context, key: &Key, memory: &mut Memory) {
    // Where it fails the Lease expires.
    let _ = lock::release(ctx, &key.cluster, &operation(key), memory).await;
}

async fn perform(
    ctx: &Context,
    key: &Key,
    memory: &mut Memory,
    gathered: &Gathered,
    step: Step,
) -> Result<Outcome, PassError> {
    let machine = &gathered.machine;
    match step {
        Step::Done => {
            release(ctx, key, memory).await;
            memory.was_late = false;
            let (reason, mut message) = verdict(&gathered.snapshot.recorded, &key.name);
            if reason == Reason::Applied && gathered.is_kept_from_it {
                message += ", but for what failed on another machine";
            }
            say(ctx, machine, reason, &message).await?;
            ctx.wake_waiting(&key.namespace, &key.cluster);
            let waits = reason != Reason::Applied;
            Ok(if waits {
                Outcome::After(ctx.settings.observe)
            } else {
                Outcome::Gone
            })
        }
        Step::Record(entries) => {
            memory.was_late |= tries(gathered);
            let (reason, message) = verdict(&entries, &key.name);
            write(&ctx.client, machine, |status| {
                status.configuration = entries;
                set(status, machine.metadata.generation, reason, &message);
            })
            .await?;
            failpoint::hit("configure-after-record");
            Ok(Outcome::Again)
        }
        Step::AcquireLock => {
            memory.lock = None;
            match lock::acquire(ctx, &key.cluster, &operation(key), false).await {
                Ok(lock) => {
                    memory.lock = Some(lock);
                    memory.lease_is_ours = false;
                    ctx.metrics.locks_taken.inc();
                    Ok(Outcome::Again)
                }
                Err(refused) => {
                    say(ctx, machine, Reason::Waiting, &refused.message).await?;
                    // What it tries goes back unless it is kept in time.
                    Ok(Outcome::After(if tries(gathered) {
                        ctx.settings.wipe_poll
                    } else {
                        refused.again
                    }))
                }
            }
        }
        Step::Send => match engine::send(ctx, &Configure(key), memory, gathered, &()).await? {
            Ok((now, Some(overwritten))) => {
                memory.overwritten = overwritten;
                // At once: with what it tries the API server may be gone in a moment.
                write(&ctx.client, &now.machine, |status| status.intent = None).await?;
                memory.accepted = None;
                let plan = gathered.snapshot.plan.as_ref();
                let is_trial = plan.is_ok_and(|plan| plan.effect == Effect::Tried);
                if let (true, Err(cause)) = (gathered.reverts, &gathered.snapshot.well) {
                    events::trial_reverted(ctx, &now.machine, cause).await;
                }
                // It was well with it before, and could not keep it in time.
                memory.was_late &= is_trial;
                let is_done = memory.overwritten.is_none() && !memory.was_late;
                if !machine.is_control_plane() && is_done {
                    release(ctx, key, memory).await;
                }
                Ok(Outcome::Again)
            }
            Ok(_) | Err(Unsent::Changed(_)) => Ok(Outcome::Again),
            Err(Unsent::Refused(reason, why)) => {
                let plan = gathered.snapshot.plan.as_ref().ok();
                if let Some(text) = plan.and_then(|plan| plan.text.clone())
                    && matches!(reason, TALOS_REFUSED | BlockedReason::OutcomeUnknown)
                {
                    memory.refused = Some((text, ctx.clock.now(), why));
                    return Ok(Outcome::Again);
                }
                if !keeps_lock(ctx, key, machine).await {
                    release(ctx, key, memory).await;
                }
                tracing::warn!(machine = key.name, why, "its configuration was not sent");
                Ok(Outcome::After(ctx.settings.retry))
            }
        },
        Step::Settle => {
            let accepted = gathered.snapshot.intent.as_ref();
            let accepted = accepted.is_some_and(|(intent, _)| intent.accepted);
            let plan = gathered.snapshot.plan.as_ref();
            // Any other may have tried it and gone back.
            let untried = std::mem::take(&mut memory.untried) || memory.never_sent.is_some();
            let is_lost = !accepted && untried && !plan.is_ok_and(|plan| plan.arrived);
            write(&ctx.client, machine, |status| {
                let intent = status.intent.take();
                let is_lost = is_lost && intent.is_some_and(|intent| intent.step == STEP);
                for own in &mut status.configuration {
                    // It never got there, and is tried once more.
                    if is_lost && own.state == EntryState::Tried {
                        own.state = EntryState::Sending;
                    }
                }
            })
            .await?;
            memory.never_sent = None;
            memory.accepted = None;
            Ok(Outcome::Again)
        }
        Step::Wait(message) => {
            say(ctx, machine, Reason::Sending, &message).await?;
            if !(machine.is_control_plane() || (memory.was_late && tries(gathered))) {
                // Those that are to have the same wait for it in any case.
                release(ctx, key, memory).await;
            } else if !memory.holds_lock() {
                // Of the process before, which had it until the machine was well.
                let lock = lock::acquire(ctx, &key.cluster, &operation(key), false).await;
                memory.lock = lock.ok();
            }
            // Return to the controller, which keeps the machine's `Ready` condition current.
            Ok(Outcome::After(ctx.settings.wipe_poll))
        }
        Step::Stand(reason, message) => {
            say(ctx, machine, reason, &message).await?;
            release(ctx, key, memory).await;
            Ok(Outcome::After(
                gathered.settles_in.unwrap_or(ctx.settings.retry),
            ))
        }
    }
}

/// Whether the machine tries something at this moment.
fn tries(gathered: &Gathered) -> bool {
    let plan = gathered.snapshot.plan.as_ref();
    plan.is_ok_and(|plan| plan.trial == Trial::Runs)
}

/// How the engine names what Talos answered.
const TALOS_REFUSED: BlockedReason = BlockedReason::NodeUnreachable;

/// Where a machine stands that has been given all that it can have now.
fn verdict(entries: &[ConfigurationEntry], machine: &str) -> (Reason, String) {
    let of = |state| entries.iter().find(|entry| entry.state == state);
    if entries.iter().any(ConfigurationEntry::is_open) {
        let message = "it was given its configuration a moment ago".to_owned();
        return (Reason::Sending, message);
    }
    // What others wait for comes first.
    let waits = of(EntryState::Staged).or(of(EntryState::TakenBack));
    let refused = of(EntryState::Failed).or(of(EntryState::Conflict));
    if let Some(refused) = refused.and_then(|entry| refusal(entry, machine)) {
        refused
    } else if let Some(entry) = waits {
        let message = format!(
            "the change of {} takes effect with the next boot",
            title(&entry.map, &entry.key)
        );
        (Reason::RebootPending, message)
    } else {
        (
            Reason::Applied,
            "it runs with what its patches say".to_owned(),
        )
    }
}

/// Why a machine does not have an entry, where that needs somebody.
pub fn refusal(entry: &ConfigurationEntry, machine: &str) -> Option<(Reason, String)> {
    let title = title(&entry.map, &entry.key);
    match entry.state {
        EntryState::Failed => {
            let message = if entry.patch.is_empty() {
                format!(
                    "no patch names {title} any more, but the machine was not well without it and keeps it. Write a patch with it again, or take it out with talosctl edit machineconfig"
                )
            } else {
                format!(
                    "it has tried {title} and went back to what it had, because the machine did not stay healthy. No other machine is given that. Change patch {}{}. To try the same again, delete it, and apply it when this message is gone",
                    entry.patch,
                    if entry.is_document() {
                        ", or another that sets a part of it"
                    } else {
                        ""
                    }
                )
            };
            Some((Reason::Refused, message))
        }
        EntryState::Conflict => {
            let message = format!(
                "somebody else has changed {title} on the machine, and that stays. Drop it from patch {}, or have theirs overwritten: kubectl ichor config apply {machine}",
                entry.patch
            );
            Some((Reason::Conflict, message))
        }
        _ => None,
    }
}

async fn say(
    ctx: &Context,
    machine: &TalosMachine,
    reason: Reason,
    message: &str,
) -> Result<(), PassError> {
    let generation = machine.metadata.generation;
    write(&ctx.client, machine, |status| {
        set(status, generation, reason, message);
    })
    .await?;
    Ok(())
}

fn set(status: &mut TalosMachineStatus, generation: Option<i64>, reason: Reason, message: &str) {
    let so: ConditionStatus = (reason == Reason::Applied).into();
    // A person's yes to overwrite what somebody else has set names this time, and holds while it waits.
    let waits = reason != Reason::Sending
        && status
            .configuration
            .iter()
            .any(|own| own.state == EntryState::Conflict);
    let told = find_condition(&status.conditions, CONFIG_APPLIED);
    let told = told.filter(|told| waits && told.status == so);
    let since = told.map_or_else(Timestamp::now, |told| told.last_transition_time.0);
    let all = &mut status.conditions;
    set_condition(
        all,
        CONFIG_APPLIED,
        so,
        reason.as_str(),
        message,
        generation,
        since,
    );
}

/// What the reboots are called that the agent asks for by itself.
const REBOOTS: &str = "configuration-";

/// Where a cluster says `Automatic`, asks for a reboot of all machines that wait for one: once they all have
/// their configuration, and not again while one failed, which somebody is to look at.
pub async fn reboot_pending(
    ctx: &Context,
    cluster: &TalosCluster,
    machines: &[TalosMachine],
) -> Result<(), PassError> {
    let policy = cluster.spec.configuration.as_ref().map(|c| c.reboots);
    let patches = ctx.patches().unwrap_or_default();
    let all: Vec<&TalosMachine> = machines.iter().collect();
    let waits = machines
        .iter()
        .filter(|m| m.waits_for_boot() && !m.is_being_deleted())
        // It would wait for another boot in a moment, or whether it has booted is not on record yet.
        .filter(|m| !lacks(m, &patches, &all) && told(m) != Some(Reason::Sending));
    // Workers first, as with any other reboot of several.
    let mut waits: Vec<_> = waits
        .map(|m| (m.is_control_plane(), m.metadata.name.clone()))
        .collect();
    waits.sort();
    let waits = waits.into_iter().filter_map(|(_, name)| name);
    // More than an operation takes come with the next one.
    let waits: Vec<String> = waits.take(256).collect();
    if policy != Some(Reboots::Automatic) || waits.is_empty() {
        return Ok(());
    }
    let namespace = cluster.metadata.namespace.as_deref().unwrap_or_default();
    let name = cluster.metadata.name.as_deref().unwrap_or_default();
    let operations = ctx.reader.list::<TalosOperation>(namespace, None).await;
    let operations = operations.map_err(GatherError::from)?;
    let keeps = |o: &TalosOperation| {
        let ours = o.metadata.generate_name.as_deref() == Some(REBOOTS);
        let finished = o
            .status
            .as_ref()
            .and_then(|status| status.finished_at.as_ref());
        // That a machine has booted is seen with the next look at it.
        let is_new = finished.is_some_and(|at| {
            let since = Timestamp::now().duration_since(at.0).unsigned_abs();
            since < ctx.settings.observe_worker * 2
        });
        o.spec.cluster_ref.name == name
            && o.spec.reboot.is_some()
            && (!o.phase().is_over() || is_new || (ours && o.phase() == OperationPhase::Failed))
    };
    if operations.iter().any(keeps) {
        return Ok(());
    }
    let target = MachineTarget {
        machines: Some(waits),
        ..MachineTarget::default()
    };
    let mut spec = TalosOperationSpec {
        reboot: Some(RebootOperation { target }),
        ..TalosOperationSpec::default()
    };
    name.clone_into(&mut spec.cluster_ref.name);
    let mut operation = TalosOperation::new("", spec);
    operation.metadata.name = None;
    operation.metadata.generate_name = Some(REBOOTS.to_owned());
    let api: Api<TalosOperation> = Api::namespaced(ctx.client.clone(), namespace);
    api.create(&PostParams::default(), &operation).await?;
    Ok(())
}
