//! Where the bytes of one volume really are, whatever its storage system reports.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::api::resources::MACHINE;
use crate::clock;
use crate::world::World;

pub const WORKERS: [&str; 3] = ["worker-1", "worker-2", "worker-3"];
/// How long a copy takes to catch up, or to be built.
const SYNC: Duration = Duration::from_mins(3);
/// Real Ceph stays healthy for about this long after a host has stopped.
const DETECTION: Duration = Duration::from_secs(15);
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
    /// Three replicas are wanted, but only two workers have a disk.
    ShortLonghorn,
    /// Three replicas, on all three workers.
    FullLonghorn,
    /// A pool with one replica, without Ceph's warning.
    CephOneCopy,
    /// A pool with the failure domain `osd`, whose copies are on one worker.
    CephOsdDomain,
    /// All OSDs are on one worker, and there is no PersistentVolume.
    CephOneHost,
    /// The copies are the stores of three monitors, of which Ceph needs two.
    CephMonitors,
}

impl Layout {
    pub const ALL: [Self; 12] = [
        Self::Local,
        Self::DirectoryVolume,
        Self::LockedVolume,
        Self::DetachedLonghorn,
        Self::AttachedLonghorn,
        Self::Ceph,
        Self::ShortLonghorn,
        Self::FullLonghorn,
        Self::CephOneCopy,
        Self::CephOsdDomain,
        Self::CephOneHost,
        Self::CephMonitors,
    ];

    /// The machines that have a copy at first.
    pub fn holders(self) -> &'static [&'static str] {
        match self {
            Self::Local
            | Self::DirectoryVolume
            | Self::LockedVolume
            | Self::CephOneCopy
            | Self::CephOsdDomain
            | Self::CephOneHost => &WORKERS[..1],
            Self::DetachedLonghorn | Self::AttachedLonghorn | Self::ShortLonghorn | Self::Ceph => {
                &WORKERS[..2]
            }
            Self::FullLonghorn | Self::CephMonitors => &WORKERS,
        }
    }

    pub fn is_longhorn(self) -> bool {
        matches!(
            self,
            Self::DetachedLonghorn
                | Self::AttachedLonghorn
                | Self::ShortLonghorn
                | Self::FullLonghorn
        )
    }

    /// Whether writes continue, so that an offline copy falls behind.
    pub fn is_written(self) -> bool {
        self.holders().len() > 1 && self != Self::DetachedLonghorn
    }

    /// The machines that have a disk.
    pub fn hosts(self) -> &'static [&'static str] {
        match self {
            Self::ShortLonghorn | Self::CephOneHost => self.holders(),
            _ => &WORKERS,
        }
    }

    /// How many current copies keep the data available.
    pub fn quorum(self) -> usize {
        if self == Self::CephMonitors { 2 } else { 1 }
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
    /// When each machine last served the data.
    served_at: BTreeMap<&'static str, Duration>,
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
            served_at: BTreeMap::new(),
            complete_at: clock::elapsed(),
        }
    }

    /// The machines that can serve the latest data.
    pub fn serving(&self, world: &World) -> Vec<&'static str> {
        let mut current = self.current();
        current.retain(|name| is_online(world, name));
        current
    }

    /// The machines that Ceph believes to serve the data.
    pub fn believed(&self, world: &World) -> Vec<&'static str> {
        let serving = self.serving(world);
        let is_recent = |name| {
            self.served_at
                .get(name)
                .is_some_and(|at| clock::elapsed() < *at + DETECTION)
        };
        WORKERS
            .into_iter()
            .filter(|name| serving.contains(name) || is_recent(*name))
            .collect()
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
                self.current().len() >= self.layout.quorum(),
                "the reset of {name} destroyed the last copy"
            );
        }
        for name in &reboots[self.checked.1..] {
            assert!(
                !self.layout.is_written()
                    || !self.current().contains(&name.as_str())
                    || self.current().len() > self.layout.quorum(),
                "the reboot of {name} took the last healthy copy offline"
            );
        }
        self.served_at.extend(
            self.serving(world)
                .into_iter()
                .map(|name| (name, clock::elapsed())),
        );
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
            // Longhorn does not use the new disk of a reinstalled machine until a user adds that disk.
            let is_refused =
                self.layout.is_longhorn() && world.calls("Reset").iter().any(|reset| reset == name);
            !self.copies.contains_key(name)
                && !is_refused
                && is_online(world, name)
                && world.object(MACHINE, name).is_some()
        };
        if self
            .copies
            .values()
            .filter(|copy| **copy != Replica::Behind)
            .count()
            >= self.layout.holders().len()
        {
            self.complete_at = now;
        } else if now >= self.complete_at + REPLACE_AFTER
            && let Some(name) = self.layout.hosts().iter().copied().find(is_free)
        {
            self.copies.insert(name, Replica::SyncingSince(now));
        }
    }
}
