//! What a pass of a configuration does. Pure.

use std::time::Duration;

use ichor_api::conditions::ConfigurationReason as Reason;
use ichor_api::machine::{ConfigurationEntry, EntryState};
use ichor_rules::configuration::{Effect, Plan, Trial, title};

use crate::operation::facts::IntentFacts;

/// Everything that one pass decides by.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    /// What is on record of the machine.
    pub recorded: Vec<ConfigurationEntry>,
    /// What it needs, or why that cannot be told.
    pub plan: Result<Plan, String>,
    /// Whether the patches have said the same for long enough.
    pub settled: bool,
    /// An unsettled call to the machine, and whether it is this one's.
    pub intent: Option<(IntentFacts, bool)>,
    /// Why it is given nothing now.
    pub blocked: Option<String>,
    /// What Talos said of this very configuration a while ago.
    pub refused: Option<String>,
    pub lock_held: bool,
    /// What is wrong with the machine.
    pub well: Result<(), String>,
    /// How long it has not been well since it was given something, and how long it may be.
    pub waited: Duration,
    pub patience: Duration,
    /// For how long it is still watched: the first machine that has an entry, and each that tries one.
    pub watched: Duration,
}

/// What a pass does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Nothing more.
    Done,
    /// Write down how far it has come.
    Record(Vec<ConfigurationEntry>),
    AcquireLock,
    Send,
    /// What became of the call is known.
    Settle,
    /// It goes on by itself, and keeps the lock.
    Wait(String),
    /// It stands still, without the lock.
    Stand(Reason, String),
}

/// Decides what this pass does.
pub fn next(s: &Snapshot) -> Step {
    let given = s.recorded.iter().any(ConfigurationEntry::is_open);
    let ill = |why: &str| {
        if s.waited < s.patience {
            return Step::Wait(format!(
                "it was given its configuration a moment ago; {why}"
            ));
        }
        let mut open = s.recorded.iter().filter(|entry| entry.is_open());
        let message = match open.find(|entry| !entry.patch.is_empty()) {
            Some(entry) => format!(
                "it was given {} and is not well since: {why}. No other machine is given that. Change or delete patch {}, and it is taken back as soon as the machine answers",
                title(&entry.map, &entry.key),
                entry.patch
            ),
            None => format!(
                "no patch sets any more what it was given, and it is still not well: {why}. Repair the machine; this goes on when it is well"
            ),
        };
        Step::Stand(Reason::NotWell, message)
    };
    // An unsettled call comes first: the lock is nobody else's until then.
    if let Some((intent, ours)) = &s.intent {
        // A change can cut off its own sender, whose pod then lives on as the standby. Waiting for
        // that pod would hold the lock forever, and its permit expired minutes ago.
        let over = intent.settle_due;
        return if !ours {
            let why = "another operation's call to this machine is not settled yet; this goes on by itself when it is";
            Step::Stand(Reason::Waiting, why.to_owned())
        } else if intent.never_sent
            || intent.accepted
            || over
            || s.plan.as_ref().is_ok_and(|plan| plan.arrived)
        {
            Step::Settle
        } else {
            Step::Wait("what became of the call is not known yet".to_owned())
        };
    }
    let plan = match &s.plan {
        Ok(plan) => plan,
        Err(why) if given => return ill(why),
        Err(why) if s.well.is_ok() => return Step::Stand(Reason::Conflict, why.clone()),
        Err(why) => return Step::Stand(Reason::Waiting, why.clone()),
    };
    if let Some(why) = s.refused.as_ref().filter(|_| plan.trial != Trial::None) {
        return Step::Stand(Reason::Refused, why.clone());
    }
    match plan.trial {
        Trial::None => {}
        Trial::Over if s.lock_held => return Step::Send,
        Trial::Over => return Step::AcquireLock,
        Trial::Runs => {
            return match &s.well {
                Err(why) if s.waited >= s.patience => {
                    let message = format!(
                        "it is not well with what it tries ({why}) and did not go back by itself, since somebody else has written its configuration meanwhile. Reboot it: it boots with what it had before"
                    );
                    Step::Stand(Reason::NotWell, message)
                }
                Err(why) => Step::Wait(format!(
                    "it tries what its patches say, and goes back by itself unless it gets well: {why}"
                )),
                Ok(()) if !s.watched.is_zero() => {
                    let why = "it tries what its patches say, and keeps it if it stays well";
                    Step::Wait(why.to_owned())
                }
                // If this comes too late, it is tried again.
                Ok(()) if plan.entries != s.recorded => Step::Record(plan.entries.clone()),
                Ok(()) if s.lock_held => Step::Send,
                Ok(()) => Step::AcquireLock,
            };
        }
    }
    let in_plan = |own: &ConfigurationEntry, is_so: fn(&ConfigurationEntry) -> bool| {
        // Taken back, an entry keeps its value.
        let is_same = |new: &ConfigurationEntry| {
            new.is_of(own) && new.value == own.value && new.patch.is_empty() == own.patch.is_empty()
        };
        plan.entries.iter().any(|new| is_same(new) && is_so(new))
    };
    let went_back = |own: &ConfigurationEntry| {
        own.state == EntryState::Tried && in_plan(own, ConfigurationEntry::is_open)
    };
    if s.recorded.iter().any(went_back) {
        // What can be had at once may be what makes it well.
        if let Err(why) = &s.well
            && plan.effect != Effect::Live
        {
            return ill(why);
        }
        let mut entries = s.recorded.clone();
        for own in &mut entries {
            if went_back(own) {
                // Even if no agent saw the trial: the change itself may have stopped the agents.
                own.state = EntryState::Failed;
            }
        }
        return Step::Record(entries);
    }
    // What is sent at once may be what makes it well; with anything later this would count as good.
    let has_arrived = |own: &ConfigurationEntry| {
        own.is_open() && in_plan(own, |new| new.state == EntryState::Applied)
    };
    let is_judged = match plan.text {
        None => given,
        Some(_) => plan.effect != Effect::Live && s.recorded.iter().any(has_arrived),
    };
    if is_judged {
        match &s.well {
            Err(why) => return ill(why),
            Ok(()) if !s.watched.is_zero() => {
                let why = "it is the first that has this, and is watched for a minute";
                return Step::Wait(why.to_owned());
            }
            Ok(()) => {}
        }
    }
    if plan.text.is_some() {
        return if !s.settled {
            let why = "the patches have changed; it begins when they have stayed as they are for as long as spec.configuration.settle of the TalosCluster says (2 minutes where it says nothing, 15 where no patch is left)";
            Step::Stand(Reason::Waiting, why.to_owned())
        } else if let Some(why) = &s.refused {
            let message = format!(
                "{why}. No other machine is given it. Change or delete the patch; the same is tried again after 15 minutes"
            );
            Step::Stand(Reason::Refused, message)
        } else if let Some(why) = &s.blocked {
            Step::Stand(Reason::Waiting, why.clone())
        } else if s.lock_held {
            Step::Send
        } else {
            Step::AcquireLock
        };
    }
    if plan.entries == s.recorded {
        Step::Done
    } else {
        Step::Record(plan.entries.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(state: EntryState) -> ConfigurationEntry {
        ConfigurationEntry {
            map: "machine.sysctls".to_owned(),
            key: "a".to_owned(),
            value: "1".to_owned(),
            before: None,
            replaces: Vec::new(),
            found: None,
            patch: "p".to_owned(),
            state,
            boot_id: None,
        }
    }

    /// A machine that lacks an entry.
    fn lacks() -> Snapshot {
        Snapshot {
            recorded: Vec::new(),
            plan: Ok(Plan {
                entries: vec![entry(EntryState::Sending)],
                text: Some("machine: {}".to_owned()),
                effect: Effect::Live,
                trial: Trial::None,
                arrived: true,
            }),
            settled: true,
            intent: None,
            blocked: None,
            refused: None,
            lock_held: true,
            well: Ok(()),
            waited: Duration::ZERO,
            patience: Duration::from_secs(900),
            watched: Duration::ZERO,
        }
    }

    /// The same once it has it.
    fn has() -> Snapshot {
        Snapshot {
            recorded: vec![entry(EntryState::Sending)],
            plan: Ok(Plan {
                entries: vec![entry(EntryState::Applied)],
                text: None,
                effect: Effect::Live,
                trial: Trial::None,
                arrived: true,
            }),
            ..lacks()
        }
    }

    #[test]
    fn it_is_given_under_the_lock_and_only_when_nothing_stands_in_the_way() {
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
        let blocked = Snapshot {
            blocked: Some("worker-1 is not well".to_owned()),
            ..lacks()
        };
        for still in [early, blocked] {
            assert!(matches!(next(&still), Step::Stand(Reason::Waiting, _)));
        }
    }

    #[test]
    fn what_is_tried_is_kept_where_the_machine_is_well_and_else_no_more_tried() {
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
        let ill = Snapshot {
            well: Err("kube-apiserver not ready".to_owned()),
            ..tries.clone()
        };
        for waits in [early, ill.clone()] {
            assert!(matches!(next(&waits), Step::Wait(_)));
        }
        // It went back.
        let back = Plan {
            entries: vec![entry(EntryState::Tried)],
            effect: Effect::Tried,
            ..lacks().plan.unwrap()
        };
        let back = |of: Snapshot| Snapshot {
            plan: Ok(back.clone()),
            ..of
        };
        assert!(matches!(next(&back(ill)), Step::Wait(_)));
        let failed = vec![entry(EntryState::Failed)];
        assert_eq!(next(&back(tries)), Step::Record(failed));
    }

    #[test]
    fn an_overdue_call_is_settled_although_its_sender_is_still_running() {
        let intent = IntentFacts {
            call: crate::operation::facts::IntentCall::Other,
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
    fn an_entry_counts_only_once_its_machine_is_well_again() {
        assert_eq!(next(&has()), Step::Record(vec![entry(EntryState::Applied)]));
        let first = Snapshot {
            watched: Duration::from_secs(1),
            ..has()
        };
        assert!(matches!(next(&first), Step::Wait(_)));
        let ill = Snapshot {
            well: Err("its Node is not Ready".to_owned()),
            ..has()
        };
        let silent = Snapshot {
            plan: Err("its Talos API does not answer".to_owned()),
            ..ill.clone()
        };
        for ill in [ill, silent] {
            assert!(matches!(next(&ill), Step::Wait(_)));
            let late = Snapshot {
                waited: Duration::from_secs(900),
                ..ill
            };
            assert!(matches!(next(&late), Step::Stand(Reason::NotWell, _)));
        }
    }
}
