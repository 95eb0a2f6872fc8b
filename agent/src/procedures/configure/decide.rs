//! Decides the next configuration step for a machine from a snapshot, without any I/O.

use std::time::Duration;

use ichor_api::conditions::ConfigurationReason as Reason;
use ichor_api::machine::{ConfigurationEntry, EntryState};
use ichor_machine_config::{Effect, Plan, RecordIndex, Trial, title};
use ichor_rules::deletion::list;

use super::health::Unhealthy;
use super::planning::PlanError;
use super::record::{confirmed, confirms, has_unconfirmed, unchanged};
use super::repair::Repair;
use crate::probe::facts::IntentFacts;
use crate::runtime::time::minutes;
use ichor_machine_config::disruption::is_disruptive;

/// The facts for one decision.
#[derive(Clone, Debug)]
pub(super) struct Snapshot {
    /// The entries recorded in the machine's status.
    pub recorded: Vec<ConfigurationEntry>,
    /// Whether the status lacks a fact, such as a new boot or a pending change.
    pub is_outdated: bool,
    /// Whether a boot-time change is being reverted, which does not wait for health.
    pub is_reverting: bool,
    /// Set if the change may fix the machine, and so does not wait for its health.
    pub repair: Option<Repair>,
    /// Whether a trial that has ended is repeated, because the change did not cause its failure.
    pub retries_trial: bool,
    /// Whether the open entries were reverted, and their trial has not been repeated yet.
    pub awaits_trial: bool,
    /// Whether a boot-time change may not be staged yet.
    pub is_held: bool,
    /// The changes that the machine needs, or why they cannot be determined.
    pub plan: Result<Plan, PlanError>,
    /// Whether the patches have been unchanged for long enough.
    pub settled: bool,
    /// How long that is.
    pub settle: Duration,
    /// An unsettled call to the machine, and whether this operation sent it.
    pub intent: Option<(IntentFacts, bool)>,
    /// Why no configuration may be applied now.
    pub blocked: Option<String>,
    /// Why the rollout holds a change that restarts something.
    pub gate: Option<String>,
    /// Why Talos recently rejected this same configuration.
    pub refused: Option<String>,
    pub lock_held: bool,
    /// The machine's health.
    pub health: Result<(), Unhealthy>,
    /// How long the machine has been unhealthy since a change. `patience` is the limit.
    pub waited: Duration,
    pub patience: Duration,
    /// The remaining observation time, for the first machine to get an entry and for every trial.
    pub watched: Duration,
}

impl Snapshot {
    /// Whether the plan disrupts a healthy machine. Repairs and changes in progress are never gated.
    pub fn begins_restart(&self) -> bool {
        self.health.is_ok()
            && !self.is_reverting
            && self
                .plan
                .as_ref()
                .is_ok_and(|plan| begins_restart(plan, &self.recorded, self.awaits_trial))
    }
}

pub(super) fn begins_restart(
    plan: &Plan,
    recorded: &[ConfigurationEntry],
    awaits_trial: bool,
) -> bool {
    plan.effect != Effect::AtBoot
        && plan.entries.iter().any(is_disruptive)
        && (awaits_trial || !recorded.iter().any(is_disruptive))
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    Done,
    /// Record the progress in status.
    Record(Vec<ConfigurationEntry>),
    /// Record that the trial of these entries is repeated.
    Retry(Vec<ConfigurationEntry>),
    /// Store the new facts before acting on them.
    UpdateRecord,
    AcquireLock,
    Send,
    /// Clear the intent, because the call's outcome is known.
    Settle,
    /// Wait for the machine. A control plane keeps the lock.
    Wait(String),
    /// Report the cause and release the lock.
    Blocked(Reason, String),
}

pub(super) fn next(s: &Snapshot) -> Step {
    let given = has_unconfirmed(&s.recorded, s.awaits_trial);
    let unhealthy = |why: &dyn std::error::Error| {
        if s.waited < s.patience {
            return Step::Wait(format!(
                "waiting for the machine to become healthy after a configuration change: {why}"
            ));
        }
        let open = s
            .recorded
            .iter()
            .filter(|entry| entry.is_open() && !entry.patch.is_empty());
        let open: Vec<String> = open
            .map(|entry| format!("{} (patch {})", title(&entry.map, &entry.key), entry.patch))
            .collect();
        let message = if open.is_empty() {
            format!(
                "the machine is still unhealthy after a change was removed: {why}. Repair the machine; the rollout then continues"
            )
        } else {
            format!(
                "the machine is unhealthy after applying {}: {why}. The rollout is stopped. Fix or delete the patch; Ichor updates the machine as soon as it is reachable",
                list(&open)
            )
        };
        Step::Blocked(Reason::NotWell, message)
    };
    if s.is_outdated {
        return Step::UpdateRecord;
    }
    // Resolve an unsettled call first, because it blocks others from taking the lock.
    if let Some((intent, ours)) = &s.intent {
        // A change can cut off its own sender, whose pod then lives on as the standby. Waiting for
        // that pod would hold the lock forever, and its permit expired minutes ago.
        let over = intent.settle_due;
        return if !ours {
            let why =
                "waiting for the outcome of a request that another operation sent to this machine";
            Step::Blocked(Reason::Waiting, why.to_owned())
        } else if intent.never_sent
            || intent.accepted
            || over
            || s.plan.as_ref().is_ok_and(|plan| plan.arrived)
        {
            Step::Settle
        } else {
            Step::Wait(
                "the configuration request got no response; checking whether Talos applied it"
                    .to_owned(),
            )
        };
    }
    let plan = match &s.plan {
        Ok(plan) => plan,
        Err(why) if given => return unhealthy(why),
        Err(why) if s.health.is_ok() && !matches!(why, PlanError::Surroundings(_)) => {
            return Step::Blocked(Reason::Conflict, why.to_string());
        }
        Err(why) => {
            return Step::Blocked(
                Reason::Waiting,
                format!("cannot check or apply patches: {why}"),
            );
        }
    };
    if let Some(why) = s.refused.as_ref().filter(|_| plan.trial != Trial::None) {
        return Step::Blocked(Reason::Refused, why.clone());
    }
    match plan.trial {
        Trial::None => {}
        Trial::Over if s.lock_held => return Step::Send,
        Trial::Over => return Step::AcquireLock,
        Trial::Runs => {
            return match &s.health {
                Err(why) if s.waited >= s.patience => {
                    let message = format!(
                        "the machine is unhealthy during a trial ({why}), and a configuration change outside Ichor canceled the automatic rollback. Reboot the machine to restore the previous configuration"
                    );
                    Step::Blocked(Reason::NotWell, message)
                }
                Err(why) => Step::Wait(format!(
                    "configuration trial in progress; the change is reverted unless the machine becomes healthy: {why}"
                )),
                Ok(()) if !s.watched.is_zero() => {
                    let why = "configuration trial in progress; the change becomes permanent if the machine stays healthy";
                    Step::Wait(why.to_owned())
                }
                // If the confirmation comes too late, the trial is repeated.
                Ok(()) if plan.entries != s.recorded => Step::Record(plan.entries.clone()),
                Ok(()) if s.lock_held => Step::Send,
                Ok(()) => Step::AcquireLock,
            };
        }
    }
    let planned = RecordIndex::new(&plan.entries);
    let went_back = |entry: &ConfigurationEntry| {
        entry.state == EntryState::Tried
            && unchanged(&planned, entry).any(ConfigurationEntry::is_open)
    };
    let repair = s.repair.filter(|_| s.health.is_err());
    // A correction replaces the trial that has ended.
    let is_replaced = repair == Some(Repair::New) && plan.effect != Effect::Live;
    if !is_replaced && s.recorded.iter().any(went_back) {
        // A change that applies immediately may fix the machine, so it does not wait for health.
        // Waiting for another control plane would block its repair.
        if plan.effect != Effect::Live && !s.is_reverting && repair.is_none() {
            if let Err(why) = &s.health
                && !matches!(why, Unhealthy::Peer(_))
            {
                return unhealthy(why);
            }
            // The revert restarts the same components as the trial, and not immediately.
            if !s.watched.is_zero() {
                let why = "configuration trial reverted; monitoring the machine's health before the rollout continues";
                return Step::Wait(why.to_owned());
            }
        }
        let mut entries = s.recorded.clone();
        for own in &mut entries {
            if went_back(own) {
                // Even if no agent saw the trial: the change itself may have stopped the agents.
                own.state = if s.retries_trial {
                    EntryState::Sending
                } else {
                    EntryState::Failed
                };
            }
        }
        return if s.retries_trial {
            Step::Retry(entries)
        } else {
            Step::Record(entries)
        };
    }
    let is_judged = match plan.text {
        None => given,
        Some(_) => confirms(&s.recorded, plan),
    };
    if is_judged && !s.is_reverting {
        match &s.health {
            Err(why) => return unhealthy(why),
            Ok(()) if !s.watched.is_zero() => {
                let why = "configuration applied; monitoring the machine's health before the rollout continues";
                return Step::Wait(why.to_owned());
            }
            Ok(()) => {}
        }
    }
    if plan.text.is_some() {
        return if !s.settled {
            settling(s)
        } else if let Some(why) = &s.refused {
            let message = format!(
                "{why}. The rollout is stopped, and is retried every {} or when the patch changes",
                minutes(s.patience)
            );
            Step::Blocked(Reason::Refused, message)
        } else if let Some(why) = &s.blocked {
            Step::Blocked(Reason::Waiting, why.clone())
        } else if let Some(why) = &s.gate {
            // The wait may last days, and other machines queue behind an unconfirmed entry.
            let entries = confirmed(&s.recorded, plan);
            if entries != s.recorded && s.watched.is_zero() {
                Step::Record(entries)
            } else {
                Step::Blocked(Reason::Waiting, why.clone())
            }
        } else if s.lock_held {
            Step::Send
        } else {
            Step::AcquireLock
        };
    }
    if plan.node.begins && !s.settled {
        settling(s)
    } else if let Some(why) = s.blocked.as_ref().filter(|_| plan.node.begins) {
        Step::Blocked(Reason::Waiting, why.clone())
    } else if plan.entries != s.recorded {
        Step::Record(plan.entries.clone())
    } else if s.is_held && !s.settled {
        settling(s)
    } else {
        Step::Done
    }
}

/// The message has no countdown, which would rewrite the status of every machine on each pass.
fn settling(s: &Snapshot) -> Step {
    let delay = match s.settle.as_secs() {
        seconds if seconds.is_multiple_of(60) => minutes(s.settle),
        seconds => ichor_text::count(seconds, "second"),
    };
    let message = format!(
        "starts no earlier than {delay} after the last patch change (spec.configuration.settle)"
    );
    Step::Blocked(Reason::Waiting, message)
}

#[cfg(test)]
mod tests {
    use ichor_api::conditions::IntentStep;

    use super::*;

    fn entry(state: EntryState) -> ConfigurationEntry {
        let entry = serde_json::json!({"map": "machine.sysctls", "key": "a", "value": "1", "patch": "p", "state": state});
        serde_json::from_value(entry).unwrap()
    }

    /// A machine that is missing an entry.
    fn lacks() -> Snapshot {
        Snapshot {
            recorded: Vec::new(),
            is_outdated: false,
            is_reverting: false,
            repair: None,
            retries_trial: false,
            awaits_trial: false,
            is_held: false,
            plan: Ok(Plan {
                entries: vec![entry(EntryState::Sending)],
                text: Some("machine: {}".to_owned()),
                effect: Effect::Live,
                trial: Trial::None,
                arrived: true,
                held: Vec::new(),
                released: Vec::new(),
                left_behind: Vec::new(),
                node: ichor_machine_config::NodeChanges::default(),
                closures: Vec::new(),
                awaiting_boot: Vec::new(),
                newly_awaiting_boot: Vec::new(),
            }),
            settled: true,
            settle: Duration::from_mins(2),
            intent: None,
            blocked: None,
            gate: None,
            refused: None,
            lock_held: true,
            health: Ok(()),
            waited: Duration::ZERO,
            patience: Duration::from_secs(900),
            watched: Duration::ZERO,
        }
    }

    /// The same machine after the entry is applied.
    fn has() -> Snapshot {
        Snapshot {
            recorded: vec![entry(EntryState::Sending)],
            plan: Ok(Plan {
                entries: vec![entry(EntryState::Applied)],
                text: None,
                effect: Effect::Live,
                trial: Trial::None,
                arrived: true,
                held: Vec::new(),
                released: Vec::new(),
                left_behind: Vec::new(),
                node: ichor_machine_config::NodeChanges::default(),
                closures: Vec::new(),
                awaiting_boot: Vec::new(),
                newly_awaiting_boot: Vec::new(),
            }),
            ..lacks()
        }
    }

    #[test]
    fn a_gate_holds_a_trial_but_neither_live_changes_nor_repairs() {
        assert!(!lacks().begins_restart());
        let trial = ConfigurationEntry {
            key: "b".to_owned(),
            ..entry(EntryState::Tried)
        };
        let applied = vec![entry(EntryState::Applied)];
        let mut gated = Snapshot {
            plan: Ok(Plan {
                entries: vec![entry(EntryState::Applied), trial],
                effect: Effect::Tried,
                ..lacks().plan.unwrap()
            }),
            gate: Some("closed".to_owned()),
            ..has()
        };
        assert!(gated.begins_restart());
        assert_eq!(next(&gated), Step::Record(applied.clone()));
        gated.recorded = applied;
        assert_eq!(
            next(&gated),
            Step::Blocked(Reason::Waiting, "closed".to_owned())
        );
        gated.health = Err(Unhealthy::Machine(String::new()));
        assert!(!gated.begins_restart());
    }

    #[test]
    fn changes_are_sent_only_under_the_lock_and_when_unblocked() {
        assert_eq!(next(&lacks()), Step::Send);
        let free = Snapshot {
            lock_held: false,
            ..lacks()
        };
        assert_eq!(next(&free), Step::AcquireLock);
        let early = Snapshot {
            settled: false,
            ..lacks()
        };
        let starts = "starts no earlier than 2 minutes after the last patch change (spec.configuration.settle)";
        assert_eq!(
            next(&early),
            Step::Blocked(Reason::Waiting, starts.to_owned())
        );
        let blocked = Snapshot {
            blocked: Some("worker-1 is not well".to_owned()),
            ..lacks()
        };
        for still in [early, blocked] {
            assert!(matches!(next(&still), Step::Blocked(Reason::Waiting, _)));
        }
    }

    #[test]
    fn trial_is_kept_only_if_the_machine_is_healthy() {
        let tries = Snapshot {
            recorded: vec![entry(EntryState::Tried)],
            plan: Ok(Plan {
                trial: Trial::Runs,
                ..lacks().plan.unwrap()
            }),
            ..lacks()
        };
        assert_eq!(next(&tries), Step::Record(vec![entry(EntryState::Sending)]));
        let kept = Snapshot {
            recorded: vec![entry(EntryState::Sending)],
            ..tries.clone()
        };
        assert_eq!(next(&kept), Step::Send);
        let early = Snapshot {
            watched: Duration::from_secs(1),
            ..tries.clone()
        };
        let unhealthy = Snapshot {
            health: Err(Unhealthy::Machine("kube-apiserver not ready".to_owned())),
            ..tries.clone()
        };
        for waits in [early, unhealthy.clone()] {
            assert!(matches!(next(&waits), Step::Wait(_)));
        }
        // The trial was rolled back.
        let back = Plan {
            entries: vec![entry(EntryState::Tried)],
            effect: Effect::Tried,
            ..lacks().plan.unwrap()
        };
        let back = |of: Snapshot| Snapshot {
            plan: Ok(back.clone()),
            ..of
        };
        assert!(matches!(next(&back(unhealthy)), Step::Wait(_)));
        let restarting = Snapshot {
            watched: Duration::from_secs(1),
            ..back(tries.clone())
        };
        assert!(matches!(next(&restarting), Step::Wait(_)));
        let failed = vec![entry(EntryState::Failed)];
        assert_eq!(next(&back(tries)), Step::Record(failed));
    }

    #[test]
    fn a_trial_that_a_peer_ended_stops_disrupting_and_is_gated_again() {
        let reverted = Snapshot {
            recorded: vec![entry(EntryState::Tried)],
            plan: Ok(Plan {
                entries: vec![entry(EntryState::Tried)],
                effect: Effect::Tried,
                ..lacks().plan.unwrap()
            }),
            health: Err(Unhealthy::Peer("cp-2".to_owned())),
            retries_trial: true,
            ..lacks()
        };
        assert_eq!(
            next(&reverted),
            Step::Retry(vec![entry(EntryState::Sending)])
        );
        let waiting = Snapshot {
            recorded: vec![entry(EntryState::Sending)],
            awaits_trial: true,
            health: Ok(()),
            ..reverted
        };
        assert!(waiting.begins_restart());
    }

    #[test]
    fn an_overdue_call_is_settled_although_its_sender_is_still_running() {
        let intent = IntentFacts {
            call: IntentStep::Unknown,
            member_id: None,
            node_id: None,
            boot_id: None,
            never_sent: false,
            accepted: false,
            locked: false,
            seen_stopping: false,
            reboots: false,
            settle_due: true,
            sender_may_live: true,
        };
        let step = |state| {
            next(&Snapshot {
                recorded: vec![entry(state)],
                intent: Some((intent.clone(), true)),
                plan: Ok(Plan {
                    arrived: false,
                    ..lacks().plan.unwrap()
                }),
                ..lacks()
            })
        };
        assert_eq!(step(EntryState::Tried), Step::Settle);
        assert_eq!(step(EntryState::Sending), Step::Settle);
    }

    #[test]
    fn entry_is_applied_only_once_the_machine_is_healthy() {
        assert_eq!(next(&has()), Step::Record(vec![entry(EntryState::Applied)]));
        let first = Snapshot {
            watched: Duration::from_secs(1),
            ..has()
        };
        assert!(matches!(next(&first), Step::Wait(_)));
        let unhealthy = Snapshot {
            health: Err(Unhealthy::Machine("its Node is not Ready".to_owned())),
            ..has()
        };
        let silent = Snapshot {
            plan: Err(PlanError::Unreachable(
                "its Talos API does not answer".to_owned(),
            )),
            ..unhealthy.clone()
        };
        for unhealthy in [unhealthy, silent] {
            assert!(matches!(next(&unhealthy), Step::Wait(_)));
            let late = Snapshot {
                waited: Duration::from_secs(900),
                ..unhealthy
            };
            assert!(matches!(next(&late), Step::Blocked(Reason::NotWell, _)));
        }
    }
}
