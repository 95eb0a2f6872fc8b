//! Builds the output of `history -o json`.

use ichor_api::audit::AuditRecord;
use ichor_api::backup::BackupTrigger;
use ichor_api::history::{ChangeCause, ChangeRecord, ChangeResult, ChangeType};
use ichor_api::names::AUTOMATIC_USER;
use ichor_api::operation::OperationPhase;
use ichor_api::upgrade::{Component, UpgradeOutcome, UpgradeRecord};
use ichor_api::{TalosCluster, TalosOperation};
use ichor_diagnosis::State;
use ichor_diagnosis::history::{MORE, has_reached};
use ichor_diagnosis::operation::single_machine;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde::Serialize;

use super::Timeline;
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
    pub(super) cause: Option<&'a ChangeCause>,
    /// The record in the format of a TalosHistory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) change: Option<&'a ChangeRecord>,
}

fn removals(cluster: &TalosCluster) -> impl Iterator<Item = Entry<'_>> {
    let records = cluster.status.iter().flat_map(|status| &status.removals);
    records.map(|record| Entry {
        type_: if record.operation.is_some() {
            "Reset"
        } else {
            "Removal"
        },
        machine: Some(&record.machine),
        uid: Some(&record.uid),
        operation: record.operation.as_deref(),
        requested_by: record.requested_by.as_deref(),
        requested_at: Some(&record.requested_at),
        finished_at: Some(&record.finished_at),
        outcome: record.outcome.as_str(),
        ..in_cluster(cluster)
    })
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
        uid: meta.uid.as_deref(),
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

fn upgrade<'a>(cluster: &'a TalosCluster, record: &'a UpgradeRecord) -> Option<Entry<'a>> {
    Some(Entry {
        type_: if record.to.is_some() {
            "Upgrade"
        } else {
            "Rollback"
        },
        uid: Some(&record.uid),
        operation: Some(&record.operation),
        requested_by: record.requested_by.as_deref(),
        requested_at: Some(&record.requested_at),
        finished_at: record.finished_at.as_ref(),
        outcome: match record.outcome? {
            UpgradeOutcome::Complete => "Complete",
            UpgradeOutcome::Failed => "Failed",
            UpgradeOutcome::Canceled => "Canceled",
            UpgradeOutcome::Superseded => "Superseded",
        },
        to: record
            .to
            .as_ref()
            .map(|to| format!("{} {to}", record.component)),
        ..in_cluster(cluster)
    })
}

/// Every change: the unfinished ones, then the others by their end, newest first.
/// An operation that its cluster records is listed once.
pub fn entries<'a>(
    clusters: &'a [TalosCluster],
    operations: &'a [TalosOperation],
    timelines: &'a [Timeline<'_>],
) -> Vec<Entry<'a>> {
    let mut entries: Vec<_> = clusters.iter().flat_map(removals).collect();
    entries.extend(clusters.iter().flat_map(canceled));
    for entry in operations.iter().filter_map(finished) {
        // An older record belongs to a deleted operation with the same name.
        let is_recorded = entries.iter().any(|record| {
            (record.namespace, record.operation) == (entry.namespace, entry.operation)
                && record.finished_at >= entry.requested_at
        });
        entries.extend((!is_recorded).then_some(entry));
    }
    for cluster in clusters {
        let records = cluster
            .upgrade_status()
            .into_iter()
            .flat_map(|status| &status.history);
        for mut entry in records.filter_map(|record| upgrade(cluster, record)) {
            // The record outlives the operation, which has the details.
            if let Some(at) = entries.iter().position(|other| other.uid == entry.uid) {
                let details = entries.remove(at);
                (entry.machines, entry.message) = (details.machines, details.message);
                entry.requested_by = entry.requested_by.or(details.requested_by);
            }
            entries.push(entry);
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
    for timeline in timelines {
        merge(&mut entries, timeline);
    }
    entries.sort_by_key(|entry| {
        (
            entry.state == State::Done || entry.finished_at.is_some(),
            std::cmp::Reverse(entry.finished_at),
        )
    });
    entries
}

/// A change that only the history knows.
fn recorded<'a>(timeline: &'a Timeline<'_>, change: &'a ChangeRecord) -> Entry<'a> {
    let (type_, component) = match change.type_ {
        ChangeType::TalosUpgrade => ("Upgrade", Some(Component::Talos)),
        ChangeType::KubernetesUpgrade => ("Upgrade", Some(Component::Kubernetes)),
        ChangeType::Backup => (BACKUP, None),
        other => (other.as_str(), None),
    };
    let is_single = matches!(
        change.type_,
        ChangeType::Reboot
            | ChangeType::Shutdown
            | ChangeType::Reset
            | ChangeType::Join
            | ChangeType::Removal
            | ChangeType::ImageChange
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
        namespace: timeline.namespace,
        cluster: timeline.cluster,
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
            Some(ChangeResult::Canceled) if change.type_ == ChangeType::Removal => "TakenBack",
            result => result.map_or("", ChangeResult::as_str),
        },
        to: component
            .zip(change.to.as_ref())
            .map(|(component, to)| format!("{component} {to}")),
        ..Entry::default()
    }
}

/// Adds each change to the entry of its object, or else as a new entry.
fn merge<'a>(entries: &mut Vec<Entry<'a>>, timeline: &'a Timeline<'_>) {
    for change in &timeline.changes {
        let new = recorded(timeline, change);
        let is_same = |own: &Entry<'_>| {
            // The cluster records a reset under the UID of its machine.
            let is_reset = change.type_ == ChangeType::Reset
                && own.operation == new.operation
                && own.finished_at >= new.requested_at;
            own.change.is_none()
                && own.namespace == new.namespace
                && (own.uid.or(own.operation) == new.uid || is_reset)
        };
        let at = entries.iter().position(is_same).unwrap_or(entries.len());
        entries.extend((at == entries.len()).then_some(new));
        let entry = &mut entries[at];
        (entry.change, entry.state, entry.cause) =
            (Some(change), timeline.state(change), timeline.cause(change));
    }
}

impl Entry<'_> {
    /// Whether this is a backup that no user requested.
    pub fn is_routine(&self) -> bool {
        self.type_ == BACKUP && self.requested_by == Some(AUTOMATIC_USER)
    }

    /// Whether the first releases of `history -o json` had this type.
    pub fn has_released_type(&self) -> bool {
        self.type_ != ChangeType::ImageChange.as_str()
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
