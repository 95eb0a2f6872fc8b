//! Reads the past of a cluster: its recorded changes, merged with what its objects show now.

pub mod report;
pub mod table;

use std::collections::BTreeMap;

use ichor_api::conditions::RestoredReason;
use ichor_api::history::{ChangeRecord, ChangeResult, ChangeType, TalosHistoryStatus};
use ichor_api::obstacle::Obstacle;
use ichor_api::{TalosConfigPatch, TalosOperation};
use ichor_diagnosis::age::Clock;
use ichor_diagnosis::history::{self, PatchSummary, Present};
use ichor_diagnosis::operation::action;
use ichor_diagnosis::{Group, State};
use kube::Resource;

use crate::client::resources::name_of;

/// The changes of one cluster, oldest first.
#[derive(Debug)]
pub struct Timeline<'a> {
    namespace: &'a str,
    cluster: &'a str,
    /// The finished and the unfinished changes.
    pub changes: Vec<ChangeRecord>,
    present: BTreeMap<String, Present<'a>>,
}

impl<'a> Timeline<'a> {
    /// Works without a stored history, and without `patches`.
    pub fn of(group: &Group<'a>, patches: Option<&[TalosConfigPatch]>, clock: Clock) -> Self {
        let mut status = group.stored_history();
        let patches: Option<Vec<_>> = patches.map(|all| all.iter().map(PatchSummary::of).collect());
        let present = history::update(&mut status, group, patches.as_deref(), clock.now);
        status.changes.append(&mut status.image_changes);
        status.changes.sort_by_key(|change| change.started_at.0);
        Self {
            namespace: group.namespace,
            cluster: group.name,
            changes: status.changes,
            present,
        }
    }

    /// The most important present state among the changes that `object` has requested.
    pub fn present<K: Resource<DynamicType = ()>>(&self, object: &K) -> Option<&Present<'a>> {
        self.changes
            .iter()
            .filter(|change| change.kind == K::kind(&()) && change.name == name_of(object.meta()))
            .filter_map(|change| self.present.get(&change.id))
            .min_by_key(|present| present.state)
    }

    /// The last change of the patch `name`, for a watch that passes the same `seen` for each frame.
    pub fn of_patch(
        name: &str,
        group: &Group<'a>,
        seen: &mut TalosHistoryStatus,
        clock: Clock,
    ) -> Option<(ChangeRecord, Option<Present<'a>>)> {
        let patch = group.patch(name).map(PatchSummary::of);
        let mut present = history::update(seen, group, Some(patch.as_slice()), clock.now);
        let is_patch =
            |c: &&ChangeRecord| matches!(c.type_, ChangeType::Patch | ChangeType::PatchDeletion);
        let change = seen.changes.iter().rfind(is_patch)?;
        Some((change.clone(), present.remove(&change.id)))
    }

    /// A change that has ended still needs action while it is a possible cause of a loss.
    pub fn state(&self, change: &ChangeRecord) -> State {
        match self.present.get(&change.id) {
            Some(present) => present.state,
            None if change.result.is_some() => State::Done,
            None => State::Waiting,
        }
    }

    /// Why the change is stopped now, or else the problem that it had.
    fn cause<'c>(&'c self, change: &'c ChangeRecord) -> Option<&'c Obstacle> {
        self.present
            .get(&change.id)
            .and_then(|own| own.cause.as_ref())
            .or(change.cause.as_ref())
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

/// The [`title`] of an unfinished operation.
pub fn title_of(operation: &TalosOperation, group: &Group<'_>) -> String {
    history::request(operation, group).map_or_else(|| action(operation), |change| title(&change))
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
    let is_certain = change
        .cause
        .as_ref()
        .is_some_and(|own| own.reason == RestoredReason::RaftIndexDecreased);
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
        ChangeType::Restore if is_certain => "etcd restore".to_owned(),
        ChangeType::Restore => "possible etcd restore".to_owned(),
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
