//! The model's state: hosts and their etcd, API objects, the Lease, the agents' tasks and the calls
//! in flight. Every value is small and comparable.
//!
//! Times are ages in ticks, capped where a higher value makes no difference, which keeps the state
//! space finite. Each process tracks its own ages, and only for what it has observed.

use std::time::Duration;

use ichor_lock::protocol::{Observation, Tenure};
use ichor_lock::{Durations, Holder, LeaseRecord, Operation};

/// The maximum number of hosts.
pub const HOSTS: usize = 4;

/// One tick is one second to the protocol. Only the order of the durations matters: a holder trusts
/// its hold for the tick of its renewal, and others wait 2 ticks. A permit follows its intent
/// within 1 tick, and the call is sent in the tick of its permit.
pub fn durations() -> Durations {
    Durations {
        lease: Duration::from_secs(2),
        renew: Duration::from_secs(1),
        intent_to_renew: Duration::from_secs(1),
        send_within: Duration::ZERO,
        margin: Duration::from_secs(1),
        longest: Duration::from_secs(2),
        answer: Duration::from_secs(1),
    }
}

/// How long a call may take, and how long after its intent was first seen it is settled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Timing {
    /// A call takes effect within this many ticks after it is sent, or never.
    pub deadline: u8,
    /// The deadline plus the settling time.
    pub settle: u8,
}

impl Timing {
    /// Uses a settling time longer than the delay between an intent and its call.
    pub const fn new(deadline: u8) -> Self {
        Self {
            deadline,
            settle: deadline + 2,
        }
    }
}

/// A machine that is unreachable for this many ticks counts as dead and as long unhealthy.
pub const DEAD: u8 = 2;
/// A reset that is not seen to start within this many ticks counts as not started.
pub const NOT_STARTED: u8 = 2;
/// How many ticks a removal holds the lock while a reset machine is unreachable.
pub const WIPE_WAIT: u8 = 2;

/// The clock's reading that ages are counted back from.
const NOW: Duration = Duration::from_secs(1_000);

/// The clock's reading `age` ticks ago.
pub fn ago(age: u8) -> Duration {
    NOW.saturating_sub(Duration::from_secs(age.into()))
}

/// The clock's reading now.
pub fn now() -> Duration {
    NOW
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Power {
    Up,
    /// Rebooting, which takes at least one tick.
    Booting {
        done: bool,
    },
    Off,
}

/// Stands for any pod that no longer exists.
pub const NO_POD: u8 = 9;

/// A machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Host {
    pub power: Power,
    pub boot: u8,
    /// Whether it has a configuration. Without one, it is in maintenance mode.
    pub configured: bool,
    /// Its etcd has data.
    pub data: bool,
    /// It left etcd during this boot, so Talos does not restart etcd until the next boot.
    pub stopped: bool,
    /// The member that its etcd runs as.
    pub member: Option<u8>,
    /// A reset sequence is running.
    pub resetting: bool,
    /// Resets that took effect in this boot.
    pub resets: u8,
    /// Ticks since it became unreachable.
    pub quiet: u8,
}

/// The call that an intent or a message represents.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Kind {
    Leave(u8),
    Remove(u8),
    Reset,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Intent {
    pub kind: Kind,
    /// The machine's boot when the intent was written, if it responded.
    pub boot: Option<u8>,
    /// The pod that wrote it: an agent's, or [`NO_POD`].
    pub pod: u8,
    /// Whether that pod reports another container than the one that wrote the intent.
    pub has_restarted: bool,
}

/// Steps that are done, as bits.
pub const LEAVE: u8 = 1;
pub const RESET: u8 = 2;
pub const CONFIRM: u8 = 4;
/// The reset was seen to stop the machine's services.
pub const STOPPED: u8 = 8;

/// A TalosMachine that is being deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Object {
    pub host: usize,
    pub gone: bool,
    pub done: u8,
    pub leave_boot: Option<u8>,
    pub leave_by_id: bool,
    /// The recorded member.
    pub member: Option<u8>,
    pub intent: Option<Intent>,
    pub skip_reset: bool,
    /// The wipe was not confirmed.
    pub not_wiped: bool,
}

/// A task's record of holding the lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Hold {
    /// Whether the Lease's transition count is unchanged since this hold was acquired. The count
    /// only grows, so equality is all that matters.
    pub latest: bool,
    /// Ticks since the last renewal was sent.
    pub renewed: u8,
}

/// A task's position in the sequence of an irreversible call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum At {
    /// Between two passes.
    Idle,
    /// The rules passed without the lock, which is taken next.
    Passed,
    /// The intent is written.
    Intended(Kind),
    /// The lock was renewed for the call, and its preconditions were read again.
    Looked(Kind),
    /// The permit was consumed. The send comes next.
    Begun(Kind),
    /// Waiting for the response.
    Calling,
}

/// One agent's in-memory state for one removal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Task {
    pub at: At,
    pub hold: Option<Hold>,
    /// Ticks since the intent's mark was taken.
    pub mark: u8,
    /// Ticks since the permit's own renewal was sent. Later renewals do not reset it.
    pub permit: u8,
    /// Another writer changed the object since this task's last write.
    pub overtaken: bool,
    /// Ticks since the stored intent was first seen.
    pub intent_seen: Option<u8>,
    pub never_sent: bool,
    pub accepted: bool,
    pub locked: bool,
    /// Ticks since the machine was first seen still running, or unreachable, under a reset intent.
    pub running_on: Option<u8>,
    pub silent: Option<u8>,
    pub forfeit_tried: bool,
}

impl Task {
    pub fn new() -> Self {
        Self {
            at: At::Idle,
            hold: None,
            mark: 0,
            permit: 0,
            overtaken: false,
            intent_seen: None,
            never_sent: false,
            accepted: false,
            locked: false,
            running_on: None,
            silent: None,
            forfeit_tried: false,
        }
    }
}

/// An agent process, one task for each removal.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Agent {
    pub pod: u8,
    pub tasks: Vec<Task>,
    /// Ticks for which this process has seen the Lease unchanged.
    pub lease_seen: Option<u8>,
}

/// A call in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Message {
    pub object: usize,
    pub kind: Kind,
    /// The boot that the call was sent to. A connection does not survive a reboot.
    pub boot: u8,
    pub age: u8,
    pub done: bool,
    /// Whether the machine was reachable when the intent was written.
    pub answered: bool,
    /// Talos accepted the call, then reported that another sequence was running.
    pub locked: bool,
    /// The agent that waits for the response.
    pub caller: Option<usize>,
}

/// The Lease's holder: a removal and an agent's pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Held {
    pub object: usize,
    pub pod: u8,
}

/// The number of faults of each kind that may still occur.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Budget {
    /// Agents that are killed and started again, in the same pod.
    pub crashes: u8,
    /// Agents that are killed and started again in another pod.
    pub replaced: u8,
    /// Responses that are lost.
    pub lost: u8,
    /// Power cycles of a machine that is being removed.
    pub cycles: u8,
    /// Machines being removed that lose power and stay off, unless `on` allows otherwise.
    pub off: u8,
    /// Machines that are powered on again.
    pub on: u8,
    /// Other voters that fail.
    pub failures: u8,
    /// Resets that are accepted and do not start, or start and fail.
    pub resets: u8,
    /// Consents to release a machine without a wipe.
    pub consents: u8,
}

/// A violated invariant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Broken {
    /// An Ichor operation caused etcd to lose quorum.
    Quorum,
    /// A healthy voter was removed below the declared count.
    DeclaredCount,
    /// A leave removed a different member than its intent named.
    OtherMember,
    /// A reset started on a machine whose member was listed.
    ResetOfMember,
    /// A second reset started in one boot.
    SecondReset,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct World {
    pub hosts: [Host; HOSTS],
    /// Members as listed: ID and host. All of them vote.
    pub members: Vec<(u8, usize)>,
    pub next_member: u8,
    pub objects: Vec<Object>,
    pub held: Option<Held>,
    pub agents: Vec<Agent>,
    pub messages: Vec<Message>,
    pub budget: Budget,
    pub timing: Timing,
    pub broken: Option<Broken>,
}

impl World {
    /// Four healthy control planes of which the first `removals` are being deleted.
    pub fn new(agents: usize, removals: usize, budget: Budget, timing: Timing) -> Self {
        let id = |host: usize| u8::try_from(host + 1).unwrap_or(u8::MAX);
        Self {
            hosts: std::array::from_fn(|host| Host {
                power: Power::Up,
                boot: 0,
                configured: true,
                data: true,
                stopped: false,
                member: Some(id(host)),
                resetting: false,
                resets: 0,
                quiet: 0,
            }),
            members: (0..HOSTS).map(|host| (id(host), host)).collect(),
            next_member: id(HOSTS),
            objects: (0..removals)
                .map(|host| Object {
                    host,
                    gone: false,
                    done: 0,
                    leave_boot: None,
                    leave_by_id: false,
                    member: Some(id(host)),
                    intent: None,
                    skip_reset: false,
                    not_wiped: false,
                })
                .collect(),
            held: None,
            agents: (0..agents)
                .map(|agent| Agent {
                    pod: u8::try_from(agent).unwrap_or(u8::MAX),
                    tasks: vec![Task::new(); removals],
                    lease_seen: None,
                })
                .collect(),
            messages: Vec::new(),
            budget,
            timing,
            broken: None,
        }
    }

    /// Whether the machine runs its etcd as `id`.
    pub fn votes(&self, id: u8, host: usize) -> bool {
        let host = &self.hosts[host];
        host.power == Power::Up && host.configured && !host.resetting && host.member == Some(id)
    }

    pub fn has_quorum(&self) -> bool {
        let up = self
            .members
            .iter()
            .filter(|(id, host)| self.votes(*id, *host))
            .count();
        up > self.members.len() / 2
    }

    pub fn is_listed(&self, id: u8) -> bool {
        self.members.iter().any(|(member, _)| *member == id)
    }

    pub fn task(&mut self, agent: usize, object: usize) -> &mut Task {
        &mut self.agents[agent].tasks[object]
    }

    /// Changes an object's status as `agent`, which invalidates the version that others have read.
    pub fn write(&mut self, agent: usize, object: usize, change: impl FnOnce(&mut Object)) {
        let before = self.objects[object].intent;
        change(&mut self.objects[object]);
        let after = self.objects[object].intent;
        for (number, other) in self.agents.iter_mut().enumerate() {
            let task = &mut other.tasks[object];
            if number != agent {
                task.overtaken = true;
            }
            if before != after {
                task.intent_seen = None;
                task.running_on = None;
                task.silent = None;
                if number != agent {
                    task.never_sent = false;
                    task.accepted = false;
                    task.locked = false;
                }
            }
        }
        self.agents[agent].tasks[object].overtaken = false;
    }

    /// Writes `held` to the Lease, which restarts every observer's wait.
    pub fn write_lease(&mut self, held: Option<Held>) {
        self.held = held;
        for agent in &mut self.agents {
            agent.lease_seen = None;
        }
    }

    /// The Lease as the protocol reads it, with the latest transition count.
    pub fn lease(&self) -> LeaseRecord {
        LeaseRecord {
            uid: "lease".into(),
            resource_version: "latest".into(),
            holder: self
                .held
                .map(|held| holder(held.object, held.pod).to_string()),
            duration: Some(durations().lease),
            transitions: LATEST,
            ..LeaseRecord::default()
        }
    }

    /// `agent`'s observation of the Lease.
    pub fn observed(&self, agent: usize) -> Option<Observation> {
        self.agents[agent].lease_seen.map(|age| Observation {
            record: self.lease(),
            since: ago(age),
        })
    }

    /// Converts a task's hold to the protocol's type.
    pub fn tenure(&self, agent: usize, object: usize, hold: Hold) -> Tenure {
        Tenure {
            uid: "lease".into(),
            transitions: if hold.latest { LATEST } else { LATEST - 1 },
            holder: holder(object, self.agents[agent].pod),
        }
    }

    /// Clears the state that no longer affects behavior.
    pub fn essence(mut self) -> Self {
        for host in &mut self.hosts {
            if !host.configured {
                // No call was or will be sent to this boot.
                host.boot = 0;
            }
        }
        for (number, object) in self.objects.iter_mut().enumerate() {
            if object.done & LEAVE != 0 {
                object.leave_by_id = false;
            }
            if object.done & CONFIRM != 0 {
                object.leave_boot = None;
            }
            if object.gone {
                object.done = 0;
            }
            for agent in &mut self.agents {
                let task = &mut agent.tasks[number];
                if matches!(task.at, At::Idle | At::Passed) {
                    task.overtaken = false;
                }
                if object.intent.is_none() {
                    task.never_sent = false;
                    task.accepted = false;
                    task.locked = false;
                }
                if object.gone && task.hold.is_none() && task.at == At::Idle {
                    *task = Task::new();
                }
            }
        }
        self.messages
            .retain(|message| !message.done || message.caller.is_some());
        self.messages.sort_unstable();
        self.members.sort_unstable();
        self
    }

    /// The canonical form of the states that differ from this one only in the order of the agents
    /// or of the machines being removed.
    pub fn representative(self) -> Self {
        let mut least = self;
        if least.agents.len() == 2 {
            least = least.agents_swapped().min(least);
        }
        if least.objects.len() == 2 {
            let mut other = least.removals_swapped();
            if other.agents.len() == 2 {
                other = other.agents_swapped().min(other);
            }
            least = other.min(least);
        }
        least
    }

    fn agents_swapped(&self) -> Self {
        let mut world = self.clone();
        let other = |pod: u8| if pod == NO_POD { pod } else { 1 - pod };
        world.agents.swap(0, 1);
        for agent in &mut world.agents {
            agent.pod = other(agent.pod);
        }
        for intent in world.objects.iter_mut().filter_map(|o| o.intent.as_mut()) {
            intent.pod = other(intent.pod);
        }
        if let Some(held) = &mut world.held {
            held.pod = other(held.pod);
        }
        for message in &mut world.messages {
            message.caller = message.caller.map(|agent| 1 - agent);
        }
        world.messages.sort_unstable();
        world
    }

    fn removals_swapped(&self) -> Self {
        // The removals use the first two hosts and, initially, the first two members.
        let id = |id: u8| match id {
            1 => 2,
            2 => 1,
            id => id,
        };
        let number = |number: usize| if number < 2 { 1 - number } else { number };
        let kind = |kind: Kind| match kind {
            Kind::Leave(member) => Kind::Leave(id(member)),
            Kind::Remove(member) => Kind::Remove(id(member)),
            Kind::Reset => Kind::Reset,
        };
        let mut world = self.clone();
        world.hosts.swap(0, 1);
        for host in &mut world.hosts {
            host.member = host.member.map(id);
        }
        for (member, host) in &mut world.members {
            (*member, *host) = (id(*member), number(*host));
        }
        world.members.sort_unstable();
        world.objects.swap(0, 1);
        for object in &mut world.objects {
            object.host = number(object.host);
            object.member = object.member.map(id);
            if let Some(intent) = &mut object.intent {
                intent.kind = kind(intent.kind);
            }
        }
        if let Some(held) = &mut world.held {
            held.object = number(held.object);
        }
        for agent in &mut world.agents {
            agent.tasks.swap(0, 1);
            for task in &mut agent.tasks {
                task.at = match task.at {
                    At::Intended(of) => At::Intended(kind(of)),
                    At::Looked(of) => At::Looked(kind(of)),
                    At::Begun(of) => At::Begun(kind(of)),
                    at => at,
                };
            }
        }
        for message in &mut world.messages {
            message.object = number(message.object);
            message.kind = kind(message.kind);
        }
        world.messages.sort_unstable();
        world
    }

    /// Advances time by one tick.
    pub fn tick(&mut self) {
        for host in &mut self.hosts {
            match &mut host.power {
                Power::Up => host.quiet = 0,
                Power::Booting { done } => {
                    *done = true;
                    host.quiet = (host.quiet + 1).min(DEAD);
                }
                Power::Off => host.quiet = (host.quiet + 1).min(DEAD),
            }
        }
        let settle = self.timing.settle;
        for agent in &mut self.agents {
            if let Some(age) = &mut agent.lease_seen {
                *age = (*age + 1).min(2);
            }
            for task in &mut agent.tasks {
                // These ages matter only during the steps that they limit.
                match task.at {
                    At::Intended(_) => task.mark = (task.mark + 1).min(2),
                    At::Looked(_) => task.permit = 1,
                    _ => {}
                }
                if let Some(hold) = &mut task.hold {
                    hold.renewed = 1;
                }
                let older = |age: &mut Option<u8>, most: u8| {
                    *age = age.map(|age| (age + 1).min(most));
                };
                older(&mut task.intent_seen, settle);
                older(&mut task.running_on, NOT_STARTED);
                older(&mut task.silent, WIPE_WAIT);
            }
        }
        for message in &mut self.messages {
            // The age no longer matters once the call has taken effect.
            message.age = if message.done { 0 } else { message.age + 1 };
        }
        let deadline = self.timing.deadline;
        self.messages
            .retain(|message| message.age <= deadline || message.done);
    }
}

const LATEST: i64 = 7;

/// The removal of object number `object`.
pub fn operation(object: usize) -> Operation {
    Operation {
        kind: "TalosMachine".into(),
        name: format!("cp-{object}"),
        namespace: "prod".into(),
        uid: format!("uid-{object}"),
        purpose: "removal".into(),
    }
}

pub fn holder(object: usize, pod: u8) -> Holder {
    Holder {
        operation: operation(object),
        instance: format!("pod-{pod}"),
    }
}

/// A state in one line, for counterexamples.
impl std::fmt::Display for World {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let members: Vec<String> = self
            .members
            .iter()
            .map(|(id, host)| format!("{id}@{host}"))
            .collect();
        write!(f, "[{}]", members.join(" "))?;
        for (number, object) in self.objects.iter().enumerate() {
            let host = &self.hosts[object.host];
            write!(
                f,
                " o{number}(done {:03b} {:?}{} {:?} boot {} {:?}{})",
                object.done,
                object.intent.map(|intent| intent.kind),
                if object.gone { " gone" } else { "" },
                host.power,
                host.boot,
                host.member,
                if host.resetting { " resetting" } else { "" },
            )?;
        }
        for agent in &self.agents {
            for task in &agent.tasks {
                let held = task.hold.map(|hold| (hold.latest, hold.renewed));
                write!(
                    f,
                    " p{}({:?} {held:?} seen {:?})",
                    agent.pod, task.at, task.intent_seen
                )?;
            }
        }
        for message in &self.messages {
            write!(
                f,
                " m{}({:?} {}{})",
                message.object,
                message.kind,
                message.age,
                if message.done { " done" } else { "" }
            )?;
        }
        if let Some(broken) = self.broken {
            write!(f, " {broken:?}")?;
        }
        Ok(())
    }
}
