//! Plans the return of pinned workers. The cluster's version and its other machines stay as they are.

use ichor_api::TalosMachine;
use ichor_api::history::ChangeRecord;
use ichor_api::pin::{Pin, pin, unpin};
use ichor_api::upgrade::Component::Talos;
use ichor_rules::availability::is_off;

use super::talos::{is_returning, newest, previous_version, runs};
use super::{Facts, Part, Refusal, Subject};
use crate::running::{self, name, parse};
use crate::{Version, needs_install};

/// Whether a pin selected `machine` before `change`.
fn was_pinned(change: &ChangeRecord, machine: &TalosMachine) -> bool {
    let mut pins = change.before.iter().flat_map(|before| &before.pins);
    pins.any(|pin| pin.selects(machine))
}

impl<'a> Facts<'a> {
    /// The plan, if `subject` concerns only pinned workers.
    pub(super) fn pinned(&self, subject: Subject<'a>) -> Option<Result<Part, Refusal>> {
        let Subject::Change(change) = subject else {
            return self.passed_pins().or_else(|| self.withdrawn_pins().map(Ok));
        };
        let (attempts, to) = (self.attempts(change), parse(change.to.as_deref())?);
        let is_concerned = |m: &&TalosMachine| {
            let is_named = |attempt: &ChangeRecord| attempt.machines.iter().any(|n| n == name(m));
            let target = self.cluster.talos_target(m).map(str::parse);
            attempts
                .iter()
                .any(|attempt| runs(m, attempt) || is_named(attempt))
                || (target == Some(Ok(to.clone())) && needs_install(self.cluster, m, &to))
        };
        let workers: Vec<_> = self.members.iter().copied().filter(is_concerned).collect();
        // A release that is older than the control planes' was not the cluster's.
        let mut control_planes = self.members.iter().filter(|m| m.is_control_plane());
        let is_older = control_planes.any(|m| running::talos(m).is_ok_and(|version| version > to));
        let had_pin = |m: &&TalosMachine| {
            self.is_pinned(m) || was_pinned(attempts[0], m) || (is_older && !m.is_control_plane())
        };
        (!workers.is_empty() && workers.iter().all(had_pin))
            .then(|| self.pinned_change(&attempts, &workers, &to))
    }

    /// Returns the workers that are ahead of their pin.
    fn passed_pins(&self) -> Option<Result<Part, Refusal>> {
        let version = self.passed_pin()?;
        let is_ahead = |m: &TalosMachine| self.passed(m).as_ref() == Some(&version);
        let part = self.returning(&version, None, |m| is_ahead(m).then_some(Ok(())));
        Some(part.map(|part| Part {
            pins: Some(self.cluster.spec.talos.pins.clone()),
            has_reached_machines: true,
            ..part
        }))
    }

    /// Withdraws the pins that no upgrade has begun to apply, unless the cluster's version is new too.
    fn withdrawn_pins(&self) -> Option<Part> {
        if self.target(Talos) > Some(self.range(Talos)?.1) {
            return None;
        }
        self.behind_pin().next()?;
        let mut pins = self.cluster.spec.talos.pins.clone();
        for (worker, running) in self.behind_pin() {
            self.set_back(&mut pins, &[worker], &running);
        }
        Some(Part {
            pins: Some(pins),
            ..Part::default()
        })
    }

    /// The running workers that have yet to reach their pin, each with its version.
    pub(super) fn behind_pin(&self) -> impl Iterator<Item = (&'a TalosMachine, Version)> {
        self.members
            .iter()
            .filter(|m| !is_off(m))
            .filter_map(|&worker| {
                let (pin, running) = (self.cluster.pinned_version(worker)?, newest(worker)?);
                (running < pin.parse().ok()?).then_some((worker, running))
            })
    }

    /// The pinned version of `machine`, if the machine has a newer one.
    fn passed(&self, machine: &TalosMachine) -> Option<Version> {
        let pin = self.cluster.pinned_version(machine)?.parse().ok()?;
        (newest(machine)? > pin).then_some(pin)
    }

    /// The first pinned version that a worker has passed.
    pub(super) fn passed_pin(&self) -> Option<Version> {
        self.members.iter().find_map(|m| self.passed(m))
    }

    /// The undo of the `attempts` to bring `workers` to the version `to`.
    fn pinned_change(
        &self,
        attempts: &[&'a ChangeRecord],
        workers: &[&TalosMachine],
        to: &Version,
    ) -> Result<Part, Refusal> {
        let (first, undo) = (attempts[0], self.undo_of(attempts[0]));
        // The earlier installers would also take back a later change of other machines.
        let affected = if first.from == first.to {
            &self.members
        } else {
            workers
        };
        if let Some(later) = self.later(attempts, affected).first() {
            return Err(Refusal::Replaced(later.name.clone()));
        }
        let is_reached = |m: &TalosMachine| attempts.iter().any(|attempt| runs(m, attempt));
        let reached = workers.iter().filter(|m| is_reached(m));
        let version = (undo.and_then(|undo| parse(undo.to.as_deref())))
            .or(reached.clone().filter_map(|m| previous_version(m)).max())
            .or(workers.iter().filter_map(|m| running::talos(m).ok()).max())
            .ok_or(Refusal::Unrecorded)?;
        if version > *to {
            return Err(Refusal::IsReturn);
        }
        let part = self.returning(&version, Some(&first.name), |m| {
            let is_concerned = workers.iter().any(|worker| name(worker) == name(m));
            (is_reached(m) || (is_concerned && is_returning(m))).then_some(Ok(()))
        })?;
        let before = first.before.as_ref().filter(|_| first.from == first.to);
        let mut pins = self.cluster.spec.talos.pins.clone();
        self.set_back(&mut pins, workers, &version);
        Ok(Part {
            undoes: Some(first.name.clone()),
            pins: Some(pins),
            installers: before.map(|before| before.installers.clone()),
            has_reached_machines: reached.count() > 0 || undo.is_some(),
            ..part
        })
    }

    /// Edits `pins` so that they keep `workers` on `version`. Every other machine keeps its target.
    fn set_back(&self, pins: &mut Vec<Pin>, workers: &[&TalosMachine], version: &Version) {
        let is_newer = |text: &str| text.parse().is_ok_and(|other: Version| other > *version);
        let differs = self.target(Talos).is_some_and(|shared| shared != *version);
        pins.retain_mut(|pin| {
            let mut selected = self.members.iter().filter(|m| pin.selects(m)).peekable();
            let is_theirs = selected.peek().is_some()
                && selected.all(|m| workers.iter().any(|worker| name(worker) == name(m)));
            let is_undone = is_theirs && is_newer(&pin.version);
            if is_undone {
                pin.version = version.to_string();
            }
            !is_undone || differs
        });
        for worker in workers {
            let is_wrong = |pins: &[Pin]| {
                let first = pins.iter().find(|pin| pin.selects(worker));
                first.map_or(differs, |pin| is_newer(&pin.version))
            };
            if is_wrong(pins) {
                unpin(pins, name(worker));
            }
            if is_wrong(pins) {
                pin(pins, name(worker), &version.to_string());
            }
        }
    }
}
