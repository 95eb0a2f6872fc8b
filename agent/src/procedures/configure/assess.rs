//! Derives the facts of a configuration step from what was read, and advances its timers. No I/O.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::Duration;

use ichor_api::TalosMachine;
use ichor_api::conditions::{ConfigurationReason, IntentStep};
use ichor_api::machine::{ConfigurationEntry, EntryState};
use ichor_api::obstacle::Obstacle;
use ichor_api::recovery::{PodEndpoint, Recovery};
use ichor_fleet::queue::{self, reported_reason};

use ichor_machine_config::disruption::{is_disruptive, restarts_api_server};
use ichor_machine_config::repair::is_etcd_down;
use ichor_machine_config::{
    Change, Effect, ParsedPatch, Plan, RecordIndex, Trial, Wanted, boot, on_record, title,
};
use ichor_rollout::registries;
use ichor_rollout::repair::{awaits_repair, borrows_lock};
use ichor_talos::TalosClient;

use super::contract::Order;
use super::decide::{Snapshot, begins_restart};
use super::health::{Unhealthy, is_network, restarts_one};
use super::planning::{PlanError, Planned};
use super::record::{Record, Warning, confirms};
use super::repair::{Lender, Repair};
use super::report::{Withheld, reverted};
use super::state::{State, Timer};
use super::trial::{self, Verdict};
use crate::runtime::settings::Settings;
use crate::runtime::time;
use crate::safeguards::Checked;
use crate::safeguards::restore::Hold;

/// How often a trial is repeated after something other than the change has ended it.
const TRIAL_RETRIES: i32 = 3;

const CONTENDED: &str = "waiting for a trial or staged change that was made outside Ichor. Patches are applied when that trial ends or the machine reboots";

/// The facts for one decision, and the objects and connections to act on.
pub(super) struct Observed {
    pub snapshot: Snapshot,
    pub order: &'static dyn Order,
    pub machine: TalosMachine,
    /// The connection on which the machine was identified, and its boot configuration.
    pub talos: Option<(TalosClient, String)>,
    /// Whether the plan reverts a failing trial.
    pub reverts: bool,
    /// Why the machine does not receive some of its patches' values.
    pub withheld: Withheld,
    /// The record as it should be stored, and the Event that announces it.
    pub record: Record,
    pub warning: Option<Warning>,
    /// The Events about checks that could not run, to emit once the call is sent.
    pub unchecked: Vec<Warning>,
    /// Whether another control plane may need the lock for the repair of its etcd member.
    pub yields_lock: bool,
    /// Whether the cluster's work is held after an etcd restore.
    pub is_restored: bool,
    /// The time until the patches count as settled.
    pub settles_in: Option<Duration>,
    /// Why no change may start, in `Observe` mode or after a migration.
    pub halt: Option<Hold>,
    /// The machine's current boot, if it responded.
    pub boot_id: Option<String>,
    pub checked: Option<Checked>,
    awaits_services: bool,
    /// Whether the plan only takes a damaging value out of the boot configuration.
    pub unstages: bool,
    /// The check that blocks the change.
    pub obstacle: Option<Box<Obstacle>>,
    /// The state of the Node just before a change that restarts something.
    pub baseline: Option<Box<Recovery>>,
    /// Empty unless a network trial is about to begin, and can be checked with these pods.
    pub reachable_pods: Vec<PodEndpoint>,
    /// Whether the name servers were checked, and none responded.
    pub name_servers_silent: bool,
    /// The client for the machine's cluster and the name of its Node, if both are known.
    pub node: Option<(kube::Client, String)>,
}

impl Observed {
    /// Whether the call restarts something on a healthy machine.
    pub fn begins_disruption(&self) -> bool {
        self.snapshot.begins_restart()
            && matches!(&self.snapshot.plan, Ok(plan) if plan.trial == Trial::None)
    }

    /// Whether the call cannot affect quorum: it ends a trial, or its change is live and restarts nothing.
    pub fn is_harmless(&self) -> bool {
        self.snapshot.plan.as_ref().is_ok_and(|plan| {
            plan.trial != Trial::None
                || (plan.effect == Effect::Live && !plan.entries.iter().any(is_disruptive))
        })
    }

    /// The titles of the entries that restart something.
    pub fn restarting(&self) -> Vec<String> {
        let entries = self.snapshot.plan.iter().flat_map(|plan| &plan.entries);
        let entries = entries.filter(|own| is_disruptive(own));
        entries.map(|own| title(&own.map, &own.key)).collect()
    }

    pub fn is_undo(&self) -> bool {
        ichor_rollout::stored::undoes(&self.machine, self.restarting())
    }

    /// Whether the call restarts a healthy API server, and does not undo a damaging change.
    pub fn restarts_api_server(&self) -> bool {
        let mut entries = self.snapshot.plan.iter().flat_map(|plan| &plan.entries);
        self.begins_disruption()
            && !self.is_undo()
            && entries.any(|own| is_disruptive(own) && restarts_api_server(&own.map))
    }

    /// Whether `lender` may be waiting for this call: a repair, the end of its trial, or a live
    /// change for the machine's extension services. A damaging value is also unstaged without delay.
    pub fn may_borrow(&self, lender: &Lender) -> bool {
        let (Ok(plan), Some(boot_id)) = (&self.snapshot.plan, &self.boot_id) else {
            return false;
        };
        let has_booted = borrows_lock(lender.left_boot.as_deref(), boot_id);
        if plan.trial != Trial::None {
            return has_booted;
        }
        let is_repair = has_booted && self.snapshot.repair.is_some() && !self.begins_disruption();
        if lender.awaits_machine {
            return is_repair || (self.awaits_services && is_live(plan));
        }
        self.unstages
    }

    /// The patches whose network settings the call begins to try. A deleted patch has no name.
    pub fn network_patches(&self) -> BTreeSet<&str> {
        let plan = self
            .snapshot
            .plan
            .iter()
            .filter(|plan| plan.effect == Effect::Tried && plan.trial == Trial::None);
        let entries = plan
            .flat_map(|plan| &plan.entries)
            .filter(|own| is_network(own));
        entries.map(|own| own.patch.as_str()).collect()
    }

    pub fn is_in_trial(&self) -> bool {
        matches!(&self.snapshot.plan, Ok(plan) if plan.trial == Trial::Runs)
    }
}

/// The results of one pass's reads.
pub(super) struct Readings<'a> {
    pub order: &'static dyn Order,
    pub machine: TalosMachine,
    pub all: &'a [&'a TalosMachine],
    pub patches: &'a [ParsedPatch],
    pub wanted: Wanted,
    pub recorded: Vec<ConfigurationEntry>,
    pub changes: Vec<Change>,
    pub settle: Duration,
    pub settles_in: Duration,
    pub settled: bool,
    pub halt: Option<Hold>,
    pub record: Record,
    pub planned: Result<Planned, PlanError>,
    pub health: Result<(), Unhealthy>,
    pub boot_id: Option<&'a str>,
    pub repair: Option<Repair>,
    /// The repair has passed the queue, and its record no longer tells it from another change.
    pub has_turn: bool,
    /// Why etcd cannot spare the machine's member.
    pub quorum_risk: Option<String>,
    /// Extension services keep the machine in the stage `booting`.
    pub awaits_services: bool,
    pub talos: Option<TalosClient>,
    pub is_restored: bool,
}

/// Also returns whether a new change may start, in which case the caller must verify the cached
/// patches. The caller adds the intent and the lock.
pub(super) fn assess(
    read: Readings<'_>,
    state: &mut State,
    settings: &Settings,
    now: Duration,
) -> (Observed, bool) {
    let (machine, recorded, mut record) = (read.machine, read.recorded, read.record);
    let (order, planned, health, boot_id) = (read.order, read.planned, read.health, read.boot_id);
    let is_reverting = boot::is_reverting(&machine);
    let awaits_trial = machine.awaits_trial();
    let is_verifying = recorded.iter().any(boot::is_verifying);
    let is_contended = planned.as_ref().is_ok_and(|planned| planned.is_contended);
    let (mut plan, persistent, revert, hold, mut warning) = match planned {
        Ok(p) => (Ok(p.plan), Some(p.persistent), p.revert, p.hold, p.warning),
        Err(why) => (Err(why), None, None, None, None),
    };

    // Unstaging leaves the running machine as it is, and the failing peer may be the damaged machine.
    let is_pending = |entry: &ConfigurationEntry| {
        (record.pending.iter()).any(|change| change.map == entry.map && change.key == entry.key)
    };
    let unstages = matches!(hold, Some(boot::Hold::Damaged(_)))
        && plan.as_ref().is_ok_and(|plan| {
            let all = plan.entries.iter().chain(&recorded);
            is_live(plan) && all.filter(|entry| entry.is_open()).all(is_pending)
        });
    let health = match health {
        Err(Unhealthy::Peer(_)) if unstages => Ok(()),
        health => health,
    };
    let is_observable = matches!(health, Ok(()) | Err(Unhealthy::Machine(_)));
    let booted_for = state.timers.note(
        &Timer::Booted,
        is_verifying && is_observable && !is_reverting,
        now,
    );
    record.advance_failure(&machine, boot_id);
    (record.awaiting_boot).take_if(|applied| boot_id.is_some_and(|now| now != applied.boot_id));
    if super::record::is_trial_resumed(&machine) {
        record.retry_failed();
    }
    if let (Err(Unhealthy::Machine(cause)), Some(boot_id)) = (&health, boot_id)
        && booted_for >= Some(settings.configuration_boot)
    {
        warning = Some(record.fail_boot(boot_id, cause));
    }

    let tries = plan.as_ref().is_ok_and(|plan| plan.trial == Trial::Runs);
    let was_tried = recorded.iter().any(|own| own.state == EntryState::Tried);
    let is_reverted = was_tried
        && machine.intent().is_none()
        && plan.as_ref().is_ok_and(|plan| plan.trial == Trial::None);
    let reverted_for = state.timers.note(&Timer::Reverted, is_reverted, now);
    let trial = machine.status.as_ref().and_then(|s| s.trial.as_ref());
    // The machine has booted since its trial began. Talos does not reboot for a trial.
    let is_new_boot = trial.is_some_and(|trial| boot_id.is_some_and(|now| trial.boot_id != now));
    record.is_trial_disturbed |=
        was_tried && trial.is_some() && (is_new_boot || matches!(health, Err(Unhealthy::Peer(_))));
    let retries = trial.map(|trial| trial.retries);
    // The start is recorded before the call, which may take effect as late as its deadline.
    let age = trial
        .and_then(|trial| trial.started_at.as_ref())
        .map(time::elapsed)
        .unwrap_or_default()
        .saturating_sub(settings.reset_deadline);
    // After an outage, too little of the trial may be left to prove it. A machine that is healthy
    // with the change has not caused that outage, unless it runs the only API server.
    state.is_found_late &= was_tried;
    state.is_found_late |= tries
        && age >= trial::minimum_age(settings)
        && state.timers.lasted(&Timer::Trial).is_none();
    record.is_trial_disturbed |= state.is_found_late
        && tries
        && health.is_ok()
        && !boot::is_sole_control_plane(&machine, read.all);
    let verdict = trial::assess(
        &mut state.timers,
        settings,
        tries.then_some(health.is_ok()),
        age,
        now,
    );
    // A revert applies the boot configuration, which would activate somebody else's staged change.
    let reverts = verdict == Some(Verdict::Revert) && !is_contended;
    if reverts
        && matches!(health, Err(Unhealthy::Machine(_)))
        && std::mem::take(&mut state.is_found_late)
    {
        // The agent has now watched the failure itself.
        record.is_trial_disturbed = false;
    }
    let intent = machine.intent();
    // A failed read, or the fault of a peer, is no cause for a repair.
    let repair = read.repair.filter(|_| is_observable);
    let (mut repairs, mut replaces_unverified) = (true, false);
    if let Ok(plan) = &mut plan {
        if reverts {
            // The entries stay `Tried` until the machine is healthy again, as when Talos reverts them.
            plan.entries.clone_from(&recorded);
            (plan.trial, plan.text) = (Trial::Over, revert);
        }
        match intent {
            Some(sent) if sent.call() == IntentStep::RevertTrial => {
                plan.arrived = plan.trial == Trial::None;
            }
            Some(sent) => {
                let trial = settings.configuration_trial;
                let ends = sent.deadline.0 + trial.saturating_sub(settings.reset_deadline);
                state.untried |= time::now() < ends && !plan.arrived;
            }
            None => {}
        }
        repairs =
            may_repair(plan, &recorded, &health) && !(awaits_trial && plan.effect == Effect::Tried);
        repairs |= repair.is_some() || (read.awaits_services && is_live(plan));
        let replacing = RecordIndex::new(plan.entries.iter().filter(|new| new.is_open()));
        replaces_unverified = recorded
            .iter()
            .any(|own| own.is_open() && !replacing.matching(own).is_empty());
        // These plans are carried out without a health check, because they may be the repair.
        let is_gated = read.halt.is_some()
            || (health.is_ok() && begins_restart(plan, &recorded, awaits_trial));
        let may_fix = plan.effect == Effect::Live || (repair.is_some() && health.is_err());
        if is_reverting || (plan.text.is_some() && may_fix && !is_gated) {
            plan.keep_unverified(&recorded);
        }
    }
    // A live change can be open while a trial waits for its repetition.
    let given = super::record::has_unconfirmed(on_record(&machine), awaits_trial)
        || (awaits_trial && plan.as_ref().is_ok_and(|plan| confirms(&recorded, plan)));
    let settled = read.settled || (health.is_err() && replaces_unverified);
    let sent = plan.as_ref().ok().and_then(|plan| plan.text.as_ref());
    let is_trial = plan.as_ref().is_ok_and(|plan| plan.trial != Trial::None);
    let mut is_starting = false;
    let blocked = if is_contended {
        Some(CONTENDED.to_owned())
    } else if is_reverting
        && machine
            .boot_failure()
            .is_some_and(|f| f.operation.is_none())
    {
        None
    } else if !read.has_turn
        && let Some(first) = queue::ahead(&machine, &read.changes, read.patches, read.all)
    {
        Some(queue::behind(first).to_string())
    } else if let Some(why) = health.as_ref().err().filter(|_| !given && !repairs) {
        Some(format!(
            "waiting for the health check to pass before applying patches: {why}"
        ))
    } else if let Some(risk) = read.quorum_risk
        && health.is_err()
        && plan
            .as_ref()
            .is_ok_and(|plan| plan.effect == Effect::Tried && plan.entries.iter().any(is_network))
    {
        Some(risk)
    } else {
        is_starting = settled && !is_trial && sent.is_some();
        None
    };
    let refused = state.refused.as_ref().filter(|(text, at, _)| {
        sent == Some(text) && now.saturating_sub(*at) < settings.return_wait
    });
    let refused = refused.map(|(.., why)| why.clone());

    // Staging has no effect to monitor. The components of two control planes never restart together.
    let open: Vec<_> = recorded
        .iter()
        .filter(|own| own.is_open() && own.boot_id.is_none())
        .collect();
    let is_monitored = !unstages
        && ((machine.is_control_plane() && open.iter().any(|entry| restarts_one(entry)))
            || queue::is_canary(&machine, &open, read.all));
    let waited = state
        .timers
        .note(&Timer::Unhealthy, given && health.is_err(), now);
    // A repair is tried on a machine that has been unhealthy for longer.
    let waited = waited.map(|all| all.min(state.timers.lasted(&Timer::Trial).unwrap_or(all)));
    // Health after a boot must be continuous, because a crashing service runs briefly.
    let monitored = state.timers.note(
        &Timer::Monitored,
        given && (!is_verifying || health.is_ok()),
        now,
    );
    let watch = settings.configuration_watch.min(read.settle);
    let watched = watch.saturating_sub(reverted_for.or(monitored).unwrap_or_default());
    let is_partial = read.wanted != ichor_machine_config::wanted(read.patches, &machine);
    let awaits_pull = !was_tried && machine.recovery().is_some_and(registries::is_undecided);
    let observed = Observed {
        order,
        unchecked: Vec::new(),
        yields_lock: awaits_repair(matches!(health, Err(Unhealthy::Peer(_))), was_tried)
            && read.all.iter().any(|other| is_etcd_down(other)),
        snapshot: Snapshot {
            repair,
            recorded,
            is_outdated: record != Record::of(&machine),
            is_reverting,
            retries_trial: record.is_trial_disturbed
                && retries.is_some_and(|count| count < TRIAL_RETRIES),
            awaits_trial,
            is_held: hold.is_some(),
            plan,
            settled,
            settle: read.settle,
            intent: None,
            blocked,
            gate: None,
            refused,
            lock_held: false,
            health,
            // The previous leader's wait counts too.
            waited: if !tries && reported_reason(&machine) == Some(ConfigurationReason::NotWell) {
                settings.return_wait
            } else {
                waited.unwrap_or_default()
            },
            patience: settings.return_wait,
            watched: match verdict {
                Some(Verdict::KeepIn(left)) => left,
                _ if awaits_pull => settings.wipe_poll,
                _ if !is_monitored => Duration::ZERO,
                _ => watched,
            },
        },
        withheld: Withheld {
            hold,
            reverted: boot::rejected_by(read.patches, &machine, read.all).and_then(reverted),
            by_trial: is_partial && !is_verifying,
            by_boot: is_partial && is_verifying,
        },
        record,
        warning,
        is_restored: read.is_restored,
        machine,
        talos: read.talos.zip(persistent),
        reverts,
        checked: None,
        awaits_services: read.awaits_services,
        unstages,
        obstacle: None,
        baseline: None,
        reachable_pods: Vec::new(),
        name_servers_silent: false,
        node: None,
        boot_id: boot_id.map(str::to_owned),
        settles_in: Some(read.settles_in).filter(|left| !left.is_zero()),
        halt: read.halt,
    };
    (observed, is_starting)
}

pub fn unchanged_for(state: &mut State, wanted: &Wanted, now: Duration) -> Duration {
    let mut hasher = DefaultHasher::new();
    wanted.hash(&mut hasher);
    let hash = hasher.finish();
    let known = state.settled.filter(|(before, _)| *before == hash);
    now.saturating_sub(state.settled.insert(known.unwrap_or((hash, now))).1)
}

/// Whether `plan` only changes or removes entries that may be the cause of the failed health check.
fn may_repair(
    plan: &Plan,
    recorded: &[ConfigurationEntry],
    health: &Result<(), Unhealthy>,
) -> bool {
    // A repair passes no gate, so a failed read must not be enough for one.
    let is_own_fault = matches!(health, Err(Unhealthy::Machine(_)));
    let recorded = RecordIndex::new(recorded);
    plan.entries.iter().filter(|new| new.is_open()).all(|new| {
        !recorded.matching(new).is_empty() && (is_own_fault || new.state == EntryState::TakenBack)
    })
}

fn is_live(plan: &Plan) -> bool {
    plan.effect == Effect::Live && plan.trial == Trial::None
}
