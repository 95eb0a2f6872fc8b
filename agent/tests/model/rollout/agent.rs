//! The modeled runner: it builds the inputs of the production decisions and executes their results.

use std::time::Duration;

use ichor_agent::reboot::BootOutcome;
use ichor_agent::reboot::decide::{Limits, Seen, Snapshot, Step, next};
use ichor_agent::remove::facts::{Answer, DrainFact, IntentFacts};
use ichor_api::conditions::IntentStep;
use ichor_api::operation::OperationPhase;
use ichor_api::reason::Reason;
use ichor_rollout::{Fleet, Health, Hold, Machine, State};

use super::world::{
    Agent, Entry, Lock, Node, Power, Removal, Rollout, Safeguard, Violation, World,
};

const FIRST_BOOT: &str = "1";
const TIMEOUT: Duration = Duration::from_secs(60);

impl Rollout {
    fn schedule(&self, world: &World) -> Fleet {
        let machine = |node: &Node| Machine {
            name: String::new(),
            control_plane: node.control_plane && self.has(Safeguard::Roles),
            state: match node.entry {
                _ if node.intent => State::Sending,
                Entry::Pending => State::Waiting,
                Entry::Started => State::Draining,
                Entry::Sent
                    if node.power == Power::Stopping
                        && self.has(Safeguard::KeepLockWhileStopping) =>
                {
                    State::Leaving
                }
                Entry::Sent => State::Booting,
                Entry::Complete { proves } => State::Healthy {
                    proves,
                    delaying: false,
                },
                Entry::Failed => State::Failed,
                Entry::Skipped => State::Skipped,
            },
            health: if node.is_ready() {
                Health::Available
            } else {
                Health::Unavailable
            },
            ..Machine::default()
        };
        let mut machines: Vec<_> = world.nodes.iter().map(machine).collect();
        if !self.has(Safeguard::Canary) {
            machines.push(machine(&Node {
                entry: Entry::Complete { proves: true },
                ..Node::default()
            }));
        }
        Fleet {
            machines,
            limit: self.limit + usize::from(!self.has(Safeguard::Limit)),
            hold: world.hold,
            rival: self.rival(world, Safeguard::Yield),
            change: ichor_rollout::Change::default(),
            closed: None,
            failing_checks: Some(Vec::new()),
            storage: Some(Ok(())),
            census: None,
            now: jiff::Timestamp::UNIX_EPOCH,
        }
    }

    fn rival(&self, world: &World, safeguard: Safeguard) -> Option<String> {
        (world.removal == Removal::Waiting && self.has(safeguard)).then(String::new)
    }

    fn snapshot(&self, world: &World, at: usize) -> Snapshot {
        let node = world.nodes[at];
        let answers = |boot_id: &str, running| {
            Seen::Machine(Box::new(Answer {
                boot_id: boot_id.to_owned(),
                running,
                ..Answer::default()
            }))
        };
        let intent = || IntentFacts {
            call: IntentStep::Reboot,
            member_id: None,
            node_id: None,
            boot_id: Some(FIRST_BOOT.to_owned()),
            never_sent: false,
            accepted: node.accepted,
            locked: false,
            seen_stopping: false,
            reboots: true,
            settle_due: !node.call_in_transit || !self.has(Safeguard::SettlingTime),
            sender_may_live: false,
        };
        let is_repair = node.entry != Entry::Sent && !node.is_ready();
        let is_blocked = node.drain_ran && self.blocked_drain == Some(at);
        Snapshot {
            machine: String::new(),
            shutdown: false,
            impossible: None,
            cancelled: world.hold == Some(Hold::Canceled),
            paused: world.hold == Some(Hold::Failed)
                || (world.hold == Some(Hold::Paused) && !is_repair),
            started: node.entry != Entry::Pending,
            skip: node.skip.then(String::new),
            gives_way: (node.drain_ran && self.schedule(world).may_drain(at).is_err())
                .then(String::new),
            lock_held: world.lock == Lock::Rollout,
            seen: match node.power {
                Power::FirstBoot => answers(FIRST_BOOT, true),
                Power::Stopping => answers(FIRST_BOOT, false),
                Power::Rebooting | Power::Dead => Seen::Silent(String::new()),
                Power::SecondBoot => answers("2", true),
            },
            node_ready: Some(node.is_ready()),
            member: Ok(()),
            static_pods: None,
            recovered: false,
            daemon_sets: ichor_agent::reboot::decide::DaemonSetFact::Ready,
            tries: false,
            staging: None,
            storage: None,
            install: ichor_agent::reboot::decide::InstallFact::Settled,
            boot: BootOutcome::Settled,
            checks: Vec::new(),
            intent: node.intent.then(|| (intent(), true)),
            left_boot: (node.entry == Entry::Sent).then(|| FIRST_BOOT.to_owned()),
            drained: node.drain_ran && !is_blocked,
            drain: if is_blocked {
                DrainFact::Blocked {
                    message: String::new(),
                }
            } else {
                DrainFact::Open
            },
            rival: self.rival(world, Safeguard::YieldDrain),
            forfeit_tried: false,
            waited: Duration::ZERO,
            away: if node.power == Power::Dead {
                TIMEOUT
            } else {
                Duration::ZERO
            },
            limits: Limits {
                begin: TIMEOUT,
                leave_boot: TIMEOUT,
                come_back: TIMEOUT,
            },
        }
    }

    /// The machines that the runner works on, in any order.
    pub fn runnable(&self, world: &World) -> Vec<usize> {
        let schedule = self.schedule(world);
        let mut all = schedule.candidates();
        all.retain(|&at| schedule.may_start(at).is_ok());
        all.extend((0..world.nodes.len()).filter(|&at| schedule.machines[at].state.is_in_flight()));
        all
    }

    /// Takes one step for one machine, with at most one write.
    pub fn step(&self, world: &mut World, at: usize) {
        let mut node = world.nodes[at];
        match next(&self.snapshot(world, at)) {
            Step::Paused if node.entry == Entry::Started => node.entry = Entry::Pending,
            Step::Skip(..) => {
                node.entry = Entry::Skipped;
                for other in &mut world.nodes {
                    if let Entry::Complete { proves } = &mut other.entry {
                        *proves = false;
                    }
                }
            }
            Step::Blocked(..) => node.entry = Entry::Pending,
            Step::Pause(cause) if cause.reason == Reason::NodeUnreachable => {
                world.hold = Some(Hold::Failed);
            }
            Step::AcquireLock | Step::Wait(..) | Step::AwaitStaticPods(..) => {
                let is_wanted =
                    || node.entry == Entry::Pending || self.schedule(world).keeps_lock();
                if matches!(world.lock, Lock::Free | Lock::Abandoned) && is_wanted() {
                    world.lock = Lock::Rollout;
                }
            }
            Step::Start => {
                world.forbid(
                    Violation::RemovalOvertaken,
                    world.removal == Removal::Waiting,
                );
                node.entry = Entry::Started;
            }
            Step::Drain => node.drain_ran = true,
            // After a crash, the runner may not know of another unsettled call.
            Step::Send => {
                node.intent = true;
                world.agent = Agent::WroteIntent(at);
            }
            Step::Paused => {}
            Step::Left { .. } if node.entry != Entry::Sent => node.entry = Entry::Sent,
            Step::Left { .. } | Step::WithdrawIntent(..) => {
                (node.intent, node.accepted) = (false, false);
            }
            Step::End {
                phase: OperationPhase::Complete,
                ..
            } => node.entry = Entry::Complete { proves: true },
            Step::End { .. } => node.entry = Entry::Failed,
            step @ (Step::Forfeit
            | Step::AwaitStaging(..)
            | Step::AwaitStorage(_)
            | Step::Install(_)
            | Step::AwaitDaemonSets(..)
            | Step::UncordonWhilePaused
            | Step::Pause(_)) => {
                unreachable!("{step:?} is not modeled")
            }
        }
        node.drain_ran &= node.entry == Entry::Started;
        world.nodes[at] = node;
    }

    /// Decides again, then sends the call or withdraws its intent.
    pub fn send(&self, world: &mut World, at: usize) {
        let snapshot = Snapshot {
            intent: None,
            ..self.snapshot(world, at)
        };
        let mut schedule = self.schedule(world);
        // Like the runner, assume that every machine in flight has received its call.
        for machine in schedule
            .machines
            .iter_mut()
            .filter(|m| m.state.is_in_flight())
        {
            machine.state = State::Leaving;
        }
        let is_allowed = next(&snapshot) == Step::Send && schedule.may_send(at).is_ok();
        if is_allowed || !self.has(Safeguard::Recheck) {
            self.check_call(world, at);
            world.nodes[at].call_in_transit = true;
            world.agent = Agent::AwaitsResponse(at);
        } else {
            let node = &mut world.nodes[at];
            (node.intent, node.drain_ran, node.entry) = (false, false, Entry::Pending);
            world.agent = Agent::Idle;
        }
    }

    pub fn release(&self, world: &mut World) {
        if !self.schedule(world).keeps_lock() || !self.has(Safeguard::KeepLock) {
            world.lock = Lock::Free;
        }
    }
}
