//! Builds the output of `history -o json`.

use ichor_api::audit::AuditRecord;
use ichor_api::backup::BackupTrigger;
use ichor_api::history::{ChangeRecord, ChangeResult, ChangeType};
use ichor_api::names::AUTOMATIC_USER;
use ichor_api::obstacle::Obstacle;
use ichor_api::operation::OperationPhase;
use ichor_api::upgrade::Component;
use ichor_api::{TalosCluster, TalosOperation};
use ichor_diagnosis::State;
use ichor_diagnosis::change::Change;
use ichor_diagnosis::history::{MORE, has_reached};
use ichor_diagnosis::operation::single_machine;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde::Serialize;

use crate::client::kinds::{Kind, Named};
use crate::client::resources::{name_of, namespace_of};
use crate::view::rollout::Machines;

const BACKUP: &str = "EtcdSnapshot";

/// One row of the history.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Entry<'a> {
    pub(super) namespace: &'a str,
    pub(super) cluster: &'a str,
    #[serde(rename = "type")]
    pub(super) type_: &'a str,
    pub(super) machine: Option<&'a str>,
    uid: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) operation: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) requested_by: Option<&'a str>,
    pub(super) requested_at: Option<&'a Time>,
    /// When the change ended.
    pub finished_at: Option<&'a Time>,
    pub(super) outcome: &'a str,
    /// The cause of a failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) message: Option<&'a str>,
    /// The component and the version or image of an upgrade.
    #[serde(skip_serializing_if = "Option::is_none")]
    to: Option<String>,
    /// The key of a backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) key: Option<&'a str>,
    /// Who paused, resumed or canceled the operation, or skipped a part of it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    audit: Vec<&'a AuditRecord>,
    /// Set for a rollout.
    #[serde(flatten)]
    pub(super) machines: Option<Machines<'a>>,
    /// `Done`, unless the change is unfinished or its machines need action.
    pub state: State,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) cause: Option<&'a Obstacle>,
    /// Whether the change has overcome `cause`, and runs again.
    #[serde(skip)]
    pub(super) is_cause_past: bool,
    /// The record in the format of a TalosHistory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) change: Option<&'a ChangeRecord>,
    /// The change that this one undoes.
    #[serde(skip)]
    pub(super) undone: Option<&'a ChangeRecord>,
}

fn in_cluster(cluster: &TalosCluster) -> Entry<'_> {
    Entry {
        namespace: namespace_of(&cluster.metadata),
        cluster: name_of(&cluster.metadata),
        ..Entry::default()
    }
}

fn finished(operation: &TalosOperation) -> Option<Entry<'_>> {
    let (meta, phase) = (&operation.metadata, operation.phase());
    let status = operation.status.as_ref().filter(|_| phase.is_over())?;
    Some(Entry {
        namespace: namespace_of(meta),
        cluster: &operation.spec.cluster_ref.name,
        type_: operation.spec.operation()?,
        machine: single_machine(operation),
        uid: meta.uid.as_deref().or(meta.name.as_deref()),
        operation: meta.name.as_deref(),
        requested_by: operation.requested_by(),
        requested_at: meta.creation_timestamp.as_ref(),
        finished_at: status.finished_at.as_ref(),
        outcome: phase.as_str(),
        message: (phase == OperationPhase::Failed).then_some(status.message.as_str()),
        key: status.backup.as_ref().map(|backup| backup.key.as_str()),
        machines: operation.is_rollout().then(|| Machines::of(operation)),
        ..Entry::default()
    })
}

fn canceled(cluster: &TalosCluster) -> impl Iterator<Item = Entry<'_>> {
    let records = cluster
        .status
        .iter()
        .flat_map(|status| &status.canceled_rollouts);
    records.map(|record| Entry {
        type_: "Reboot",
        uid: Some(&record.uid),
        operation: Some(&record.operation),
        requested_by: record.requested_by.as_deref(),
        finished_at: Some(&record.canceled_at),
        outcome: "Canceled",
        machines: Some(Machines {
            done: record.done.iter().map(String::as_str).collect(),
            remaining: record.remaining.iter().map(String::as_str).collect(),
            ..Machines::default()
        }),
        ..in_cluster(cluster)
    })
}

/// Scheduled backups have no operation.
fn scheduled_backups(cluster: &TalosCluster) -> impl Iterator<Item = Entry<'_>> {
    let status = cluster.backup_status().into_iter();
    let backups = status.flat_map(|status| &status.verified);
    let scheduled = backups.filter(|backup| backup.trigger == BackupTrigger::Scheduled);
    scheduled.map(|backup| Entry {
        type_: BACKUP,
        requested_by: Some(AUTOMATIC_USER),
        finished_at: Some(&backup.taken_at),
        outcome: OperationPhase::Complete.as_str(),
        key: Some(&backup.key),
        ..in_cluster(cluster)
    })
}

/// Every change: the unfinished ones, then the others by their end, newest first.
pub fn entries<'a>(
    clusters: &'a [TalosCluster],
    operations: &'a [TalosOperation],
    changes: &'a [Change<'_>],
) -> Vec<Entry<'a>> {
    let mut entries: Vec<_> = changes.iter().map(|c| recorded(c, changes)).collect();
    let finished = operations.iter().filter_map(finished);
    for details in finished.chain(clusters.iter().flat_map(canceled)) {
        match entries.iter_mut().find(|entry| entry.uid == details.uid) {
            Some(entry) => entry.add(details),
            // The history omits automatic backups, and its oldest changes.
            None => entries.push(details),
        }
    }
    for record in clusters.iter().flat_map(TalosCluster::upgrade_history) {
        if let Some(entry) = entries.iter_mut().find(|e| e.uid == Some(&record.uid)) {
            entry.requested_by = record.requested_by.as_deref().or(entry.requested_by);
            entry.requested_at = Some(&record.requested_at);
        }
    }
    let statuses = clusters.iter().flat_map(|cluster| &cluster.status);
    for record in statuses.flat_map(|status| &status.audit) {
        let uid = Some(record.uid.as_str());
        if let Some(entry) = entries.iter_mut().find(|entry| entry.uid == uid) {
            entry.audit.push(record);
        }
    }
    entries.extend(clusters.iter().flat_map(scheduled_backups));
    entries.sort_by_key(|entry| {
        (
            entry.state == State::Done || entry.finished_at.is_some(),
            std::cmp::Reverse(entry.finished_at),
        )
    });
    entries
}

fn recorded<'a>(current: &'a Change<'_>, all: &'a [Change<'_>]) -> Entry<'a> {
    let change = &current.record;
    let mut siblings = all
        .iter()
        .filter(|c| (c.namespace, c.cluster) == (current.namespace, current.cluster));
    let undone = siblings.rfind(|c| {
        change.undoes.as_ref() == Some(&c.record.name)
            || change.reverts.as_ref() == Some(&c.record.id)
    });
    let (type_, component) = match change.type_ {
        ChangeType::TalosUpgrade => ("Upgrade", Some(Component::Talos)),
        ChangeType::KubernetesUpgrade => ("Upgrade", Some(Component::Kubernetes)),
        ChangeType::Backup => (BACKUP, None),
        other => (other.as_str(), None),
    };
    let is_wipe = matches!(change.type_, ChangeType::Removal | ChangeType::Reset);
    let is_single = is_wipe
        || matches!(
            change.type_,
            ChangeType::Reboot | ChangeType::Shutdown | ChangeType::Join | ChangeType::ImageChange
        );
    let mut reached = change
        .machines
        .iter()
        .map(String::as_str)
        .filter(|name| *name != MORE);
    let machines = (change.type_ == ChangeType::Reboot && change.total != 1).then(|| Machines {
        done: reached
            .by_ref()
            .take(change.done.try_into().unwrap_or_default())
            .collect(),
        remaining: reached.collect(),
        ..Machines::default()
    });
    Entry {
        machines,
        namespace: current.namespace,
        cluster: current.cluster,
        type_,
        machine: change
            .machines
            .first()
            .filter(|_| is_single && change.total == 1)
            .map(String::as_str),
        uid: Some(&change.id),
        operation: (change.kind == "TalosOperation" && change.type_ != ChangeType::Override)
            .then_some(&change.name),
        requested_by: change.user.as_deref(),
        requested_at: Some(&change.started_at),
        finished_at: change.finished_at.as_ref(),
        outcome: match change.result {
            Some(ChangeResult::Canceled) if is_wipe => "TakenBack",
            result => result.map_or("", ChangeResult::as_str),
        },
        to: component
            .zip(change.to.as_ref())
            .map(|(component, to)| format!("{component} {to}")),
        state: current.state,
        cause: current.cause(),
        is_cause_past: current.state == State::Running && current.wait.is_none(),
        undone: undone.map(|undone| &undone.record),
        change: Some(change),
        ..Entry::default()
    }
}

impl Entry<'_> {
    /// Adds what the operation or the cluster knows about a recorded change.
    fn add(&mut self, details: Self) {
        self.requested_by = details.requested_by.or(self.requested_by);
        self.requested_at = details.requested_at.or(self.requested_at);
        self.machines = details.machines.or(self.machines.take());
        self.message = details.message.or(self.message);
        (self.machine, self.key) = (details.machine, details.key);
    }

    /// Whether this is a backup that no user requested.
    pub fn is_routine(&self) -> bool {
        self.type_ == BACKUP && self.requested_by == Some(AUTOMATIC_USER)
    }

    /// Whether the object requested the change, or is its cluster or one of its machines.
    pub fn concerns(&self, Named { name, kind }: &Named) -> bool {
        let is_subject = |own: &str| {
            self.change
                .is_some_and(|change| change.kind == own && change.name == *name)
        };
        let is = |kind: &Kind| match kind {
            Kind::Cluster => self.cluster == name,
            Kind::Operation => self.operation == Some(name) || is_subject("TalosOperation"),
            Kind::Patch => is_subject("TalosConfigPatch"),
            Kind::Machine | Kind::Node => {
                self.machine == Some(name)
                    || is_subject("TalosMachine")
                    || self
                        .change
                        .is_some_and(|change| change.machines.contains(name))
            }
        };
        match kind {
            // Only a name that is known to be a machine may be in the truncated part of a list.
            Some(Kind::Machine) if self.change.is_some_and(|change| has_reached(change, name)) => {
                true
            }
            Some(kind) => is(kind),
            None => [Kind::Cluster, Kind::Operation, Kind::Patch, Kind::Machine]
                .iter()
                .any(is),
        }
    }
}
