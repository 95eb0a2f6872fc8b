//! Plans the undo of an upgrade: what each machine returns to, what stays, and how the spec changes.
//!
//! `undo` and the advice of `why` both call [`plan`].
//!
//! A Kubernetes patch release returns in the same steps as an upgrade. One commit that raises both versions makes two
//! upgrades. They are undone one at a time, or together once the commit has been reverted.

mod kubernetes;
mod pins;
mod talos;
#[cfg(test)]
mod tests;

use ichor_api::history::{ChangeRecord, ChangeResult, ChangeType};
use ichor_api::obstacle::Obstacle;
use ichor_api::pin::Pin;
use ichor_api::upgrade::{Component, InstallerChoice};
use ichor_api::{TalosCluster, TalosMachine};
use ichor_rules::availability::is_off;
use ichor_rules::membership::may_be_member;
use ichor_text::shell::Command;
use serde::Serialize;

use crate::checks::check_minor;
use crate::rollback::{upgrade_of, upgraded_by};
use crate::running::{self, parse};
use crate::{Installer, Version, needs_install};

/// What a user wants undone.
#[derive(Clone, Copy, Debug)]
pub enum Subject<'a> {
    /// A recorded upgrade.
    Change(&'a ChangeRecord),
    /// The part of the spec that no operation records: a target that is blocked, or that a machine has passed outside Ichor.
    Spec,
}

/// A cluster with its past.
#[derive(Debug)]
pub struct Facts<'a> {
    cluster: &'a TalosCluster,
    members: Vec<&'a TalosMachine>,
    /// Oldest first.
    changes: &'a [ChangeRecord],
    /// The installers that all running machines last had.
    reached: Option<&'a [InstallerChoice]>,
}

/// The steps of an undo. If they are all empty, the change has already been undone.
#[derive(Debug)]
pub struct Undo {
    /// The value of the annotation `undoes`.
    pub undoes: String,
    /// Whether the change has reached no machine, and is only withdrawn.
    pub is_withdrawal: bool,
    /// The rollback.
    pub talos: Option<Return>,
    /// The Kubernetes operation.
    pub kubernetes: Option<Return>,
    /// The machines that keep a part of the change.
    pub staying: Vec<Stay>,
    /// The components whose unfinished upgrades are canceled.
    pub canceled: Vec<Component>,
    /// The edit of the spec. The machines can return even if it is unknown.
    pub spec: Result<SpecEdit, SpecError>,
}

/// The machines that return to one version.
#[derive(Debug, Serialize)]
pub struct Return {
    /// The version.
    pub version: Version,
    /// The machines, in the order of [`Facts::new`].
    pub machines: Vec<Returning>,
}

/// One machine of a [`Return`].
#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Returning {
    /// The name of the TalosMachine.
    pub name: String,
    /// The installer, in a rollback.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    /// The image that the machine has to boot before it can install another.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub boots_first: Option<String>,
}

/// A machine that does not return.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct Stay {
    /// The name of the TalosMachine.
    pub name: String,
    /// The software that the machine keeps.
    pub component: Component,
    /// Why the machine does not return.
    pub cause: StayCause,
}

/// Why a machine does not return.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum StayCause {
    /// It is powered off. Repeating the command covers it.
    PoweredOff,
    /// It has not reported its version or its schematic. Repeating the command covers it.
    Unknown,
    /// Ichor did not install its version.
    NotByIchor,
    /// It joined with the new schematic, and has no earlier one.
    JoinedLater,
    /// A later installation has replaced the record of its earlier schematic.
    NoPreviousImage,
}

/// The new values of the spec.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct SpecEdit {
    /// The target versions that change.
    pub versions: Vec<(Component, Version)>,
    /// The value of `spec.upgrades.installers`, if it changes.
    pub installers: Option<Vec<InstallerChoice>>,
    /// The value of `spec.talos.pins`, if it changes.
    pub pins: Option<Vec<Pin>>,
    /// The other machines that the agent then upgrades to the new spec.
    pub following: Vec<String>,
    /// Whether the spec keeps the undone target, because the other machines had it before the change.
    pub is_held: bool,
}

/// Why the earlier spec is unknown. The string names a machine.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum SpecError {
    /// An earlier release made the change, or the history was deleted.
    #[error("the earlier entry of {0} in spec.upgrades.installers is not recorded")]
    Unrecorded(String),
    /// The agent would replace the image that the machine returns to.
    #[error(
        "the recorded entry of {0} in spec.upgrades.installers differs from the image that the machine ran before"
    )]
    Disagrees(String),
}

/// Why no machine returns.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The named upgrade has changed the machines since.
    #[error("the later upgrade {0} has replaced it")]
    Replaced(String),
    /// No machine runs the change any longer, and this one has another image.
    #[error("{0} runs Talos {1}, which was installed outside Ichor since")]
    ReplacedOutside(String, Version),
    /// The history lacks the earlier version.
    #[error("the version before it is not recorded")]
    Unrecorded,
    /// The change lowered a version, or is a rollback.
    #[error("it returned to an older version")]
    IsReturn,
    /// The operation only upgraded a late kubelet, and one kubelet cannot return alone.
    #[error("it only brought kubelets to the version that the cluster already ran")]
    CatchUp,
    /// The API servers may have stored data in the new format.
    #[error("Kubernetes cannot return to an older minor version")]
    KubernetesMinor,
    /// The command lowers the storage version.
    #[error("the etcd of Talos {0} cannot read the data, which a newer etcd has converted")]
    EtcdStorage(Version, Command),
    /// A machine cannot run the earlier version.
    #[error("{0}")]
    Blocked(Obstacle),
}

/// The software that `change` upgrades, unless it is an undo or no upgrade.
pub fn component(change: &ChangeRecord) -> Option<Component> {
    match change.type_ {
        _ if change.undoes.is_some() => None,
        ChangeType::TalosUpgrade => Some(Component::Talos),
        ChangeType::KubernetesUpgrade => Some(Component::Kubernetes),
        _ => None,
    }
}

/// The command that undoes the upgrade to `running`, if the cluster records one and the version can be lowered.
pub(crate) fn command(
    cluster: &TalosCluster,
    component: Component,
    (machine, running): (&TalosMachine, &Version),
    wanted: &Version,
) -> Option<Command> {
    let can_return = match component {
        Component::Talos => check_minor(machine, running, wanted).is_ok(),
        Component::Kubernetes => running.minor() == wanted.minor(),
    };
    if cluster.is_observed() || !can_return {
        return None;
    }
    // A later operation with the same version changed the schematic, or upgraded a late machine.
    let mut history = cluster.upgrade_history().iter();
    let record = history.find(|record| {
        record.component == component && parse(record.to.as_deref()).as_ref() == Some(running)
    })?;
    let undo = Command::new("kubectl ichor undo").arg(&record.operation);
    Some(undo.namespace(cluster.metadata.namespace.as_deref().unwrap_or_default()))
}

/// A record of the last Talos upgrade that the machines remember, for a cluster whose history has none.
pub fn inferred(machines: &[&TalosMachine]) -> Option<ChangeRecord> {
    let installations = machines.iter().filter_map(|m| Some((m, upgrade_of(m)?)));
    let (machine, last) =
        installations.max_by_key(|(_, own)| Installer::parse(&own.image).version)?;
    let id = &last.operation_uid;
    let at = machine.metadata.creation_timestamp.clone()?;
    let mut change = ChangeRecord::new(id.clone(), ChangeType::TalosUpgrade, "", "", at);
    change.to = Some(Installer::parse(&last.image).version?.to_string());
    change.result = Some(ChangeResult::Unknown);
    Some(change)
}

/// What the undo of one component does.
#[derive(Default)]
struct Part {
    /// The name of the first operation of the change.
    undoes: Option<String>,
    returns: Option<Return>,
    staying: Vec<Stay>,
    /// The version that the spec is set to. `None` leaves the spec as it is.
    version: Option<Version>,
    /// The installers that the spec is set to, if they are known.
    installers: Option<Vec<InstallerChoice>>,
    /// The pins that the spec is set to, if the change concerns only pinned workers.
    pins: Option<Vec<Pin>>,
    has_reached_machines: bool,
    /// Whether a later upgrade installs the earlier images, and so must continue.
    is_restoring: bool,
}

impl<'a> Facts<'a> {
    /// `machines` are those of `cluster`, in the order in which they return.
    pub fn new(
        cluster: &'a TalosCluster,
        machines: impl IntoIterator<Item = &'a TalosMachine>,
        history: &'a ichor_api::history::TalosHistoryStatus,
    ) -> Self {
        Self {
            cluster,
            members: machines.into_iter().filter(|m| may_be_member(m)).collect(),
            changes: &history.changes,
            reached: history.reached.as_ref().map(|r| &r.installers[..]),
        }
    }

    fn target(&self, component: Component) -> Option<Version> {
        self.cluster.target_version(component)?.parse().ok()
    }

    fn upgrades(&self, of: Component) -> impl DoubleEndedIterator<Item = &'a ChangeRecord> {
        let changes = self.changes.iter();
        changes.filter(move |change| component(change) == Some(of))
    }

    fn is_pinned(&self, machine: &TalosMachine) -> bool {
        self.cluster.pinned_version(machine).is_some()
    }

    /// The lowest and the highest version of the running machines without a pin.
    fn range(&self, component: Component) -> Option<(Version, Version)> {
        let powered = (self.members.iter()).filter(|m| !is_off(m) && !self.is_pinned(m));
        let ranges = powered.filter_map(|m| match component {
            Component::Talos => running::talos(m).ok().map(|own| (own.clone(), own)),
            Component::Kubernetes => running::kubernetes(m).ok(),
        });
        ranges.reduce(|all, own| (all.0.min(own.0), all.1.max(own.1)))
    }

    /// The operations that brought the machines to the target of `change`, oldest first.
    /// A canary and each resume after a cancellation have an operation of their own.
    fn attempts(&self, change: &'a ChangeRecord) -> Vec<&'a ChangeRecord> {
        let mut runs: Vec<Vec<&ChangeRecord>> = vec![Vec::new()];
        for next in self.changes {
            let is_undo = next.type_ == ChangeType::Rollback || next.undoes.is_some();
            let continues = |last: &&ChangeRecord| {
                let is_whole =
                    last.result == Some(ChangeResult::Complete) && last.done >= last.total;
                // A change of extensions alone can follow an upgrade that skipped a machine.
                let is_other = (last.from != last.to && next.from == next.to)
                    || (next.extensions.is_some() && next.extensions != last.extensions);
                last.to == next.to
                    && !is_other
                    && next
                        .before
                        .as_ref()
                        .map_or(!is_whole, |_| last.before == next.before)
            };
            match runs.last_mut() {
                _ if is_undo
                    && (next.type_ == change.type_
                        || component(change) == Some(Component::Talos)) =>
                {
                    runs.push(Vec::new());
                }
                _ if is_undo || next.type_ != change.type_ => {}
                Some(run) if run.last().is_none_or(continues) => run.push(next),
                _ => runs.push(vec![next]),
            }
        }
        let mut runs = runs.into_iter();
        let own = runs.find(|run| run.iter().any(|own| own.id == change.id));
        own.unwrap_or_else(|| vec![change])
    }

    /// The upgrade that took a running machine beyond the version in the spec, as after a revert in Git.
    pub fn reverted(&self, component: Component) -> Option<&'a ChangeRecord> {
        let (target, (_, highest)) = (self.target(component)?, self.range(component)?);
        self.upgrades(component).rfind(|change| {
            let to = parse(change.to.as_deref());
            change.from != change.to
                && to.is_some_and(|to| target < to && to <= highest)
                && self
                    .part(component, Subject::Change(change))
                    .map_or(true, |part| part.returns.is_some())
        })
    }

    /// The last upgrade of `component` that some machine still runs, or is about to boot.
    pub fn last_applied(&self, component: Component) -> Option<&'a ChangeRecord> {
        self.upgrades(component).rfind(|change| match component {
            Component::Talos => self.members.iter().any(|m| talos::runs(m, change)),
            Component::Kubernetes => self.has_kubernetes_of(change),
        })
    }

    /// The upgrade that installed the machine's Talos image.
    pub fn upgrade_of(&self, machine: &TalosMachine) -> Option<&'a ChangeRecord> {
        let name = upgraded_by(self.cluster, machine)?;
        self.upgrades(Component::Talos)
            .rfind(|own| own.name == name)
    }

    /// Whether the spec has a target that no operation has begun to apply, such as a blocked one.
    pub fn has_unrecorded_target(&self, component: Component) -> bool {
        let Some((_, highest)) = self.range(component) else {
            return false;
        };
        let (target, last) = (self.target(component), self.upgrades(component).next_back());
        let lacks_installer = |m: &&TalosMachine| {
            !is_off(m) && running::talos(m).is_ok_and(|own| needs_install(self.cluster, m, &own))
        };
        if component == Component::Talos && self.passed_pin().is_some() {
            return true;
        }
        let is_new = target > Some(highest)
            || (component == Component::Talos && self.behind_pin().next().is_some())
            || (component == Component::Talos && self.members.iter().any(lacks_installer));
        // A hold keeps the target of an operation that was canceled or undone.
        let is_held = self.cluster.upgrade_hold().is_some_and(|hold| {
            last.is_some() && hold.targets.contains(&self.cluster.target_id(component))
        });
        is_new && !is_held && last.is_none_or(|last| last.result.is_some())
    }

    fn part(&self, component: Component, subject: Subject<'a>) -> Result<Part, Refusal> {
        match component {
            Component::Talos => self.pinned(subject).unwrap_or_else(|| self.talos(subject)),
            Component::Kubernetes => self.kubernetes(subject),
        }
    }

    /// Withdraws the target of `component` if it only waits, so that the undo starts no other upgrade.
    fn waiting(&self, component: Component) -> Option<Part> {
        let (lowest, highest) = self.range(component)?;
        let is_waiting = match self.upgrades(component).rfind(|own| own.result.is_none()) {
            Some(open) => self
                .attempts(open)
                .iter()
                .all(|own| own.machines.is_empty()),
            None => true,
        };
        let installers = self.reached.filter(|_| component == Component::Talos);
        let installers = installers.filter(|reached| *reached != self.cluster.installers());
        let version = (self.target(component) > Some(highest)).then_some(lowest);
        let is_applied = self.last_applied(component).is_some_and(|last| {
            version.is_none()
                && self
                    .attempts(last)
                    .iter()
                    .all(|own| own.result != Some(ChangeResult::Complete))
        });
        (is_waiting && !is_applied && (version.is_some() || installers.is_some())).then(|| Part {
            version: version.or_else(|| self.target(component)),
            installers: installers.map(<[_]>::to_vec),
            ..Part::default()
        })
    }
}

/// Plans the undo of `subject`. The other component returns too if its version
/// in the spec is lower, as after the revert of a commit that raised both.
pub fn plan<'a>(facts: &Facts<'a>, subject: Subject<'a>) -> Result<Undo, Refusal> {
    let own = match subject {
        Subject::Change(change) => Some(component(change).ok_or(Refusal::IsReturn)?),
        Subject::Spec => None,
    };
    let mut parts = [None, None];
    let mut order = [0, 1];
    order.sort_by_key(|at| own != Some(Component::ALL[*at]));
    let mut is_withdrawal = true;
    for at in order {
        let component = Component::ALL[at];
        let is_own = own.is_none_or(|own| own == component);
        let part = if is_own {
            Some(facts.part(component, subject)?)
        } else {
            let reverted = facts.reverted(component).filter(|_| !is_withdrawal);
            reverted.and_then(|other| facts.part(component, Subject::Change(other)).ok())
        };
        is_withdrawal &= part.as_ref().is_none_or(|part| !part.has_reached_machines);
        let is_idle = |part: &Part| own.is_none() && part.returns.is_none() && part.pins.is_none();
        let is_held = parts
            .iter()
            .flatten()
            .any(|part: &Part| (own.is_some() && part.version.is_none()) || part.pins.is_some());
        parts[at] = match part {
            Some(part) if !is_idle(&part) => Some(part),
            _ if is_held => None,
            _ => facts.waiting(component),
        };
    }
    let canceled = Component::ALL.into_iter().zip(&parts);
    let canceled = canceled
        .filter_map(|(c, part)| (!part.as_ref()?.is_restoring).then_some(c))
        .collect();
    let [mut talos, mut kubernetes] = parts.map(Option::unwrap_or_default);
    let spec = facts.spec_edit(&talos, &kubernetes, own);
    talos.staying.append(&mut kubernetes.staying);
    let cluster = facts.cluster.metadata.name.as_deref().unwrap_or_default();
    let undoes = match own {
        Some(Component::Talos) => talos.undoes,
        Some(Component::Kubernetes) => kubernetes.undoes,
        None => None,
    };
    Ok(Undo {
        undoes: undoes
            .filter(|name| !name.is_empty())
            .unwrap_or_else(|| format!("tcl/{cluster}")),
        is_withdrawal,
        talos: talos.returns,
        kubernetes: kubernetes.returns,
        staying: talos.staying,
        canceled,
        spec,
    })
}

impl Facts<'_> {
    fn spec_edit(
        &self,
        talos: &Part,
        kubernetes: &Part,
        own: Option<Component>,
    ) -> Result<SpecEdit, SpecError> {
        let mut edit = SpecEdit {
            is_held: own == Some(Component::Talos) && talos.version.is_none(),
            ..SpecEdit::default()
        };
        for (component, part) in Component::ALL.into_iter().zip([talos, kubernetes]) {
            // An absent version stays absent.
            let lower = part
                .version
                .clone()
                .filter(|new| self.target(component).as_ref() > Some(new));
            edit.versions.extend(lower.map(|new| (component, new)));
        }
        edit.installers = talos
            .installers
            .clone()
            .filter(|new| new != self.cluster.installers());
        edit.pins = (talos.pins.clone()).filter(|new| *new != self.cluster.spec.talos.pins);
        edit.is_held &= edit.pins.is_none() && edit.installers.is_none();
        let is_changed = talos.has_reached_machines || edit.installers.is_some();
        let is_for_some =
            talos.pins.is_some() || (own == Some(Component::Talos) && talos.version.is_none());
        if !is_changed || (is_for_some && edit.installers.is_none()) {
            return Ok(edit);
        }
        let version = talos
            .version
            .as_ref()
            .filter(|_| self.target(Component::Talos).is_some());
        let mut after = self.cluster.clone();
        if let Some(installers) = &edit.installers {
            let upgrades = after.spec.upgrades.get_or_insert_default();
            upgrades.installers.clone_from(installers);
        }
        let returning = talos.returns.iter().flat_map(|all| &all.machines);
        for machine in self.members.iter().filter(|m| !is_off(m)) {
            let name = running::name(machine);
            let version = version.filter(|_| !self.is_pinned(machine));
            let image = returning
                .clone()
                .find(|own| own.name == name)
                .and_then(|own| own.image.as_deref());
            let is_replaced = match (image.map(Installer::parse), after.installer_for(machine)) {
                (Some(old), Some(entry)) => match Installer::parse(entry).schematic {
                    None => old.repository != entry,
                    schematic => schematic != old.schematic && old.schematic.is_some(),
                },
                (Some(_), None) => false,
                (None, _) => running::talos(machine)
                    .is_ok_and(|own| needs_install(&after, machine, version.unwrap_or(&own))),
            };
            match talos.installers {
                _ if !is_replaced => {}
                None if image.is_some() || crate::rollback::is_rolled_back(machine) => {
                    return Err(SpecError::Unrecorded(name.to_owned()));
                }
                Some(_) if image.is_some() && upgrade_of(machine).is_some() => {
                    return Err(SpecError::Disagrees(name.to_owned()));
                }
                _ => edit.following.push(name.to_owned()),
            }
        }
        Ok(edit)
    }
}
