//! Where the bytes of one volume really are, whatever its storage system reports.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::api::resources::MACHINE;
use crate::clock;
use crate::world::World;

pub const WORKERS: [&str; 3] = ["worker-1", "worker-2", "worker-3"];
/// How long a copy takes to catch up, or to be built.
const SYNC: Duration = Duration::from_mins(3);
/// Longhorn and Ceph both wait ten minutes for a copy to return before they replace it.
const REPLACE_AFTER: Duration = Duration::from_mins(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layout {
    Local,
    DirectoryVolume,
    LockedVolume,
    DetachedLonghorn,
    AttachedLonghorn,
    /// One OSD on each worker, and a pool with two replicas.
    Ceph,
}

impl Layout {
    pub const ALL: [Self; 6] = [
        Self::Local,
        Self::DirectoryVolume,
        Self::LockedVolume,
        Self::DetachedLonghorn,
        Self::AttachedLonghorn,
        Self::Ceph,
    ];

    /// The machines that have a copy at first.
    pub fn holders(self) -> &'static [&'static str] {
        match self {
            Self::Local | Self::DirectoryVolume | Self::LockedVolume => &WORKERS[..1],
            Self::DetachedLonghorn | Self::AttachedLonghorn | Self::Ceph => &WORKERS[..2],
        }
    }

    /// Whether writes continue, so that an offline copy falls behind.
    fn is_written(self) -> bool {
        matches!(self, Self::AttachedLonghorn | Self::Ceph)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Replica {
    Current,
    Behind,
    SyncingSince(Duration),
}

pub struct Volume {
    pub layout: Layout,
    pub copies: BTreeMap<&'static str, Replica>,
    /// How many resets and reboots have been checked.
    checked: (usize, usize),
    complete_at: Duration,
}

/// Storage systems know a machine by its Node name, so a renamed machine is offline.
pub fn is_online(world: &World, name: &str) -> bool {
    let machine = world.machine(name);
    world.is_healthy(machine) && machine.host_name() == name
}

impl Volume {
    pub fn new(layout: Layout) -> Self {
        let copies = layout
            .holders()
            .iter()
            .map(|name| (*name, Replica::Current));
        Self {
            layout,
            copies: copies.collect(),
            checked: (0, 0),
            complete_at: clock::elapsed(),
        }
    }

    /// The machines that can serve the latest data.
    pub fn serving(&self, world: &World) -> Vec<&'static str> {
        let mut current = self.current();
        current.retain(|name| is_online(world, name));
        current
    }

    fn current(&self) -> Vec<&'static str> {
        let current = self
            .copies
            .iter()
            .filter(|(_, copy)| **copy == Replica::Current);
        current.map(|(name, _)| *name).collect()
    }

    /// Applies the agent's new calls, and checks both invariants. No user consents to a loss.
    pub fn advance(&mut self, world: &World) {
        let (resets, reboots) = (world.calls("Reset"), world.calls("Reboot"));
        for name in &resets[self.checked.0..] {
            self.copies.remove(name.as_str());
            assert!(
                !self.current().is_empty(),
                "the reset of {name} destroyed the last copy"
            );
        }
        for name in &reboots[self.checked.1..] {
            assert!(
                !self.layout.is_written() || self.current() != [name],
                "the reboot of {name} took the last healthy copy offline"
            );
        }
        self.checked = (resets.len(), reboots.len());
        if self.layout.is_written() && !self.serving(world).is_empty() {
            self.replicate(world);
        }
    }

    fn replicate(&mut self, world: &World) {
        let now = clock::elapsed();
        for (name, copy) in &mut self.copies {
            *copy = match *copy {
                _ if !is_online(world, name) => Replica::Behind,
                Replica::Behind => Replica::SyncingSince(now),
                Replica::SyncingSince(start) if now >= start + SYNC => Replica::Current,
                same => same,
            };
        }
        let is_free = |name: &&str| {
            !self.copies.contains_key(name)
                && is_online(world, name)
                && world.object(MACHINE, name).is_some()
        };
        if self
            .copies
            .values()
            .filter(|copy| **copy != Replica::Behind)
            .count()
            >= 2
        {
            self.complete_at = now;
        } else if now >= self.complete_at + REPLACE_AFTER
            && let Some(name) = WORKERS.into_iter().find(is_free)
        {
            self.copies.insert(name, Replica::SyncingSince(now));
        }
    }
}
