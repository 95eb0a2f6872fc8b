//! Plans the return of Talos versions and schematics.
//!
//! The machines return by a rollback to the version in the history. Each one installs its previous image if that image has
//! this version, and otherwise its running schematic at this version. Some machines need other treatment:
//!
//! - A machine that has installed the new image boots it first, even if the upgrade was paused or canceled, because a second
//!   installation in one boot can overwrite the working version.
//! - A machine that joined after the upgrade also returns to the earlier version. If it never had an earlier schematic, it
//!   keeps its extensions.
//! - A machine records only one previous image, which a later upgrade and its undo replace. The undo of an earlier change of
//!   extensions then has no image to install. The machine keeps those extensions, unless the restored
//!   `spec.upgrades.installers` has an entry for it, which the agent then installs as an ordinary upgrade.
//! - A machine that is off, or has not reported its image, stays as it is until the user repeats the command.
//! - If the user has reverted the commit that edited an `installers` entry, the agent is already installing the earlier
//!   image. That upgrade continues, and the command lists the remaining machines.
//! - A machine that was upgraded outside Ichor stays as it is. `undo tcl/NAME` returns it afterward.

use ichor_api::TalosMachine;
use ichor_api::conditions::{READY, UpgradeReason};
use ichor_api::history::{ChangeRecord, ChangeType};
use ichor_api::installation::InstallationState::Booted;
use ichor_api::obstacle::Obstacle;
use ichor_api::upgrade::Component::Talos;
use ichor_rules::availability::is_off;

use super::{Facts, Part, Refusal, Return, Returning, Stay, StayCause, Subject};
use crate::checks::{check_minor, check_storage, downgrade_command, older_etcd};
use crate::rollback::{check_boot, destination, is_rolled_back, unbooted, upgrade_of};
use crate::running::{self, name, parse};
use crate::{Installer, Version};

/// Whether the machine runs the image that `change` installed, or may at its next boot.
pub(super) fn runs(machine: &TalosMachine, change: &ChangeRecord) -> bool {
    upgrade_of(machine).is_some_and(|own| {
        own.operation_uid == change.id && (own.state == Booted || own.is_pending())
    })
}

fn is_by_ichor(machine: &TalosMachine) -> bool {
    let facts = machine.installer_facts();
    facts.is_some_and(|facts| facts.installed_image.is_some())
        || machine.pending_installation().is_some()
        || machine
            .installation()
            .is_some_and(|own| own.state == Booted)
}

fn has_previous(machine: &TalosMachine, version: &Version) -> bool {
    let previous = upgrade_of(machine).and_then(|own| own.previous_image.as_deref());
    previous.is_some_and(|image| Installer::parse(image).installs(version))
}

/// The version that the machine ran before its last upgrade.
pub(super) fn previous_version(machine: &TalosMachine) -> Option<Version> {
    Installer::parse(upgrade_of(machine)?.previous_image.as_ref()?).version
}

/// Whether a rollback is still installing, or its installer has failed. An undo repeats such a rollback.
pub(super) fn is_returning(machine: &TalosMachine) -> bool {
    let last = machine.installation();
    last.is_some_and(|last| last.rollback && last.state != Booted)
}

/// The higher of the machine's version and that of its next boot.
pub(super) fn newest(machine: &TalosMachine) -> Option<Version> {
    let next = unbooted(machine).and_then(|own| Installer::parse(&own.image).version);
    running::talos(machine).ok().max(next)
}

/// The installer repository of the machine's last upgrade.
fn repository(machine: &TalosMachine) -> Option<String> {
    upgrade_of(machine).map(|upgrade| Installer::parse(&upgrade.image).repository)
}

/// Whether the recorded earlier spec already requested the image that the machine got from `change`.
fn lacked_target(machine: &TalosMachine, change: &ChangeRecord) -> bool {
    let mut entries = change.before.iter().flat_map(|before| &before.installers);
    let entry = entries.find(|entry| entry.target.includes(machine));
    change.from != change.to || entry.map(|entry| &entry.repository) == repository(machine).as_ref()
}

impl<'a> Facts<'a> {
    pub(super) fn talos(&self, subject: Subject<'a>) -> Result<Part, Refusal> {
        let target = self.target(Talos);
        let Subject::Change(change) = subject else {
            let Some(version) = target else {
                return Ok(Part::default());
            };
            let is_outside = |m: &TalosMachine| {
                !self.is_pinned(m) && !is_by_ichor(m) && newest(m).as_ref() > Some(&version)
            };
            let mut part = self.returning(&version, None, |m| is_outside(m).then_some(Ok(())))?;
            part.has_reached_machines = part.returns.is_some();
            return Ok(part);
        };
        let attempts = self.attempts(change);
        let first = attempts[0];
        let to = parse(change.to.as_deref()).ok_or(Refusal::Unrecorded)?;
        let is_reached = |m: &TalosMachine| attempts.iter().any(|own| runs(m, own));
        let has_reached_machines = self.members.iter().any(|m| is_reached(m))
            || attempts
                .iter()
                .any(|own| own.done > 0 || self.undo_of(own).is_some());
        let previous = self
            .members
            .iter()
            .filter(|m| is_reached(m))
            .filter_map(|m| previous_version(m));
        // No machine goes below the version that it ran, although a late one may have been older.
        let returned = self
            .undo_of(first)
            .and_then(|undo| parse(undo.to.as_deref()));
        let from = returned.or(previous.max()).or(parse(first.from.as_deref()));
        let from = from
            .or_else(|| Some(self.range(Talos)?.0))
            .ok_or(Refusal::Unrecorded)?;
        if from > to {
            return Err(Refusal::IsReturn);
        }
        let reverted = target.clone().filter(|target| *target < to);
        let mut unpinned = self.members.clone();
        unpinned.retain(|m| !self.is_pinned(m));
        let all = self.later(&attempts, &unpinned).into_iter();
        let (extending, replacing): (Vec<_>, Vec<_>) =
            all.partition(|own| self.extends(own, first));
        let later = replacing.first();
        if let Some(later) = later.filter(|_| reverted.is_none()) {
            if from != to || !self.restores(later, first) {
                return Err(Refusal::Replaced(later.name.clone()));
            }
            // If that upgrade ended early, a rollback returns the remaining machines.
            let is_restoring = later.result.is_none();
            if is_restoring || !self.members.iter().any(|m| is_reached(m)) {
                // The later upgrade takes the change back, so no machine needs a rollback.
                return Ok(Part {
                    undoes: Some(first.name.clone()),
                    version: Some(from),
                    installers: Some(self.cluster.installers().to_vec()),
                    has_reached_machines: true,
                    is_restoring,
                    ..Part::default()
                });
            }
        }
        let before = first.before.as_ref();
        let is_catch_up = reverted.is_none() && self.is_catch_up(&attempts, &from, &to);
        let version = reverted.unwrap_or(from);
        let undone = self
            .upgrades(Talos)
            .filter(|change| parse(change.to.as_deref()).as_ref() > Some(&version));
        let since = undone
            .chain([first])
            .map(|own| &own.started_at)
            .min()
            .unwrap_or(&first.started_at);
        let has_joined = |m: &TalosMachine| {
            let is_join = |own: &ChangeRecord| own.type_ == ChangeType::Join && own.name == name(m);
            m.metadata.creation_timestamp.as_ref() > Some(since)
                || self
                    .changes
                    .iter()
                    .any(|own| is_join(own) && own.started_at >= *since)
        };
        let mut part = self.returning(&version, Some(&first.name), |m| {
            let is_ahead = newest(m).as_ref() > Some(&version);
            match () {
                () if self.is_pinned(m) && first.from != first.to => None,
                () if is_reached(m) => Some(Ok(())),
                () if is_catch_up || !has_reached_machines || self.is_pinned(m) => None,
                () if extending.iter().any(|own| runs(m, own)) && has_previous(m, &version) => {
                    Some(Ok(()))
                }
                () if is_returning(m) || (is_ahead && (is_by_ichor(m) || has_joined(m))) => {
                    Some(Ok(()))
                }
                () if is_ahead => Some(Err(StayCause::NotByIchor)),
                () if newest(m).is_none() => Some(Err(StayCause::Unknown)),
                () if !self.keeps_schematic(m, first) => None,
                () if has_joined(m) => Some(Err(StayCause::JoinedLater)),
                () => is_rolled_back(m).then_some(Err(StayCause::NoPreviousImage)),
            }
        })?;
        let outside = unpinned
            .iter()
            .find(|m| !is_by_ichor(m) && newest(m).as_ref() > Some(&to));
        if let Some(machine) = outside.filter(|_| {
            has_reached_machines && part.returns.is_none() && self.undo_of(first).is_none()
        }) {
            let running = newest(machine).unwrap_or(to);
            return Err(Refusal::ReplacedOutside(name(machine).to_owned(), running));
        }
        part.undoes = Some(first.name.clone());
        part.has_reached_machines = has_reached_machines;
        if !is_catch_up {
            part.version = Some(version);
            let kept = later.map(|_| self.cluster.installers());
            part.installers = kept
                .or(before.map(|before| &before.installers[..]))
                .map(<[_]>::to_vec);
        }
        Ok(part)
    }

    /// Whether the machine has the schematic that `change` introduced, and no earlier entry replaces it.
    fn keeps_schematic(&self, machine: &TalosMachine, change: &ChangeRecord) -> bool {
        let earlier = change.before.as_ref().map(|before| &before.installers);
        let entry = self.cluster.installer_entry(machine);
        entry.is_some_and(|entry| crate::extensions::has_booted(machine, entry))
            && earlier.is_some_and(|all| !all.iter().any(|e| e.target.includes(machine)))
    }

    /// Whether the other machines already had the target, and `attempts` upgraded one that was off or joined.
    fn is_catch_up(&self, attempts: &[&ChangeRecord], from: &Version, to: &Version) -> bool {
        let first = attempts[0];
        let members = self.members.iter();
        let (reached, others): (Vec<&TalosMachine>, Vec<_>) =
            members.partition(|m| attempts.iter().any(|own| runs(m, own)));
        let was_requested = if let Some(before) = &first.before {
            parse(before.version.as_deref()).as_ref() == Some(to)
                && (from < to || before.installers == self.cluster.installers())
        } else {
            let mut earlier = self.upgrades(Talos).take_while(|own| own.id != first.id);
            from < to
                && earlier.any(|own| own.to == first.to && others.iter().any(|m| runs(m, own)))
        };
        was_requested
            && others.iter().any(|m| running::talos(m).as_ref() == Ok(to))
            && reached.iter().all(|m| lacked_target(m, first))
    }

    /// The last rollback that `undo` has requested for `change`.
    pub(super) fn undo_of(&self, change: &ChangeRecord) -> Option<&'a ChangeRecord> {
        self.changes.iter().rfind(|own| {
            own.type_ == ChangeType::Rollback
                && own.undoes.as_ref() == Some(&change.name)
                && own.started_at >= change.started_at
        })
    }

    /// The upgrades after `attempts` that one of `machines` runs, newest first.
    pub(super) fn later(
        &self,
        attempts: &[&'a ChangeRecord],
        machines: &[&TalosMachine],
    ) -> Vec<&'a ChangeRecord> {
        let last = attempts.last().map(|own| &own.id);
        let later = self
            .upgrades(Talos)
            .rev()
            .take_while(|own| Some(&own.id) != last);
        later
            .filter(|upgrade| machines.iter().any(|m| runs(m, upgrade)))
            .collect()
    }

    /// Whether `later` only brought a late or new machine to the target of `change`, and so replaces nothing.
    fn extends(&self, later: &ChangeRecord, change: &ChangeRecord) -> bool {
        let mut reached = self.members.iter().filter(|m| runs(m, later));
        let is_new =
            |m: &&TalosMachine| m.metadata.creation_timestamp.as_ref() > Some(&change.started_at);
        let was_requested = later
            .before
            .as_ref()
            .is_some_and(|own| own.installers == self.cluster.installers());
        later.to == change.to
            && self
                .undo_of(change)
                .is_none_or(|undo| later.started_at <= undo.started_at)
            && (later.from != later.to || was_requested || reached.all(is_new))
    }

    /// Whether `later` installs the images from before `change`, as after the revert of an edited entry.
    fn restores(&self, later: &ChangeRecord, change: &ChangeRecord) -> bool {
        let mut reached = self
            .members
            .iter()
            .filter(|m| runs(m, later) || runs(m, change));
        let earlier = change.before.as_ref().map(|before| &before.installers[..]);
        later.to == change.to
            && earlier == Some(self.cluster.installers())
            && reached.all(|m| {
                let wanted = self.cluster.installer_for(m);
                wanted.is_some() && (runs(m, change) || wanted == repository(m).as_deref())
            })
    }

    /// The rollback to `version` of the machines for which `select` returns `Ok`.
    pub(super) fn returning(
        &self,
        version: &Version,
        undoes: Option<&str>,
        select: impl Fn(&TalosMachine) -> Option<Result<(), StayCause>>,
    ) -> Result<Part, Refusal> {
        let (mut part, mut machines) = (Part::default(), Vec::new());
        for &machine in &self.members {
            let image = select(machine).map(|selected| {
                selected?;
                match destination(self.cluster, machine, version, undoes) {
                    Ok(Some(_)) if is_off(machine) => Err(StayCause::PoweredOff),
                    found => found.map_err(|_| StayCause::Unknown),
                }
            });
            match image {
                Some(Ok(Some(image))) => machines.push((machine, image)),
                Some(Err(cause)) => part.staying.push(Stay {
                    name: name(machine).to_owned(),
                    component: Talos,
                    cause,
                }),
                Some(Ok(None)) | None => {}
            }
        }
        self.check(&machines, version)?;
        let machines = machines.into_iter().map(|(machine, image)| Returning {
            name: name(machine).to_owned(),
            image: Some(image.image),
            boots_first: unbooted(machine).map(|own| own.image.clone()),
        });
        let (machines, version) = (machines.collect::<Vec<_>>(), version.clone());
        part.returns = (!machines.is_empty()).then_some(Return { version, machines });
        Ok(part)
    }

    /// Reports the permanent obstacle first. The agent waits for a fact that is unknown now.
    fn check(&self, machines: &[(&TalosMachine, Installer)], to: &Version) -> Result<(), Refusal> {
        // A member that is down has an outdated version, or none.
        let healthy = self.members.iter().filter(|m| m.is(READY));
        let storage =
            healthy.filter_map(|m| parse(m.installer_facts()?.etcd_storage_version.as_deref()));
        let storage = storage.max();
        let all = || machines.iter().filter_map(|(m, _)| Some((*m, newest(m)?)));
        let is_known = |blocker: &Obstacle| blocker.reason != UpgradeReason::MachineUnknown;
        let first = |checks: &mut dyn Iterator<Item = Result<(), Obstacle>>| {
            let blocker = checks.filter_map(Result::err).find(is_known);
            blocker.map_or(Ok(()), |blocker| Err(Refusal::Blocked(blocker)))
        };
        first(&mut all().map(|(m, from)| check_minor(m, &from, to)))?;
        let converted = all().find(|(m, from)| {
            check_storage(m, from, to, storage.as_ref()).is_err_and(|own| is_known(&own))
        });
        if let Some((member, etcd)) =
            converted.and_then(|(m, from)| Some((m, older_etcd(&from, to)?)))
        {
            let downgrade = downgrade_command(member, etcd);
            return Err(Refusal::EtcdStorage(to.clone(), downgrade));
        }
        first(&mut all().map(|(m, _)| check_boot(m, &self.members, to)))
    }
}
