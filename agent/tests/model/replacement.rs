//! Model-checks `approve --replace-member` with the production decision and rule.
//!
//! Meanwhile, the agent crashes, calls are lost, other members fail and recover, and someone puts
//! the old disk back. The assumptions about the lock and about calls are those of the rollout model.

use std::time::Duration;

use ichor_agent::join::decide::{Found, OldMember, Snapshot, Step, next};
use ichor_agent::remove::facts::IntentFacts;
use ichor_api::conditions::{IntentStep, JoiningReason};
use ichor_rules::etcd::replacement::dead_member;
use ichor_rules::etcd::{Health, ListedMember, LiveEtcd, Member, Members, Target};
use stateright::{Checker as _, Model, Property};

use crate::explore::reachability;

const SAFE: &str = "only a dead member is removed, and only then does the machine join";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Disk {
    #[default]
    Empty,
    Old,
    Joined,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Call {
    InFlight,
    Ended,
    Expired,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct State {
    disk: Disk,
    peers_down: u64,
    is_removed: bool,
    has_failed: bool,
    has_lock: bool,
    call: Option<Call>,
    is_violated: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Action {
    Pass,
    Crash,
    Arrive,
    Lose,
    Time,
    Fail,
    Recover,
    SwapDisk,
}

#[derive(Clone, Copy)]
struct Replacement {
    peers: u64,
    has_rule: bool,
}

impl Replacement {
    fn has_quorum(self, s: &State) -> bool {
        let healthy = self.peers - s.peers_down + u64::from(s.disk == Disk::Old && !s.is_removed);
        healthy * 2 > self.peers + u64::from(!s.is_removed)
    }

    /// Member 0 is the old one.
    fn is_allowed(self, s: &State) -> bool {
        let member = |id: u64| Member {
            listed: ListedMember {
                id,
                name: id.to_string(),
                peer_urls: vec![],
                learner: false,
            },
            machine: Some(id.to_string()),
            health: if id > s.peers_down || (id == 0 && s.disk == Disk::Old) {
                Health::Healthy
            } else {
                Health::Unhealthy(String::new())
            },
        };
        let all = (0..=self.peers).map(member).collect();
        let etcd = LiveEtcd::Listed(Members {
            leader: Some(self.peers),
            all,
            alarms: vec![],
        });
        let target = Target {
            machine: "0",
            member_id: Some(0),
            unhealthy_long: s.has_failed,
        };
        !self.has_rule || dead_member(&etcd, target).passes()
    }

    fn decide(self, s: &State) -> Step {
        let intent = s.call.map(|call| IntentFacts {
            call: IntentStep::ReplaceMember,
            member_id: Some(0),
            node_id: None,
            boot_id: None,
            never_sent: false,
            accepted: false,
            locked: false,
            seen_stopping: false,
            reboots: false,
            settle_due: call == Call::Expired,
            sender_may_live: false,
        });
        let (old_member, is_allowed) = match (self.has_quorum(s), s.is_removed) {
            (false, _) => (OldMember::Unknown, false),
            (true, false) => (OldMember::Listed(0), self.is_allowed(s)),
            (true, true) => (OldMember::Absent, s.peers_down == 0),
        };
        next(&Snapshot {
            asked: true,
            found: match s.disk {
                Disk::Empty => Found::Waits {
                    fingerprint: String::new(),
                },
                disk => Found::Joined {
                    complete: disk == Disk::Joined || !s.is_removed,
                },
            },
            given: false,
            intent: intent.map(|intent| (intent, true)),
            refused: (!is_allowed).then(|| (JoiningReason::EtcdUnhealthy, String::new())),
            old_member,
            lock_held: s.has_lock,
            waited: Duration::ZERO,
            patience: Duration::from_mins(15),
        })
    }

    fn pass(self, s: &mut State) {
        let is_calm = s.has_lock && s.disk == Disk::Empty && s.peers_down == 0 && s.call.is_none();
        match self.decide(s) {
            Step::AcquireLock | Step::Wait(..) => s.has_lock = true,
            Step::Done | Step::Blocked(..) => s.has_lock = false,
            Step::RemoveMember(id) => {
                s.is_violated |= !(is_calm && s.has_failed && id == 0);
                s.call = Some(Call::InFlight);
            }
            Step::Send => {
                s.is_violated |= !(is_calm && s.is_removed);
                s.disk = Disk::Joined;
            }
            Step::Settle(..) => s.is_violated |= s.call.take() == Some(Call::InFlight),
        }
    }
}

impl Model for Replacement {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, _: &State, actions: &mut Vec<Action>) {
        use Action::{Arrive, Crash, Fail, Lose, Pass, Recover, SwapDisk, Time};
        actions.extend([Pass, Crash, Arrive, Lose, Time, Fail, Recover, SwapDisk]);
    }

    fn next_state(&self, before: &State, action: Action) -> Option<State> {
        let mut s = before.clone();
        match (action, s.call, s.disk) {
            (Action::Pass, ..) => self.pass(&mut s),
            (Action::Crash, ..) => (s.has_lock, s.has_failed) = (false, false),
            (Action::Arrive, Some(Call::InFlight), _) if self.has_quorum(&s) => {
                (s.is_removed, s.call) = (true, Some(Call::Ended));
            }
            (Action::Lose, Some(Call::InFlight), _) => s.call = Some(Call::Ended),
            (Action::Time, Some(Call::Ended), _) => s.call = Some(Call::Expired),
            (Action::Time, _, Disk::Empty) => s.has_failed = true,
            (Action::Fail, ..) if s.peers_down < self.peers => s.peers_down += 1,
            (Action::Recover, ..) => s.peers_down = s.peers_down.checked_sub(1)?,
            (Action::SwapDisk, _, Disk::Empty) => (s.disk, s.has_failed) = (Disk::Old, false),
            (Action::SwapDisk, _, Disk::Old) => s.disk = Disk::Empty,
            _ => return None,
        }
        Some(s)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![Property::always(SAFE, |_, s: &State| !s.is_violated)]
    }
}

#[test]
fn only_a_dead_member_is_replaced_and_the_machine_can_always_join() {
    for peers in [2, 4] {
        let model = Replacement {
            peers,
            has_rule: true,
        };
        model.checker().spawn_bfs().join().assert_properties();
        reachability(&model, |_, s| s.disk == Disk::Joined).unwrap();
        let unchecked = Replacement {
            peers,
            has_rule: false,
        };
        assert!(
            unchecked
                .checker()
                .spawn_bfs()
                .join()
                .discovery(SAFE)
                .is_some()
        );
    }
}
