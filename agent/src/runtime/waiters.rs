//! The operations that wait for a cluster lock, and the order in which they get it.
//!
//! Only the leader works, so the queue is in memory. It decides the order, and never safety.

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use ichor_lock::Operation;

/// From the most to the least urgent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Priority {
    /// Follows a call that was already sent, or keeps or reverts a configuration trial.
    InFlight,
    /// Reboots a machine that is unavailable.
    Repair,
    Join,
    /// The machine has left etcd.
    FinishingRemoval,
    FailedMemberRemoval,
    ControlPlaneRemoval,
    WorkerRemoval,
    Reboot,
    Upgrade,
    Configuration,
}

struct Waiter {
    operation: Operation,
    cluster: String,
    priority: Priority,
    asked_at: Duration,
    /// A blocked drain has yielded to this waiter.
    goes_first: bool,
}

impl Waiter {
    fn describe(&self) -> String {
        let purpose = match self.operation.purpose.as_str() {
            "configure" => "configuration",
            purpose => purpose,
        };
        let name = &self.operation.name;
        match self.operation.kind.as_str() {
            "TalosMachine" => format!("the {purpose} of {name}"),
            kind => format!("the {purpose} of {kind} {name}"),
        }
    }
}

/// One request for the lock.
#[derive(Clone, Copy)]
pub struct Ticket<'a> {
    pub operation: &'a Operation,
    pub cluster: &'a str,
    pub priority: Priority,
    pub now: Duration,
}

pub struct Waiters {
    /// By operation, and by the machine of a rollout.
    queue: BTreeMap<(String, String), Waiter>,
    /// The UID of each blocked drain's operation, and a waiter that it has yielded to.
    yielded: HashSet<(String, String)>,
    /// A waiter that has not asked again within this time no longer counts.
    patience: Duration,
}

impl Waiters {
    pub fn new(patience: Duration) -> Self {
        Self {
            queue: BTreeMap::new(),
            yielded: HashSet::new(),
            patience,
        }
    }

    pub fn join(&mut self, ticket: Ticket<'_>, part: &str) {
        let key = (ticket.operation.to_string(), part.to_owned());
        let waiter = Waiter {
            operation: ticket.operation.clone(),
            cluster: ticket.cluster.to_owned(),
            priority: ticket.priority,
            asked_at: ticket.now,
            goes_first: self.queue.get(&key).is_some_and(|waiter| waiter.goes_first),
        };
        self.queue.insert(key, waiter);
    }

    /// Returns whether the operation was waiting.
    pub fn leave(&mut self, operation: &Operation, part: &str) -> bool {
        self.queue
            .remove(&(operation.to_string(), part.to_owned()))
            .is_some()
    }

    pub fn forget(&mut self, uid: &str) {
        self.queue.retain(|_, waiter| waiter.operation.uid != uid);
        self.yielded.retain(|(drain, _)| drain != uid);
    }

    /// Describes the waiter that gets the lock before `ticket`, if there is one.
    pub fn ahead(&mut self, ticket: Ticket<'_>) -> Option<String> {
        let own = ticket.operation.to_string();
        let goes_first = self
            .queue
            .iter()
            .any(|((name, _), w)| *name == own && w.goes_first);
        let rank =
            |priority, goes_first: bool| (priority != Priority::InFlight, !goes_first, priority);
        let first = self
            .others(ticket)
            .min_by_key(|w| rank(w.priority, w.goes_first))?;
        (rank(first.priority, first.goes_first) < rank(ticket.priority, goes_first))
            .then(|| first.describe())
    }

    /// Lets one waiter of any priority pass a drain that stays blocked, because its work may be
    /// what unblocks the drain. Each waiter passes once.
    pub fn pass(&mut self, drain: Ticket<'_>) -> Option<String> {
        let pair = |w: &Waiter| (drain.operation.uid.clone(), w.operation.to_string());
        let passed = self.yielded.clone();
        let next = self
            .others(drain)
            .filter(|w| !passed.contains(&pair(w)))
            .min_by_key(|w| w.priority)?;
        let (description, pair) = (next.describe(), pair(next));
        // A rollout has several places in the queue.
        for ((operation, _), waiter) in &mut self.queue {
            waiter.goes_first |= *operation == pair.1;
        }
        self.yielded.insert(pair);
        Some(description)
    }

    /// The operations to wake when the lock is free. Configuration has its own queue.
    pub fn to_wake(&self, namespace: &str, cluster: &str) -> Vec<Operation> {
        let waiters = self
            .queue
            .values()
            .filter(|w| w.operation.namespace == namespace && w.cluster == cluster);
        let woken = waiters.filter(|w| {
            w.goes_first
                || w.priority < Priority::Configuration
                || w.operation.kind != "TalosMachine"
        });
        woken.map(|waiter| waiter.operation.clone()).collect()
    }

    fn others(&mut self, ticket: Ticket<'_>) -> impl Iterator<Item = &Waiter> {
        self.queue
            .retain(|_, waiter| ticket.now.saturating_sub(waiter.asked_at) < self.patience);
        self.queue.values().filter(move |waiter| {
            waiter.operation.namespace == ticket.operation.namespace
                && waiter.cluster == ticket.cluster
                && !waiter.operation.same(ticket.operation)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn operation(name: &str) -> Operation {
        Operation::parse(
            &format!("removal/TalosMachine/{name}/uid-{name}"),
            "default",
        )
        .unwrap()
    }

    fn ticket(operation: &Operation, priority: Priority, seconds: u64) -> Ticket<'_> {
        Ticket {
            operation,
            cluster: "demo",
            priority,
            now: Duration::from_secs(seconds),
        }
    }

    #[test]
    fn more_urgent_waiter_is_ahead_until_it_stops_asking() {
        let (mut waiters, a, b) = (
            Waiters::new(Duration::from_secs(60)),
            operation("a"),
            operation("b"),
        );
        waiters.join(ticket(&a, Priority::Join, 0), "");
        assert_eq!(
            waiters.ahead(ticket(&b, Priority::Reboot, 1)).unwrap(),
            "the removal of a"
        );
        assert_eq!(waiters.ahead(ticket(&b, Priority::Join, 1)), None);
        assert_eq!(waiters.ahead(ticket(&b, Priority::Reboot, 60)), None);
    }

    #[test]
    fn blocked_drain_lets_each_less_urgent_waiter_pass_once() {
        let (mut waiters, a, b) = (
            Waiters::new(Duration::from_secs(60)),
            operation("a"),
            operation("b"),
        );
        let (drain, waiter) = (
            ticket(&a, Priority::WorkerRemoval, 1),
            ticket(&b, Priority::Upgrade, 1),
        );
        waiters.join(waiter, "");
        assert_eq!(waiters.ahead(drain), None);
        assert!(waiters.pass(drain).is_some());
        waiters.join(drain, "");
        assert!(waiters.ahead(drain).is_some());
        assert_eq!(waiters.ahead(waiter), None);
        waiters.leave(&b, "");
        waiters.join(waiter, "");
        assert_eq!(waiters.pass(drain), None);
    }
}
