//! Measures how long a state has lasted, such as a machine being unreachable.
//!
//! The timers use this process's monotonic clock and restart with the agent, so clock skew cannot
//! shorten them.

use std::collections::HashMap;
use std::hash::Hash;
use std::time::Duration;

/// Tracks how long each condition has been continuously observed as true.
#[derive(Debug)]
pub struct Timers<K> {
    since: HashMap<K, Seen>,
    /// A longer gap between observations restarts the timer.
    gap: Duration,
}

#[derive(Clone, Copy, Debug)]
struct Seen {
    first: Duration,
    last: Duration,
}

impl<K: Eq + Hash + Clone> Timers<K> {
    /// Counts time only across observations that are at most `gap` apart.
    pub fn new(gap: Duration) -> Self {
        Self {
            since: HashMap::new(),
            gap,
        }
    }

    /// Records whether `key` is true at `now`, and returns how long it has been true.
    pub fn note(&mut self, key: &K, is_so: bool, now: Duration) -> Option<Duration> {
        if !is_so {
            self.since.remove(key);
            return None;
        }
        let seen = self.since.entry(key.clone()).or_insert(Seen {
            first: now,
            last: now,
        });
        if now.saturating_sub(seen.last) > self.gap {
            seen.first = now;
        }
        seen.last = now;
        Some(now.saturating_sub(seen.first))
    }

    /// How long `key` had been true at its last observation; `None` if it was false.
    pub fn lasted(&self, key: &K) -> Option<Duration> {
        self.since.get(key).map(|s| s.last.saturating_sub(s.first))
    }

    /// The time since `key` was last noted as true; `None` if the last note was false.
    pub fn unobserved_for(&self, key: &K, now: Duration) -> Option<Duration> {
        self.since
            .get(key)
            .map(|seen| now.saturating_sub(seen.last))
    }

    /// Drops every key for which `keep` returns false.
    pub fn retain(&mut self, mut keep: impl FnMut(&K) -> bool) {
        self.since.retain(|key, _| keep(key));
    }
}

/// The parts that must both be down for a machine to count as dead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Part {
    Node,
    Talos,
}

/// Tracks which machines are dead, even if they are not being removed. A machine is dead when both
/// its Node and its Talos API have been down for long enough.
#[derive(Debug)]
pub struct Deaths {
    gone: Timers<(String, Part)>,
    after: Duration,
}

impl Deaths {
    /// `gap`: as of [`Timers::new`]; `after`: for how long both have to be gone.
    pub fn new(gap: Duration, after: Duration) -> Self {
        Self {
            gone: Timers::new(gap),
            after,
        }
    }

    /// Records whether the Node of the machine with `uid` is missing or not Ready, and whether its
    /// Talos API is unreachable. An unknown value (`None`) changes nothing. If both are down,
    /// returns the time until the machine counts as dead; zero means that it is dead.
    pub fn note(
        &mut self,
        uid: &str,
        node_down: Option<bool>,
        silent: Option<bool>,
        now: Duration,
    ) -> Option<Duration> {
        let mut left = |part, is_so: Option<bool>| {
            let lasted = self.gone.note(&(uid.to_owned(), part), is_so?, now)?;
            Some(self.after.saturating_sub(lasted))
        };
        let (node, talos) = (left(Part::Node, node_down), left(Part::Talos, silent));
        Some(node?.max(talos?))
    }

    pub fn forget(&mut self, uid: &str) {
        self.gone.retain(|(machine, _)| machine != uid);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn machine_is_dead_after_node_and_talos_api_stay_down() {
        let mut deaths = Deaths::new(S(60), S(100));
        let (gone, here, unread) = (Some(true), Some(false), None);
        assert_eq!(deaths.note("a", gone, gone, S(0)), Some(S(100)));
        assert_eq!(deaths.note("a", unread, gone, S(50)), None);
        assert_eq!(deaths.note("a", gone, gone, S(60)), Some(S(40)));
        assert_eq!(deaths.note("a", gone, gone, S(110)), Some(S(0)));
        assert_eq!(deaths.note("a", unread, gone, S(120)), None, "not told now");
        assert_eq!(deaths.note("a", gone, gone, S(130)), Some(S(0)));
        assert_eq!(deaths.note("a", here, gone, S(140)), None);
        assert_eq!(deaths.note("a", gone, gone, S(150)), Some(S(100)));
        assert_eq!(
            deaths.note("b", gone, gone, S(150)),
            Some(S(100)),
            "another machine"
        );
    }

    const S: fn(u64) -> Duration = Duration::from_secs;

    #[test]
    fn timer_restarts_after_a_false_observation() {
        let mut watches = Timers::new(S(60));
        assert_eq!(watches.note(&"a", true, S(0)), Some(S(0)));
        assert_eq!(watches.note(&"a", true, S(50)), Some(S(50)));
        assert_eq!(watches.note(&"a", false, S(60)), None);
        assert_eq!(watches.note(&"a", true, S(70)), Some(S(0)));
    }

    #[test]
    fn unobserved_time_does_not_count() {
        let mut watches = Timers::new(S(60));
        watches.note(&"a", true, S(0));
        assert_eq!(watches.note(&"a", true, S(100)), Some(S(0)));
        assert_eq!(watches.note(&"a", true, S(150)), Some(S(50)));
    }
}
