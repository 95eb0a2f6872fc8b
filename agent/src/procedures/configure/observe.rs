//! Reads the state of one machine, its cluster and its patches for one configuration step.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::Duration;

use ichor_api::conditions::ConfigurationReason;
use ichor_api::machine::{ConfigurationEntry, EntryState};
use ichor_api::{TalosCluster, TalosConfigPatch, TalosMachine};
use ichor_machine_config::boot::{self, Reboots};
use ichor_machine_config::{Effect, Plan, Said, Trial, Wanted, is_sealed, is_secret, on_record};
use ichor_rules::reader::ReadError;
use ichor_rules::taken_back::with_taken_back;
use ichor_talos::TalosClient;
use jiff::Timestamp;
use kube::core::PartialObjectMeta;

use super::decide::Snapshot;
use super::health::{Unhealthy, check_entries, check_machine, restarts_one};
use super::planning::{Planner, without_waived_conflicts};
use super::record::{Record, Warning};
use super::report::{Withheld, reverted, waits_for};
use super::state::{State, Timer};
use super::trial::{Verdict, assess};
use super::{REVERT_STEP, operation, overwrite};
use crate::cluster::etcd;
use crate::cluster::facts::{NodeFact, TargetFact};
use crate::cluster::probe::{look, node_fact};
use crate::engine::GatherError;
use crate::engine::intent::intent_facts;
use crate::engine::memory::Memory;
use crate::procedures::remove::Key;
use crate::procedures::remove::observe::ever_listed;
use crate::rollout::boot_changes;
use crate::rollout::configuration::outstanding;
use crate::rollout::order::{ahead, runs_elsewhere, told};
use crate::runtime::context::Context;
use crate::runtime::seal;

const CONTENDED: &str = "waiting for a trial or staged change that was made outside Ichor. Patches are applied when that trial ends or the machine reboots";
const STALE_PATCHES: &str = "waiting for the agent to load the latest patches. If this persists, check the agent's log for a TalosConfigPatch that it cannot read";

/// One pass' facts, and what the performer needs to act on them.
pub(super) struct Gathered {
    pub snapshot: Snapshot,
    pub machine: TalosMachine,
    /// The connection over which the machine was looked at, and the configuration that it boots with.
    pub talos: Option<(TalosClient, String)>,
    /// Whether the plan reverts a failing trial.
    pub reverts: bool,
    /// Whether the plan has the machine's secrets sealed.
    pub is_sealed: bool,
    /// Why the machine does not receive some of its patches' values.
    pub withheld: Withheld,
    /// The record as it should be stored, and the Event that announces it.
    pub record: Record,
    pub warning: Option<Warning>,
    /// Whether the cluster's work is held after an etcd restore.
    pub is_restored: bool,
    /// In how long the patches count as settled.
    pub settles_in: Option<Duration>,
}

/// Reads everything for one pass.
pub(super) async fn gather(
    ctx: &Context,
    key: &Key,
    memory: &mut Memory,
) -> Result<Gathered, GatherError> {
    let machines = ctx.reader.machines_of(&key.namespace, &key.cluster).await?;
    let cluster = ctx
        .reader
        .get::<TalosCluster>(&key.namespace, &key.cluster)
        .await?;
    let is_it = |m: &&TalosMachine| m.metadata.uid.as_ref() == Some(&key.uid);
    let machine = machines.iter().find(is_it).cloned();
    let machine = machine.filter(|machine| !machine.is_being_deleted());
    let machine = machine.ok_or(GatherError::Gone)?;
    let cluster = cluster.filter(|cluster| !cluster.is_being_deleted());
    let cluster = cluster.ok_or(GatherError::Gone)?;
    // Where their kind is gone this fails, and the machines keep what they run.
    let none = Some("metadata.name=none");
    let kind: Result<Vec<TalosConfigPatch>, ReadError> =
        ctx.reader.list(&key.namespace, none).await;
    if kind.as_ref().is_err_and(ReadError::is_undefined) {
        // What was so before counts for nothing when it comes back.
        memory.configure.settled = None;
    }
    kind?;
    let patches = ctx.patches().ok_or(GatherError::Gone)?;
    let others: Vec<&TalosMachine> = machines.iter().collect();
    let wanted = ichor_machine_config::due(&patches, &machine, &others);

    let recorded = without_waived_conflicts(&machine, &wanted);
    let changes = outstanding(&wanted, &recorded, &machine);
    let is_reverting = boot::is_reverting(&machine);
    let is_verifying = recorded.iter().any(boot::is_verifying);

    let state = &mut memory.configure;
    let settle = settle_time(ctx, key, &cluster, &patches);
    let settles_in = settle.saturating_sub(unchanged_for(state, &wanted, ctx.clock.now()));
    // Pending and staged changes had settled when they were recorded.
    let settled =
        settles_in.is_zero() || is_reverting || (changes.is_empty() && machine.waits_for_boot());
    // A change is recorded as pending before it is staged, so no other machine needs this list.
    let reboots = if machine.waits_for_boot() {
        Reboots::of(&boot_changes::operations(ctx, &key.namespace, &key.cluster).await?)
    } else {
        Reboots::default()
    };

    let credentials = ctx.credentials.talos(&cluster).await;
    let (config, refused) = match credentials {
        Ok(config) => (Some(config), None),
        Err(error) => (None, Some(error)),
    };
    let deadline = ctx.settings.etcd_deadline;
    let ((target, talos), observation) = tokio::join!(
        look(ctx, &machine, config.as_deref(), refused.as_ref(), false),
        async {
            let config = config.as_ref().filter(|_| machine.is_control_plane())?;
            let known = with_taken_back(&cluster, &machines);
            Some(etcd::observe(config, &known, ever_listed(Some(&cluster)), None, deadline).await)
        }
    );
    let node = match ctx.credentials.kubernetes(&cluster).await {
        Ok(client) => node_fact(&client, &machine, &target).await,
        Err(error) => NodeFact::Unknown {
            why: error.to_string(),
        },
    };
    let planner = Planner {
        machine: &machine,
        all: &others,
        recorded: &recorded,
        wanted: &wanted,
        reboots: &reboots,
        key: encryption_key(ctx, &machine, &wanted).await,
        settled,
    };
    let is_sealed = planner.key.is_some();
    let mut record = Record::of(&machine);
    let (planned, health, boot_id) = match (&target, &talos) {
        (TargetFact::Answers(answer), Some(talos))
            if machine.identity().node_id.as_ref() == Some(&answer.node_id) =>
        {
            let planned = Box::pin(planner.run(talos, &answer.boot_id, state, &mut record)).await;
            let plan = planned.as_ref().ok().map(|planned| &planned.plan);
            let health = match (
                check_machine(&machine, answer, &node, observation.as_ref(), plan),
                plan,
            ) {
                (Ok(()), Some(plan)) => check_entries(talos, plan, &recorded, state).await,
                (health, _) => health,
            };
            (
                planned.map_err(|error| error.to_string()),
                health,
                Some(answer.boot_id.as_str()),
            )
        }
        (target, _) => {
            let why = match target {
                TargetFact::Answers(_) => "a different machine responds at spec.address",
                TargetFact::Maintenance { .. } => "the machine is in maintenance mode",
                TargetFact::Credentials { why } => why,
                TargetFact::Silent { .. } => "the machine's Talos API is unreachable",
            };
            (
                Err(why.to_owned()),
                Err(Unhealthy::Unknown(why.to_owned())),
                None,
            )
        }
    };
    let is_contended = planned.as_ref().is_ok_and(|planned| planned.is_contended);
    let (mut plan, persistent, base, hold, mut warning) = match planned {
        Ok(p) => (
            Ok(p.plan),
            Some(p.persistent),
            Some(p.base),
            p.hold,
            p.warning,
        ),
        Err(why) => (Err(why), None, None, None, None),
    };

    let now = ctx.clock.now();
    let is_observable = matches!(health, Ok(()) | Err(Unhealthy::Machine(_)));
    let booted_for = state.timers.note(
        &Timer::Booted,
        is_verifying && is_observable && !is_reverting,
        now,
    );
    record.advance_failure(&machine, boot_id);
    if let (Err(Unhealthy::Machine(cause)), Some(boot_id)) = (&health, boot_id)
        && booted_for >= Some(ctx.settings.configuration_boot)
    {
        warning = Some(record.fail_boot(boot_id, cause));
    }

    let tries = plan.as_ref().is_ok_and(|plan| plan.trial == Trial::Runs);
    let verdict = assess(
        &mut state.timers,
        &ctx.settings,
        tries.then_some(health.is_ok()),
        now,
    );
    // A revert applies the boot configuration, which would activate somebody else's staged change.
    let reverts = verdict == Some(Verdict::Revert) && !is_contended;
    let intent = machine.status.as_ref().and_then(|s| s.intent.as_ref());
    let (mut repairs, mut replaces_unverified) = (true, false);
    if let Ok(plan) = &mut plan {
        if reverts {
            // The entries stay `Tried` until the machine is healthy again, as when Talos reverts them.
            plan.entries.clone_from(&recorded);
            (plan.trial, plan.text) = (Trial::Over, base);
        }
        match intent {
            Some(sent) if sent.step == REVERT_STEP => plan.arrived = plan.trial == Trial::None,
            Some(sent) => {
                let trial = ctx.settings.configuration_trial;
                let ends = sent.deadline.0 + trial.saturating_sub(ctx.settings.reset_deadline);
                state.untried |= Timestamp::now() < ends && !plan.arrived;
            }
            None => {}
        }
        repairs = may_repair(plan, &recorded, &health);
        let is_replaced = |own: &ConfigurationEntry| {
            plan.entries
                .iter()
                .any(|new| new.is_open() && new.is_of(own))
        };
        replaces_unverified = recorded.iter().any(|own| own.is_open() && is_replaced(own));
        // These plans are carried out without a health check, because they may be the repair.
        if is_reverting || (plan.text.is_some() && plan.effect == Effect::Live) {
            plan.keep_unverified(&recorded);
        }
    }
    let given = on_record(&machine).iter().any(ConfigurationEntry::is_open);
    let well = health.map_err(|unhealthy| unhealthy.to_string());
    let settled = settled || (well.is_err() && replaces_unverified);
    let sent = plan.as_ref().ok().and_then(|plan| plan.text.as_ref());
    let is_trial = plan.as_ref().is_ok_and(|plan| plan.trial != Trial::None);
    let blocked = if is_contended {
        Some(CONTENDED.to_owned())
    } else if is_reverting
        && machine
            .boot_failure()
            .is_some_and(|f| f.operation.is_none())
    {
        None
    } else if let Some(first) = ahead(&machine, &changes, &patches, &others) {
        Some(waits_for(first))
    } else if let Some(why) = well.as_ref().err().filter(|_| !given && !repairs) {
        Some(format!(
            "waiting for the health check to pass before applying patches: {why}"
        ))
    } else if settled && !is_trial && sent.is_some() && !are_there(ctx, &machine, &patches).await? {
        Some(STALE_PATCHES.to_owned())
    } else {
        None
    };
    let refused = state.refused.as_ref().filter(|(text, at, _)| {
        sent == Some(text) && now.saturating_sub(*at) < ctx.settings.return_wait
    });
    let refused = refused.map(|(.., why)| why.clone());

    // Staging has no effect to monitor. The components of two control planes never restart together.
    let mut open = recorded
        .iter()
        .filter(|own| own.is_open() && own.boot_id.is_none());
    let known = open.all(|own| {
        !(machine.is_control_plane() && restarts_one(own)) && runs_elsewhere(own, &machine, &others)
    });
    let waited = state
        .timers
        .note(&Timer::Unhealthy, given && well.is_err(), now);
    // Health after a boot must be continuous, because a crashing service runs briefly.
    let monitored = state.timers.note(
        &Timer::Monitored,
        given && (!is_verifying || well.is_ok()),
        now,
    );
    let watch = ctx.settings.configuration_watch.min(settle);
    let watched = watch.saturating_sub(monitored.unwrap_or_default());
    let own = operation(key).to_string();
    let ours = intent.is_some_and(|intent| intent.operation == own);
    let intent = intent_facts(ctx, &machine, memory, now).await?;
    Ok(Gathered {
        snapshot: Snapshot {
            recorded,
            is_outdated: record != Record::of(&machine),
            is_reverting,
            is_held: hold.is_some(),
            plan,
            settled,
            intent: intent.map(|facts| (facts, ours)),
            blocked,
            refused,
            lock_held: memory.holds_lock(),
            well,
            // So it was also for the leader before.
            waited: if !tries && told(&machine) == Some(ConfigurationReason::NotWell) {
                ctx.settings.return_wait
            } else {
                waited.unwrap_or_default()
            },
            patience: ctx.settings.return_wait,
            watched: match verdict {
                Some(Verdict::KeepIn(left)) => left,
                _ if known => Duration::ZERO,
                _ => watched,
            },
        },
        withheld: Withheld {
            hold,
            reverted: boot::rejected_by(&patches, &machine, &others).and_then(reverted),
            by_trial: !is_verifying && wanted != ichor_machine_config::wanted(&patches, &machine),
        },
        record,
        warning,
        is_restored: cluster.restore_hold().is_some(),
        machine,
        talos: talos.zip(persistent),
        reverts,
        is_sealed,
        settles_in: Some(settles_in).filter(|left| !left.is_zero()),
    })
}

/// How long patches must stay unchanged before they are applied.
fn settle_time(ctx: &Context, key: &Key, cluster: &TalosCluster, patches: &[Said]) -> Duration {
    let configuration = cluster.spec.configuration.as_ref();
    let settle = configuration.and_then(|c| c.settle.as_deref());
    let settle = settle.and_then(|text| crate::runtime::settings::duration(text).ok());
    let of_cluster = |said: &Said| {
        let namespace = said.patch.metadata.namespace.as_ref();
        namespace == Some(&key.namespace) && said.patch.spec.cluster_ref.name == key.cluster
    };
    settle.unwrap_or(if patches.iter().any(of_cluster) {
        ctx.settings.configuration_settle
    } else {
        // All at once: their kind may have been created anew, and Git brings them back.
        ctx.settings.return_wait
    })
}

fn unchanged_for(state: &mut State, wanted: &Wanted, now: Duration) -> Duration {
    let mut hasher = DefaultHasher::new();
    wanted.hash(&mut hasher);
    let hash = hasher.finish();
    let known = state.settled.filter(|(before, _)| *before == hash);
    now.saturating_sub(state.settled.insert(known.unwrap_or((hash, now))).1)
}

/// The key, if it is needed and available. Once loaded it is always used, so that plans compare equal.
async fn encryption_key<'c>(
    ctx: &'c Context,
    machine: &TalosMachine,
    wanted: &Wanted,
) -> Option<&'c seal::Key> {
    let is_needed = wanted.values().any(|(value, _)| is_sealed(value))
        || on_record(machine).iter().any(is_secret)
        || overwrite::stored(machine).is_some();
    if is_needed && let Err(error) = seal::key(ctx).await {
        tracing::warn!(
            machine = machine.metadata.name,
            error,
            "skipping configuration documents that contain secrets"
        );
    }
    ctx.key.get()
}

/// Whether `plan` only changes or removes entries that may be the cause of the failed health check.
fn may_repair(
    plan: &Plan,
    recorded: &[ConfigurationEntry],
    health: &Result<(), Unhealthy>,
) -> bool {
    let is_own_fault = matches!(health, Err(Unhealthy::Machine(_) | Unhealthy::Unknown(_)));
    plan.entries.iter().filter(|new| new.is_open()).all(|new| {
        recorded.iter().any(|own| own.is_of(new))
            && (is_own_fault || new.state == EntryState::TakenBack)
    })
}

/// Whether the patches of `machine` are still as they were `watched`: a watch may be silent for minutes, and has none
/// that cannot be read.
async fn are_there(
    ctx: &Context,
    machine: &TalosMachine,
    watched: &[Said],
) -> Result<bool, GatherError> {
    let namespace = machine.metadata.namespace.as_deref().unwrap_or_default();
    let of = format!("spec.clusterRef.name={}", machine.spec.cluster_ref.name);
    let there: Vec<PartialObjectMeta<TalosConfigPatch>> =
        ctx.reader.list(namespace, Some(&of)).await?;
    let ids = there.iter().map(|patch| patch.metadata.uid.as_ref());
    let known = watched.iter().map(|said| said.patch.metadata.uid.as_ref());
    let is_read = ids.collect::<BTreeSet<_>>().is_subset(&known.collect());
    let is_same = |said: &Said| {
        let (old, name) = (&said.patch.metadata, said.patch.metadata.name.as_ref());
        let mut given = on_record(machine).iter();
        let is_of = old.namespace == machine.metadata.namespace
            && said.patch.spec.cluster_ref == machine.spec.cluster_ref
            && (said.reaches(machine) || given.any(|own| Some(&own.patch) == name));
        let mut there = there.iter().map(|patch| &patch.metadata);
        !is_of || there.any(|new| new.uid == old.uid && new.generation == old.generation)
    };
    Ok(is_read && watched.iter().all(is_same))
}
