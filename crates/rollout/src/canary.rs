//! Contains the configuration changes that pass no gate: live values, staged values and repairs.

use crate::Machine;
use crate::standing::Standing;

/// A configuration entry that a machine is about to get or lose.
#[derive(Default)]
pub struct Edit {
    pub title: String,
    /// On a Ready Node, the edit goes through [`crate::Fleet::admit`].
    pub is_gated: bool,
    /// The machine has the same value as the damaged one.
    pub has_same_value: bool,
}

impl Machine {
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
    pub fn withholds(&self, edits: &[Edit], other: &Self) -> bool {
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
