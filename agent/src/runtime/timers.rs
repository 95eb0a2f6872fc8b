//! Measures how long a state has lasted, such as a machine being unreachable.
//!
//! The timers use this process's monotonic clock and restart with the agent, so clock skew cannot
//! shorten them.

use std::collections::HashMap;
use std::hash::Hash;
use std::time::Duration;

/// How long each of some things has been so, without a break that was seen.
#[derive(Debug)]
pub struct Timers<K> {
    since: HashMap<K, Seen>,
    /// A look longer ago than this says nothing about the time between.
    gap: Duration,
}

#[derive(Clone, Copy, Debug)]
struct Seen {
    first: Duration,
    last: Duration,
}

impl<K: Eq + Hash + Clone> Timers<K> {
    /// Counts only across looks that are at most `gap` apart.
    pub fn new(gap: Duration) -> Self {
        Self {
            since: HashMap::new(),
            gap,
        }
    }

    /// Notes that `key` is (or is not) so at `now`, and answers how long it has been.
    pub fn note(&mut self, key: &K, is_so: bool, now: Duration) -> Option<Duration> {
        if !is_so {
            self.since.remove(key);
            return None;
        }
        let seen = self
            .since
            .entry(key.clone())
            .and_modify(|seen| {
                if now.saturating_sub(seen.last) > self.gap {
                    seen.first = now;
                }
                seen.last = now;
            })
            .or_insert(Seen {
                first: now,
                last: now,
            });
        Some(now.saturating_sub(seen.first))
    }

    /// How long `key` had been so when last looked at; `None` where it was not.
    pub fn lasted(&self, key: &K) -> Option<Duration> {
        self.since.get(key).map(|s| s.last.saturating_sub(s.first))
    }

    /// The time since `key` was last noted as true; `None` if the last note was false.
    pub fn unobserved_for(&self, key: &K, now: Duration) -> Option<Duration> {
        self.since
            .get(key)
            .map(|seen| now.saturating_sub(seen.last))
    }

    /// Drops every key that `keep` says no to.
    pub fn retain(&mut self, mut keep: impl FnMut(&K) -> bool) {
        self.since.retain(|key, _| keep(key));
    }
}

/// What a machine that is dead has lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Part {
    Node,
    Talos,
}

/// Which machines are dead, whether or not anybody removes them: Node and Talos API have both
/// been gone for long enough.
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

    /// Notes what a look at `now` told of the machine with `uid`: that its Node is not Ready or
    /// missing, that its Talos API is silent. What could not be told (`None`) changes nothing.
    /// Answers, where both are gone, after how long it counts as dead; zero: it is dead.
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
    fn a_machine_is_dead_when_both_are_gone_for_long_and_an_unread_node_changes_nothing() {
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
    fn a_wait_starts_anew_after_a_break() {
        let mut watches = Timers::new(S(60));
        assert_eq!(watches.note(&"a", true, S(0)), Some(S(0)));
        assert_eq!(watches.note(&"a", true, S(50)), Some(S(50)));
        assert_eq!(watches.note(&"a", false, S(60)), None);
        assert_eq!(watches.note(&"a", true, S(70)), Some(S(0)));
    }

    #[test]
    fn time_in_which_nobody_looked_does_not_count() {
        let mut watches = Timers::new(S(60));
        watches.note(&"a", true, S(0));
        assert_eq!(watches.note(&"a", true, S(100)), Some(S(0)));
        assert_eq!(watches.note(&"a", true, S(150)), Some(S(50)));
    }
}
