//! The machines, the changes and the faults as they really are. No verdict here reads a record.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use super::agent::{Correction, Memory};
use super::{Verdict, Violation};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Type {
    Talos,
    Kubelet,
    /// Patches, by how they take effect.
    Live,
    Restart,
    Boot,
    /// A rolling reboot that a user requests.
    Reboot,
}

/// What a change breaks: a DaemonSet's pod or the health check. Late harm takes two minutes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Harm {
    None,
    Pod,
    WorkerPod,
    LatePod,
    Check,
    LateCheck,
}

/// A fault hits the machine that changed last. The same event ends the fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    Change(Type, Harm),
    Undo(usize),
    PowerLoss,
    /// The power returns only when all work has come to rest.
    LongPowerLoss,
    Unapproval,
    /// Broken pods enter the phase `Failed`.
    FailedPod,
    /// The health check fails for its own reasons.
    Backup,
    Pause,
    ClosedWindow,
    /// A user starts the latest change, and ignores the health check if it fails.
    Start,
    AcceptLoss,
    /// Work continues until it comes to rest.
    Wait,
}

impl Event {
    pub fn all() -> Vec<Self> {
        let mut all = vec![Self::Change(Type::Reboot, Harm::None)];
        for kind in [
            Type::Talos,
            Type::Kubelet,
            Type::Live,
            Type::Restart,
            Type::Boot,
        ] {
            all.extend(
                [
                    Harm::None,
                    Harm::Pod,
                    Harm::WorkerPod,
                    Harm::LatePod,
                    Harm::Check,
                    Harm::LateCheck,
                ]
                .map(|harm| Self::Change(kind, harm)),
            );
        }
        all.extend([0, 1, 2].map(Self::Undo));
        all.extend([
            Self::PowerLoss,
            Self::LongPowerLoss,
            Self::Unapproval,
            Self::FailedPod,
            Self::Backup,
            Self::Pause,
            Self::ClosedWindow,
            Self::Start,
            Self::AcceptLoss,
            Self::Wait,
        ]);
        all
    }
}

#[derive(Clone, Copy, Hash)]
pub struct Change {
    pub kind: Type,
    pub harm: Harm,
    pub is_undone: bool,
    /// A newer release has replaced it.
    pub is_superseded: bool,
    /// One bit for each machine that has shown its damage.
    pub seen_on: u8,
    /// One bit for each machine that can show its damage, because that symptom was absent before.
    shows_on: u8,
}

#[derive(Clone, Default)]
pub struct Host {
    pub control_plane: bool,
    pub powered: bool,
    pub approved: bool,
    /// The minute in which it got each change that it has.
    pub has: [Option<i64>; 4],
    pub pod_broken_since: Option<i64>,
    /// The health check has failed ever since the machine returned from its last release.
    release_fails_check: bool,
    pub memory: Memory,
}

#[derive(Clone, Default)]
pub struct World {
    pub hosts: Vec<Host>,
    pub changes: Vec<Change>,
    pub minute: i64,
    pub check_fails_since: Option<i64>,
    pub pods_fail: bool,
    pub backup: bool,
    pub paused: bool,
    pub window_closed: bool,
    /// The change that a user has started, and whether it ignores the health check.
    pub started: Option<(usize, bool)>,
    pub disabled: Option<Correction>,
    last: usize,
}

impl Type {
    fn is_release(self) -> bool {
        matches!(self, Self::Talos | Self::Kubelet)
    }
}

impl Harm {
    fn is_check(self) -> bool {
        matches!(self, Self::Check | Self::LateCheck)
    }
}

impl World {
    pub fn new((control_planes, workers): (usize, usize), disabled: Option<Correction>) -> Self {
        let host = |at| Host {
            control_plane: at < control_planes,
            powered: true,
            approved: true,
            ..Host::default()
        };
        Self {
            hosts: (0..control_planes + workers).map(host).collect(),
            disabled,
            ..Self::default()
        }
    }

    pub fn allows(&self, event: Event) -> bool {
        match event {
            Event::Change(_, Harm::WorkerPod) => self.hosts.iter().any(|h| !h.control_plane),
            Event::Undo(id) => self
                .changes
                .get(id)
                .is_some_and(|c| !c.is_undone && !matches!(c.kind, Type::Kubelet | Type::Reboot)),
            Event::Start => {
                !self.changes.is_empty()
                    && (self.paused || self.window_closed || self.check_fails())
            }
            Event::AcceptLoss => self.changes.iter().any(|c| c.seen_on != 0),
            _ => true,
        }
    }

    pub fn play(&mut self, event: Event) -> Verdict {
        let hit =
            |is_hit: fn(&Host) -> bool| self.hosts.iter().position(is_hit).unwrap_or(self.last);
        let (off, unapproved) = (hit(|h| !h.powered), hit(|h| !h.approved));
        self.started
            .take_if(|_| matches!(event, Event::Change(..) | Event::Pause | Event::Unapproval));
        match event {
            Event::Start => {
                let (id, ignores_check) = (self.changes.len() - 1, self.check_fails());
                self.started = Some((id, ignores_check));
                // The user has consented to the damage that only this check shows.
                let change = &mut self.changes[id];
                if ignores_check && change.harm.is_check() {
                    (change.seen_on, change.shows_on) = (0, 0);
                }
            }
            Event::Change(kind, harm) => {
                for old in &mut self.changes {
                    old.is_superseded |= old.kind == kind && kind.is_release();
                }
                self.changes.push(Change {
                    kind,
                    harm,
                    is_undone: false,
                    is_superseded: false,
                    seen_on: 0,
                    shows_on: 0,
                });
            }
            Event::Undo(id) => self.undo(id),
            Event::PowerLoss => self.hosts[off].powered ^= true,
            Event::LongPowerLoss => {
                self.hosts[off].powered = false;
                while self.advance()? {}
                self.hosts[off].powered = true;
            }
            Event::Unapproval => self.hosts[unapproved].approved ^= true,
            Event::FailedPod => self.pods_fail ^= true,
            Event::Backup => self.backup ^= true,
            Event::Pause => self.paused ^= true,
            Event::ClosedWindow => self.window_closed ^= true,
            Event::AcceptLoss => {
                for host in &mut self.hosts {
                    host.memory = Memory::default();
                }
                for change in &mut self.changes {
                    (change.seen_on, change.shows_on) = (0, 0);
                }
            }
            Event::Wait => while self.advance()? {},
        }
        self.step((0..self.changes.len()).rev()).map(drop)
    }

    /// A rollback holds all Talos upgrades.
    pub fn undo(&mut self, id: usize) {
        self.started = None;
        let is_rollback = self.changes[id].kind == Type::Talos;
        for (other, change) in self.changes.iter_mut().enumerate() {
            change.is_undone |= other == id;
            change.is_superseded |= is_rollback && change.kind == Type::Talos;
        }
    }

    /// A bad change stays harmful if its undo or correction can reach every machine.
    pub fn end_faults(&mut self) {
        (self.pods_fail, self.backup, self.paused, self.window_closed) =
            (false, false, false, false);
        for host in &mut self.hosts {
            (host.powered, host.approved) = (true, true);
        }
        let is_sole = self.changes.iter().filter(|c| c.harm != Harm::None).count() == 1;
        for id in 0..self.changes.len() {
            let change = self.changes[id];
            let is_next = |new: &Change| new.kind == change.kind && !new.is_superseded;
            // By design, a correction waits for a check that failed late.
            let is_corrected = change.is_superseded
                && change.harm != Harm::LateCheck
                && self.changes.iter().any(is_next);
            if !(is_sole && change.seen_on != 0 && (change.is_undone || is_corrected)) {
                self.changes[id] = Change {
                    harm: Harm::None,
                    seen_on: 0,
                    shows_on: 0,
                    ..change
                };
            }
        }
        (self.last, self.started) = (0, None);
        self.pass(1);
        self.pass(61);
    }

    pub fn is_finished(&self) -> bool {
        (0..self.changes.len()).all(|id| self.targets(id).is_empty())
    }

    /// The machines that have yet to get the change, or its undo.
    pub fn targets(&self, id: usize) -> Vec<usize> {
        let change = self.changes[id];
        let is_due = |host: &Host| {
            host.has[id].is_some() == change.is_undone
                && (change.is_undone || !change.is_superseded)
                && (host.approved || matches!(change.kind, Type::Live | Type::Restart))
        };
        (0..self.hosts.len())
            .filter(|&at| is_due(&self.hosts[at]))
            .collect()
    }

    /// Changes the next machine, if any can change within two hours.
    pub fn advance(&mut self) -> Result<bool, Violation> {
        for wait in [0, 0, 60, 60] {
            self.minute += wait;
            if self.step((0..self.changes.len()).rev())? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Lets a minute pass, and applies the first of the changes `ids` that may reach a machine.
    pub fn step(&mut self, ids: impl IntoIterator<Item = usize>) -> Result<bool, Violation> {
        self.pass(1);
        let mut ids = ids.into_iter();
        let Some((id, at)) = ids.find_map(|id| Some((id, self.admitted(id, &self.targets(id))?)))
        else {
            return Ok(false);
        };
        self.judge(id, at)?;
        self.begin(id, at);
        let change = self.changes[id];
        let has_symptom = |world: &Self| {
            if change.harm.is_check() {
                world.check_fails()
            } else {
                world.has_symptom(at, false)
            }
        };
        // A symptom that was there before shows nothing, unless this release was meant to end it.
        let mut is_masked = has_symptom(self);
        for (old, has) in self.changes.iter().zip(&mut self.hosts[at].has) {
            let replaced = has.take_if(|_| old.kind == change.kind && old.kind.is_release());
            is_masked &= replaced.is_none() || old.seen_on & (1 << at) == 0;
        }
        self.hosts[at].has[id] = None;
        if !change.is_undone {
            is_masked |= has_symptom(self);
            // For a live value, the manual promises to follow only the first machine of each role.
            let role = self.hosts[at].control_plane;
            let is_first = self
                .hosts
                .iter()
                .all(|h| h.control_plane != role || h.has[id].is_none());
            let shows =
                change.harm != Harm::None && !is_masked && (is_first || change.kind != Type::Live);
            self.changes[id].shows_on |= u8::from(shows) << at;
            self.hosts[at].has[id] = Some(self.minute);
        } else if change.kind == Type::Talos
            && !self.has(Correction::RollbackPausesUpgrade)
            && self.targets(id).is_empty()
        {
            (self.changes[id].is_undone, self.changes[id].is_superseded) = (false, false);
        }
        self.hosts[at].release_fails_check |= change.kind.is_release();
        self.last = at;
        self.update_symptoms_at(2 * self.minute + 1);
        self.follow(at, 30);
        Ok(true)
    }

    /// Checks the start of a change, or of its undo, against the truth.
    fn judge(&self, id: usize, at: usize) -> Verdict {
        let (change, host) = (self.changes[id], &self.hosts[at]);
        if !change.is_undone && change.seen_on != 0 {
            return Err(Violation::Spread);
        }
        // An undo is ordinary work unless a symptom began after the change.
        let may_fix = change.kind == Type::Talos
            || host.pod_broken_since.max(self.check_fails_since) > host.has[id].map(|at| 2 * at);
        if change.kind == Type::Live || (change.is_undone && may_fix) {
            return Ok(());
        }
        let may_correct =
            change.kind.is_release() && self.hosts.iter().any(|h| h.release_fails_check);
        let is_closed = (self.paused || self.window_closed)
            && self.is_automatic(id)
            && self.started.is_none_or(|(own, _)| own != id);
        if is_closed || (self.check_fails() && !may_correct && self.started != Some((id, true))) {
            return Err(Violation::GatePassed);
        }
        Ok(())
    }

    /// A user requests rollbacks, and the reboots that undo a patch.
    pub fn is_automatic(&self, id: usize) -> bool {
        match self.changes[id].kind {
            Type::Talos | Type::Boot => !self.changes[id].is_undone,
            kind => kind != Type::Reboot,
        }
    }

    fn pass(&mut self, minutes: i64) {
        self.minute += minutes;
        self.update_symptoms_at(2 * self.minute);
        for at in 0..self.hosts.len() {
            self.follow(at, 0);
        }
    }

    fn harms(&self, id: usize, at: usize) -> bool {
        self.hosts[at].has[id].is_some_and(|since| match self.changes[id].harm {
            Harm::None => false,
            Harm::Pod | Harm::Check => true,
            Harm::WorkerPod => !self.hosts[at].control_plane,
            Harm::LatePod | Harm::LateCheck => self.minute >= since + 2,
        })
    }

    fn has_symptom(&self, at: usize, is_check: bool) -> bool {
        (0..self.changes.len())
            .any(|id| self.changes[id].harm.is_check() == is_check && self.harms(id, at))
    }

    fn check_fails(&self) -> bool {
        self.backup || (0..self.hosts.len()).any(|at| self.has_symptom(at, true))
    }

    /// Symptoms are timed in half minutes, because they can precede or follow a change in the same minute.
    fn update_symptoms_at(&mut self, now: i64) {
        let fails = self.check_fails();
        self.check_fails_since = fails.then(|| self.check_fails_since.unwrap_or(now));
        for at in 0..self.hosts.len() {
            let (is_broken, host) = (self.has_symptom(at, false), &mut self.hosts[at]);
            host.pod_broken_since = is_broken.then(|| host.pod_broken_since.unwrap_or(now));
            // A machine without power has not returned.
            host.release_fails_check &= fails || !host.powered;
            for id in 0..self.changes.len() {
                if self.hosts[at].powered && self.harms(id, at) {
                    self.changes[id].seen_on |= self.changes[id].shows_on & (1 << at);
                }
            }
        }
    }

    /// Equal for worlds that behave alike. Times count by their age, up to the longest wait.
    pub fn key(&self) -> u64 {
        let mut key = DefaultHasher::new();
        (
            &self.changes,
            self.last,
            self.started,
            [self.pods_fail, self.backup, self.paused, self.window_closed],
        )
            .hash(&mut key);
        for host in &self.hosts {
            let symptoms = [host.pod_broken_since, self.check_fails_since];
            let has = host.has.map(|at| {
                at.map(|at| {
                    (
                        (self.minute - at).min(2),
                        symptoms.map(|since| since > Some(2 * at)),
                    )
                })
            });
            (has, host.powered, host.approved, host.release_fails_check).hash(&mut key);
            host.memory.hash(self.minute, &mut key);
        }
        key.finish()
    }
}
