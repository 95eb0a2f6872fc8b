//! Schedules tests on a fixed number of slots, each of which keeps one expensive resource.

use std::cmp::Reverse;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};

/// Identifies the tests that share a resource. They run one at a time.
#[derive(Clone, Copy, Debug, Eq)]
pub struct Group {
    pub id: u64,
    /// Whether the group starts before the others.
    pub slow: bool,
}

impl PartialEq for Group {
    fn eq(&self, other: &Self) -> bool {
        self.id == other.id
    }
}

/// A place in the queue. A ticket without a group gets an empty slot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ticket {
    group: Option<Group>,
    test: String,
}

struct Slot<R> {
    group: Option<Group>,
    resource: Option<R>,
    leased: bool,
}

struct State<R> {
    slots: Vec<Slot<R>>,
    queue: Vec<Ticket>,
}

impl<R> State<R> {
    fn slot_of(&self, ticket: &Ticket) -> Option<usize> {
        let group = ticket.group?;
        self.slots.iter().position(|s| s.group == Some(group))
    }

    fn waiting(&self, group: Option<Group>) -> impl Iterator<Item = &Ticket> {
        let queue = self.queue.iter();
        queue.filter(move |ticket| group.is_some() && ticket.group == group)
    }

    /// Returns the slot that `ticket` can take now. A group keeps its slot while it has waiting
    /// tests. Slow and large groups start first, so that the run ends with short ones.
    fn available(&self, ticket: &Ticket) -> Option<usize> {
        if let Some(index) = self.slot_of(ticket) {
            let next = self.waiting(ticket.group).min_by_key(|t| &t.test)?;
            return (next == ticket && !self.slots[index].leased).then_some(index);
        }
        let slots = self.slots.iter().enumerate();
        let (index, _) = slots
            .filter(|(_, slot)| !slot.leased && self.waiting(slot.group).next().is_none())
            .min_by_key(|(_, slot)| slot.resource.is_none())?;
        let unplaced = self.queue.iter().filter(|t| self.slot_of(t).is_none());
        let next = unplaced.min_by_key(|t| {
            let slow = t.group.is_some_and(|group| group.slow);
            (Reverse((slow, self.waiting(t.group).count())), &t.test)
        })?;
        (next == ticket).then_some(index)
    }
}

pub struct Pool<R> {
    state: Mutex<State<R>>,
    changed: Condvar,
}

impl<R> Pool<R> {
    pub fn new(size: usize) -> Self {
        let empty = |_| Slot {
            group: None,
            resource: None,
            leased: false,
        };
        Self {
            state: Mutex::new(State {
                slots: (0..size).map(empty).collect(),
                queue: Vec::new(),
            }),
            changed: Condvar::new(),
        }
    }

    fn state(&self) -> MutexGuard<'_, State<R>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn enqueue(&self, group: Option<Group>, test: &str) -> Ticket {
        let test = test.to_owned();
        let ticket = Ticket { group, test };
        self.state().queue.push(ticket.clone());
        self.changed.notify_all();
        ticket
    }

    /// Blocks until `ticket` gets a slot. Drops the resource that another group left there.
    pub fn wait(&self, ticket: &Ticket) -> Lease<'_, R> {
        let mut state = self.state();
        let index = loop {
            if let Some(index) = state.available(ticket) {
                break index;
            }
            state = self
                .changed
                .wait(state)
                .unwrap_or_else(PoisonError::into_inner);
        };
        if let Some(position) = state.queue.iter().position(|t| t == ticket) {
            state.queue.remove(position);
        }
        let slot = Slot {
            group: ticket.group,
            resource: None,
            leased: true,
        };
        let previous = std::mem::replace(&mut state.slots[index], slot);
        drop(state);
        self.changed.notify_all();
        Lease {
            pool: self,
            index,
            resource: previous.resource.filter(|_| previous.group == ticket.group),
        }
    }
}

/// Exclusive use of a slot. The next test of the group receives `resource`.
pub struct Lease<'p, R> {
    pool: &'p Pool<R>,
    index: usize,
    pub resource: Option<R>,
}

impl<R> Lease<'_, R> {
    pub fn group(&self) -> Option<Group> {
        self.pool.state().slots[self.index].group
    }
}

impl<R> Drop for Lease<'_, R> {
    fn drop(&mut self) {
        let state = self.pool.state();
        // An idle resource would slow the other slots down. Tests that run alone are not queued in advance.
        let is_alone = state.slots.iter().filter(|slot| slot.leased).count() == 1;
        let is_awaited = state.waiting(state.slots[self.index].group).count() > 0;
        drop(state);
        let kept = self.resource.take().filter(|_| is_alone || is_awaited);
        let slot = &mut self.pool.state().slots[self.index];
        slot.resource = kept;
        slot.leased = false;
        self.pool.changed.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    fn group(id: u64) -> Group {
        Group { id, slow: id == 3 }
    }

    #[test]
    fn a_group_runs_in_name_order_on_one_resource_that_the_next_group_drops() {
        let pool = Pool::new(1);
        let tests = [(2, "a"), (1, "d"), (1, "b"), (2, "e"), (1, "c"), (3, "f")];
        let tickets = tests.map(|(id, test)| pool.enqueue(Some(group(id)), test));
        let (resource, order) = (Arc::new(()), Mutex::new(Vec::new()));
        std::thread::scope(|scope| {
            for ticket in &tickets {
                scope.spawn(|| {
                    let mut lease = pool.wait(ticket);
                    let alive = Arc::strong_count(&resource) - 1;
                    order.lock().unwrap().push((ticket.test.as_str(), alive));
                    lease.resource.get_or_insert_with(|| resource.clone());
                });
            }
        });
        let expected = [("f", 0), ("b", 0), ("c", 1), ("d", 1), ("a", 0), ("e", 1)];
        assert_eq!(order.into_inner().unwrap(), expected);
    }

    #[test]
    fn an_idle_resource_is_kept_only_if_no_other_test_runs() {
        let pool = Pool::new(2);
        let lease = |id| pool.wait(&pool.enqueue(Some(group(id)), "a"));
        lease(1).resource = Some(());
        let (first, _second) = (lease(1), lease(2));
        assert_eq!(first.resource, Some(()));
        drop(first);
        assert_eq!(lease(1).resource, None);
    }

    #[test]
    fn only_different_groups_overlap_and_only_up_to_the_pool_size() {
        let pool = Pool::<()>::new(2);
        let _first = pool.wait(&pool.enqueue(Some(group(1)), "a"));
        let same_group = pool.enqueue(Some(group(1)), "b");
        assert_eq!(pool.state().available(&same_group), None);
        let second = pool.wait(&pool.enqueue(None, "c"));
        let third = pool.enqueue(None, "d");
        assert_eq!(pool.state().available(&third), None);
        drop(second);
        assert_eq!(pool.state().available(&third), Some(1));
    }
}
