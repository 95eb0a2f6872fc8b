//! Everything that can happen during a rollout, and what must never result from it.

use ichor_rollout::Hold;
use stateright::{Model, Property};

use super::world::{
    Agent, Entry, Fault, Lock, Node, Power, Removal, Rollout, Safeguard, Violation, World,
};

pub const SAFE: &str = "no guarantee is violated";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Step(usize),
    Send(usize),
    Release,
    Deliver(usize),
    DropCall(usize),
    Power(usize, Power),
    Break(usize),
    LoseResponse,
    Crash,
    ExpireLease,
    Hold(Hold),
    Resume,
    Skip(usize),
    Removal(Removal),
}

impl Action {
    fn fault(self) -> Option<Fault> {
        match self {
            Self::Crash => Some(Fault::Crash),
            Self::LoseResponse => Some(Fault::LostResponse),
            Self::Break(_) | Self::Power(_, Power::Dead) => Some(Fault::Worker),
            Self::Hold(_) => Some(Fault::Person),
            _ => None,
        }
    }
}

impl Rollout {
    /// Checks a call against the true state of the machines.
    pub fn check_call(&self, world: &mut World, at: usize) {
        let node = world.nodes[at];
        world.forbid(
            Violation::CalledTwice,
            node.call_in_transit || node.power != Power::FirstBoot,
        );
        world.forbid(Violation::CalledWithoutLock, world.lock != Lock::Rollout);
        let down =
            world.count(|n| n.entry != Entry::Skipped && (n.is_taken_down() || !n.is_ready()));
        world.forbid(
            Violation::BeyondLimit,
            !node.control_plane && !node.broken && down >= self.limit,
        );
    }

    fn check_state(&self, world: &mut World) {
        let is_disrupted =
            |n: Node| n.entry == Entry::Started || (n.is_taken_down() && n.entry != Entry::Skipped);
        let several = world.count(is_disrupted) > 1;
        let control_planes = world.count(|n| n.control_plane && n.is_taken_down())
            + usize::from(world.removal == Removal::Running);
        world.forbid(Violation::TwoControlPlanesDown, control_planes > 1);
        if several {
            world.forbid(
                Violation::ControlPlaneNotAlone,
                world.count(|n| n.control_plane && is_disrupted(n)) > 0,
            );
            world.forbid(
                Violation::BeyondLimit,
                world.count(|n| is_disrupted(n) && !n.broken) > self.limit,
            );
            world.forbid(
                Violation::NoCanary,
                world.count(|n| n.power == Power::SecondBoot) == 0,
            );
        }
    }
}

fn machine_actions(world: &World, at: usize, actions: &mut Vec<Action>) {
    let node = world.nodes[at];
    if node.call_in_transit {
        actions.push(Action::Deliver(at));
        if world.agent != Agent::AwaitsResponse(at) {
            actions.push(Action::DropCall(at));
        }
    }
    match node.power {
        Power::FirstBoot if !node.control_plane && !node.broken => actions.push(Action::Break(at)),
        Power::Stopping => actions.push(Action::Power(at, Power::Rebooting)),
        Power::Rebooting => {
            actions.push(Action::Power(at, Power::SecondBoot));
            if !node.control_plane {
                actions.push(Action::Power(at, Power::Dead));
            }
        }
        Power::Dead => actions.push(Action::Skip(at)),
        _ => {}
    }
}

impl Model for Rollout {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        let node = |at| Node {
            control_plane: at >= self.workers,
            ..Node::default()
        };
        vec![World {
            nodes: (0..self.workers + self.control_planes).map(node).collect(),
            ..World::default()
        }]
    }

    fn actions(&self, world: &World, actions: &mut Vec<Action>) {
        match world.agent {
            Agent::Idle => {
                actions.extend(self.runnable(world).into_iter().map(Action::Step));
                if matches!(world.lock, Lock::Rollout | Lock::Abandoned) {
                    actions.push(Action::Release);
                }
            }
            Agent::WroteIntent(at) => actions.push(Action::Send(at)),
            Agent::AwaitsResponse(_) => actions.push(Action::LoseResponse),
        }
        actions.push(Action::Crash);
        for at in 0..world.nodes.len() {
            machine_actions(world, at, actions);
        }
        match world.hold {
            None => actions.extend([Hold::Paused, Hold::Canceled].map(Action::Hold)),
            Some(Hold::Paused | Hold::Failed) => actions.push(Action::Resume),
            Some(Hold::Canceled) => {}
        }
        let no_control_plane =
            |is: fn(Node) -> bool| world.count(|n| n.control_plane && is(n)) == 0;
        if world.lock == Lock::Abandoned
            && no_control_plane(|n| n.call_in_transit || n.power == Power::Stopping)
        {
            actions.push(Action::ExpireLease);
        }
        match world.removal {
            Removal::NotRequested => actions.push(Action::Removal(Removal::Waiting)),
            // The lock checks for unsettled intents, and the removal checks etcd's health.
            Removal::Waiting
                if world.lock == Lock::Free && no_control_plane(|n| n.intent || !n.is_ready()) =>
            {
                actions.push(Action::Removal(Removal::Running));
            }
            Removal::Running => actions.push(Action::Removal(Removal::Done)),
            Removal::Waiting | Removal::Done => {}
        }
        let is_possible = |fault| world.faults < self.budget && self.faults.contains(&fault);
        actions.retain(|action| action.fault().is_none_or(is_possible));
    }

    fn next_state(&self, before: &World, action: Action) -> Option<World> {
        let mut world = before.clone();
        world.faults += u8::from(action.fault().is_some());
        match action {
            Action::Step(at) => self.step(&mut world, at),
            Action::Send(at) => self.send(&mut world, at),
            Action::Release => self.release(&mut world),
            Action::Deliver(at) => {
                let node = &mut world.nodes[at];
                (node.call_in_transit, node.power) = (false, Power::Stopping);
                if world.agent == Agent::AwaitsResponse(at) {
                    (node.accepted, world.agent) = (true, Agent::Idle);
                }
            }
            Action::DropCall(at) => world.nodes[at].call_in_transit = false,
            Action::Power(at, power) => world.nodes[at].power = power,
            Action::Break(at) => world.nodes[at].broken = true,
            Action::LoseResponse => world.agent = Agent::Idle,
            Action::Crash => {
                world.agent = Agent::Idle;
                if world.lock == Lock::Rollout {
                    world.lock = Lock::Abandoned;
                }
                for node in &mut world.nodes {
                    (node.drain_ran, node.accepted) = (false, false);
                    node.intent &= self.has(Safeguard::StoredIntent);
                }
            }
            Action::ExpireLease => world.lock = Lock::Free,
            Action::Hold(hold) => world.hold = Some(hold),
            Action::Resume => world.hold = None,
            Action::Skip(at) => world.nodes[at].skip = true,
            Action::Removal(removal) => {
                world.removal = removal;
                match removal {
                    Removal::Running => world.lock = Lock::Removal,
                    Removal::Done => world.lock = Lock::Free,
                    Removal::NotRequested | Removal::Waiting => {}
                }
            }
        }
        (world != *before).then(|| {
            self.check_state(&mut world);
            world
        })
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always(SAFE, |_, world| world.violation.is_none()),
            Property::<Self>::sometimes("the window fills", |model, world| {
                world.count(|n| n.is_taken_down() && !n.broken) == model.limit.min(model.workers)
            }),
            Property::<Self>::sometimes(
                "everything finishes despite the faults",
                |model, world| {
                    world.faults == model.budget
                        && world.removal == Removal::Done
                        && world.count(|n| !matches!(n.entry, Entry::Complete { .. })) == 0
                },
            ),
        ]
    }
}
