//! The changes of a cluster, as every command and the metrics see them.

use ichor_api::config_patch::PatchState;
use ichor_api::history::{ChangeRecord, ChangeResult, ChangeType};
use ichor_api::obstacle::Obstacle;
use ichor_api::reason::Reason;
use ichor_api::{TalosMachine, TalosOperation};
use ichor_rules::availability::is_off;
use k8s_openapi::jiff::Timestamp;
use kube::Resource;

use crate::findings::patch;
use crate::history::{PatchSummary, update};
use crate::objects::name_of;
use crate::operation::single_machine;
use crate::{Finding, Group, State};

/// A recorded change and its present state.
#[derive(Clone, Debug)]
pub struct Change<'a> {
    /// The namespace of the cluster.
    pub namespace: &'a str,
    /// The name of the cluster.
    pub cluster: &'a str,
    /// What the history stores.
    pub record: ChangeRecord,
    /// A change that has ended still needs action while it is a possible cause of a lasting loss.
    pub state: State,
    /// Why the change is not running.
    pub wait: Option<Obstacle>,
    /// The finding that decides the state.
    pub finding: Option<Finding<'a>>,
    /// The operation, while that object exists.
    pub operation: Option<&'a TalosOperation>,
}

impl<'a> Group<'a> {
    /// The finished and the unfinished changes, oldest first. Without a stored history, these are
    /// the changes whose objects exist.
    pub fn changes(&self, now: Timestamp) -> Vec<Change<'a>> {
        let patches: Vec<_> = self.patches.iter().map(PatchSummary::of).collect();
        let patches = self.has_patches.then_some(&patches[..]);
        update(&mut self.stored_history(), self, patches, now)
    }

    /// The change of `object` whose state matters most, or else the last one.
    pub fn change_of<K: Resource<DynamicType = ()>>(
        &self,
        object: &K,
        now: Timestamp,
    ) -> Option<Change<'a>> {
        let mut changes = self.changes(now);
        changes
            .retain(|c| c.record.kind == K::kind(&()) && c.record.name == name_of(object.meta()));
        changes.into_iter().rev().min_by_key(|change| change.state)
    }
}

impl Change<'_> {
    /// Whether the change has not ended, and no user has canceled the change.
    pub fn is_open(&self) -> bool {
        self.record.result.is_none()
            && !self.operation.is_some_and(TalosOperation::is_being_deleted)
    }

    /// Why the change is stopped now, or else the problem that the change had.
    pub fn cause(&self) -> Option<&Obstacle> {
        self.wait.as_ref().or(self.record.cause.as_ref())
    }

    /// Whether this is the change of a patch that a running machine of `group` has yet to receive.
    pub fn is_unsent(&self, group: &Group<'_>) -> bool {
        let mut running = group.machines.clone();
        running.retain(|machine| !is_off(machine));
        self.record.is_patch()
            && patch::pending(group.patches, &running).contains(&*self.record.name)
    }

    /// Whether the unfinished change includes `machine`.
    pub fn concerns(&self, machine: &TalosMachine, group: &Group<'_>) -> bool {
        let (name, subject) = (name_of(&machine.metadata), self.record.name.as_str());
        match self.operation {
            Some(o) => o.entry(name).is_some() || single_machine(o) == Some(name),
            None if self.record.is_patch() => {
                let mut targets = group.patch(subject).into_iter().flat_map(patch::machines);
                targets.any(|target| target.name == name && target.state != PatchState::Applied)
                    || patch::pending(group.patches, &[machine]).contains(subject)
            }
            None => subject == name,
        }
    }

    /// The argument that selects the change in a command.
    pub fn argument(&self) -> String {
        let name = &self.record.name;
        match self.record.type_ {
            ChangeType::Patch | ChangeType::PatchDeletion => format!("tcp/{name}"),
            ChangeType::Join | ChangeType::Removal => format!("tm/{name}"),
            _ => name.clone(),
        }
    }
}

/// Describes an upgrade by its versions and its `extensions`.
pub fn describe(
    subject: impl std::fmt::Display,
    from: Option<&str>,
    to: &str,
    extensions: Option<&str>,
) -> String {
    let versions = match from {
        Some(from) if from != to => format!("{subject} {from} to {to}"),
        Some(_) if let Some(extensions) = extensions => return extensions.to_owned(),
        _ => format!("{subject} {to}"),
    };
    match extensions {
        Some(extensions) => format!("{versions}, {extensions}"),
        None => versions,
    }
}

/// Names a change in a few words, such as `Talos v1.14.1 to v1.14.2`.
pub fn title(change: &ChangeRecord) -> String {
    let (name, extensions) = (&change.name, change.extensions.as_deref());
    let versions = |subject: &str| match &change.to {
        Some(to) if change.from.is_none() => format!("{subject} to {to}"),
        Some(to) => describe(subject, change.from.as_deref(), to, extensions),
        None => subject.to_owned(),
    };
    let on_machine = |verb: &str| match &change.machines[..] {
        [only] if change.total == 1 => format!("{verb} of {only}"),
        _ => verb.to_owned(),
    };
    let cause = change.cause.as_ref().map(|cause| cause.reason);
    match change.type_ {
        ChangeType::TalosUpgrade => versions("Talos"),
        ChangeType::KubernetesUpgrade => versions("Kubernetes"),
        ChangeType::Rollback => versions("rollback"),
        ChangeType::ImageChange if change.from == change.to => {
            format!("image of {name}, outside Ichor")
        }
        ChangeType::ImageChange => format!("{} on {name}, outside Ichor", versions("Talos")),
        ChangeType::Reboot => on_machine("reboot"),
        ChangeType::Shutdown => on_machine("shutdown"),
        ChangeType::Reset => on_machine("reset"),
        ChangeType::Join => on_machine("join"),
        ChangeType::Removal => on_machine("removal"),
        ChangeType::Backup => "backup".to_owned(),
        ChangeType::Patch => format!("patch {name}"),
        ChangeType::PatchDeletion => format!("deletion of patch {name}"),
        ChangeType::Restore if cause == Some(Reason::RaftIndexDecreased) => {
            "etcd restore".to_owned()
        }
        ChangeType::Restore => "hold after an outage".to_owned(),
        ChangeType::Override => format!("override of {name}"),
        ChangeType::Unknown => format!("{} {name}", change.kind),
    }
}

/// How a change ended, unless it simply succeeded.
pub fn exception(change: &ChangeRecord) -> Option<&'static str> {
    Some(match change.result? {
        ChangeResult::Complete | ChangeResult::Wiped => return None,
        ChangeResult::Failed => "failed",
        ChangeResult::Canceled => "canceled",
        ChangeResult::Superseded => "superseded",
        ChangeResult::Reverted => "reverted",
        ChangeResult::Abandoned => "abandoned",
        ChangeResult::NotSeenAgain => "not seen again",
        ChangeResult::NotWiped => "not wiped",
        ChangeResult::Unknown => "result unknown",
    })
}
