//! Orders the machines of a patch. Live values, staged values and repairs pass no other gate.

use crate::Machine;
use crate::standing::Standing;

/// How many workers receive a change at the same time once another machine runs with it.
const AT_ONCE: usize = 5;

/// A configuration entry that a machine is about to get or lose.
#[derive(Default)]
pub struct Edit {
    pub title: String,
    /// On a Ready Node, the edit goes through [`crate::Fleet::assess`].
    pub is_gated: bool,
    /// The machine has the same value as the damaged one.
    pub has_same_value: bool,
}

/// Another machine, as it concerns the edits that one machine is about to get.
pub struct Peer {
    pub machine: Machine,
    pub open: Open,
    pub failure: Option<Failure>,
    /// Its whole configuration was rejected, and has one of the edited entries.
    pub rejects_edits: bool,
    /// Needed only if it is damaged.
    pub edits: Vec<Edit>,
}

/// The entries that a [`Peer`] has received, and with which it is not confirmed healthy yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Open {
    None,
    Unrelated,
    Edited,
}

/// How a machine's last configuration change has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    Unhealthy,
    Reverted,
    Refused,
}

impl Machine {
    /// The index of the peer that has to finish first. `has_begun` means that this machine has an open entry.
    pub fn ahead(
        &self,
        peers: &[Peer],
        has_begun: bool,
        is_canary: impl FnOnce() -> bool,
    ) -> Option<usize> {
        let is_open = |&at: &usize| match peers[at].open {
            Open::None => false,
            // Two control planes never change at the same time.
            Open::Unrelated => self.control_plane && peers[at].machine.control_plane && !has_begun,
            Open::Edited => true,
        };
        let open: Vec<_> = (0..peers.len()).filter(is_open).collect();
        let is_unhealthy = |&&at: &&usize| peers[at].failure == Some(Failure::Unhealthy);
        let is_alone = open.is_empty() || self.control_plane || is_canary();
        let last = open.get(if is_alone { 0 } else { AT_ONCE - 1 });
        let stops = |peer: &Peer| peer.rejects_edits || peer.machine.withholds(&peer.edits, self);
        let first = open.iter().find(is_unhealthy).or(last);
        first.copied().or_else(|| peers.iter().position(stops))
    }

    /// Whether this machine is the first of its role to run with one of `edits`. A removal comes with
    /// its entry's title. Each of the `others` comes with a test of whether it has an edit.
    pub fn is_canary<E>(
        &self,
        mut edits: Vec<(E, Option<String>)>,
        others: impl Iterator<Item = (Self, impl Fn(&E) -> bool)>,
    ) -> bool {
        let mut witnesses = others.filter(|(other, _)| other.vouches_for(self));
        while !edits.is_empty()
            && let Some((other, has)) = witnesses.next()
        {
            // A removal leaves no entry, so only the record of a recent change proves it.
            let is_recorded = |title| other.record.iter().any(|r| r.entries.contains(&title));
            edits.retain(|(edit, removal)| !(has(edit) && removal.clone().is_none_or(is_recorded)));
        }
        !edits.is_empty()
    }

    /// Whether a value that this machine runs needs no further canary before it reaches `other`.
    pub fn vouches_for(&self, other: &Self) -> bool {
        self.control_plane == other.control_plane
            && match self.standing() {
                Standing::Proven => true,
                Standing::Unproven => self.node_ready == Some(true),
                Standing::Damaged => false,
            }
    }

    /// Whether the machine has a Ready Node and no loss. On any other machine, an edit may be the fix.
    pub fn is_intact(&self) -> bool {
        self.standing() != Standing::Damaged && self.node_ready == Some(true)
    }

    /// Whether the entry `title` may have damaged this machine, and no user has skipped the machine.
    pub fn blames(&self, title: &String) -> bool {
        self.damage()
            .is_some_and(|r| !r.skipped && r.entries.contains(title))
    }

    /// Whether this machine's damage keeps `edits` from reaching `other`.
    fn withholds(&self, edits: &[Edit], other: &Self) -> bool {
        let may_fix = |Edit { title, .. }: &Edit| {
            let mut own = other.record.iter().filter(|_| !other.is_intact());
            own.any(|own| own.entries.contains(title) || own.later_entries.contains_key(title))
        };
        let spreads = |edit: &Edit| {
            let shared = self.damage().and_then(|r| r.shared_with(&edit.title));
            let has_value = shared.map_or(edit.has_same_value, |all| all.contains(&other.name));
            // The damaged machine tries an edit first, if it can. A health check may keep failing
            // until every machine has the edit.
            let is_turn = self.node_ready != Some(true)
                || !other.is_intact()
                || (shared.is_some() && self.blocking_loss().is_none());
            let is_gated = edit.is_gated && other.node_ready == Some(true);
            self.blames(&edit.title) && !(is_gated || (has_value && is_turn))
        };
        edits.iter().any(spreads) && !edits.iter().any(may_fix)
    }
}
