//! Renders `history`: finished removals and operations, canceled rollouts and scheduled backups.

use ichor_api::audit::AuditRecord;
use ichor_api::backup::BackupTrigger;
use ichor_api::cluster::{RemovalOutcome, RemovalRecord};
use ichor_api::names::AUTOMATIC_USER;
use ichor_api::operation::OperationPhase;
use ichor_api::upgrade::{UpgradeOutcome, UpgradeRecord};
use ichor_api::{TalosCluster, TalosOperation};
use ichor_diagnosis::age::{Clock, human, seconds_between};
use ichor_diagnosis::operation::single_machine;
use ichor_text::{abridged, printable};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde::Serialize;

use crate::format::Format;
use crate::resources::{name_of, namespace_of};
use crate::table::Table;
use crate::view::rollout::Machines;

/// A removal record and the cluster that it belongs to.
#[derive(Debug)]
pub struct Removal<'c> {
    namespace: &'c str,
    cluster: &'c str,
    record: &'c RemovalRecord,
}

impl Removal<'_> {
    /// The name of the machine.
    pub fn machine(&self) -> &str {
        &self.record.machine
    }

    /// How the removal ended.
    pub fn outcome(&self) -> RemovalOutcome {
        self.record.outcome
    }

    /// Describes when and how the removal ended.
    pub fn sentence(&self, clock: Clock) -> String {
        let record = self.record;
        let by = record.requested_by.as_ref();
        let by = by.map_or_else(String::new, |user| {
            format!(" requested by {}", printable(user))
        });
        let ago = clock.ago(&record.finished_at);
        let meaning = match record.outcome {
            RemovalOutcome::NotSeenAgain => {
                " The machine was reset and has not come back online. Power it on to reuse it."
            }
            RemovalOutcome::TakenBack => " The removal was canceled.",
            RemovalOutcome::Wiped | RemovalOutcome::NotWiped => "",
        };
        let outcome = record.outcome.as_str();
        format!("The removal{by} ended {ago} with the outcome {outcome}.{meaning}")
    }
}

fn of(cluster: &TalosCluster) -> impl Iterator<Item = Removal<'_>> {
    let records = cluster.status.iter().flat_map(|status| &status.removals);
    records.map(|record| Removal {
        namespace: namespace_of(&cluster.metadata),
        cluster: name_of(&cluster.metadata),
        record,
    })
}

/// Returns the removals of all `clusters`, most recent first.
pub fn removals(clusters: &[TalosCluster]) -> Vec<Removal<'_>> {
    let mut removals: Vec<_> = clusters.iter().flat_map(of).collect();
    removals.sort_by_key(|removal| std::cmp::Reverse(removal.record.finished_at.0));
    removals
}

/// One row of the history.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Entry<'a> {
    namespace: &'a str,
    cluster: &'a str,
    #[serde(rename = "type")]
    type_: &'a str,
    machine: Option<&'a str>,
    uid: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    operation: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    requested_by: Option<&'a str>,
    requested_at: Option<&'a Time>,
    finished_at: Option<&'a Time>,
    outcome: &'a str,
    /// The cause of a failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    message: Option<&'a str>,
    /// The component and the version or image of an upgrade.
    #[serde(skip_serializing_if = "Option::is_none")]
    to: Option<String>,
    /// The key of a backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<&'a str>,
    /// Who paused, resumed or canceled the operation, or skipped a part of it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    audit: Vec<&'a AuditRecord>,
    /// Set for a rollout.
    #[serde(flatten)]
    machines: Option<Machines<'a>>,
}

impl<'a> From<Removal<'a>> for Entry<'a> {
    fn from(
        Removal {
            namespace,
            cluster,
            record,
        }: Removal<'a>,
    ) -> Self {
        Self {
            namespace,
            cluster,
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
            ..Self::default()
        }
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
        namespace: namespace_of(&cluster.metadata),
        cluster: name_of(&cluster.metadata),
        type_: "Reboot",
        machine: None,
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
        ..Entry::default()
    })
}

/// Scheduled backups have no operation.
fn scheduled_backups(cluster: &TalosCluster) -> impl Iterator<Item = Entry<'_>> {
    let status = cluster.backup_status().into_iter();
    let backups = status.flat_map(|status| &status.verified);
    let scheduled = backups.filter(|backup| backup.trigger == BackupTrigger::Scheduled);
    scheduled.map(|backup| Entry {
        namespace: namespace_of(&cluster.metadata),
        cluster: name_of(&cluster.metadata),
        type_: "EtcdSnapshot",
        requested_by: Some(AUTOMATIC_USER),
        finished_at: Some(&backup.taken_at),
        outcome: OperationPhase::Complete.as_str(),
        key: Some(&backup.key),
        ..Entry::default()
    })
}

fn upgrade<'a>(cluster: &'a TalosCluster, record: &'a UpgradeRecord) -> Option<Entry<'a>> {
    Some(Entry {
        namespace: namespace_of(&cluster.metadata),
        cluster: name_of(&cluster.metadata),
        type_: if record.to.is_some() {
            "Upgrade"
        } else {
            "Rollback"
        },
        machine: None,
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
        ..Entry::default()
    })
}

/// Everything that has ended, newest first. An operation that its cluster records is listed once.
pub fn entries<'a>(
    clusters: &'a [TalosCluster],
    operations: &'a [TalosOperation],
) -> Vec<Entry<'a>> {
    let mut entries: Vec<_> = clusters.iter().flat_map(of).map(Entry::from).collect();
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
    entries.sort_by_key(|entry| std::cmp::Reverse(entry.finished_at));
    entries
}

/// Renders the entries as a table. A terminal omits the namespace and the cluster if there is only one.
pub fn lines(entries: &[Entry<'_>], format: &Format) -> Vec<String> {
    const UNKNOWN: &str = "<unknown>";
    let mut table = Table::new([
        "NAMESPACE",
        "CLUSTER",
        "MACHINE",
        "OUTCOME",
        "TOOK",
        "AGE",
        "USER",
        "TYPE",
        "DETAILS",
    ]);
    for entry in entries {
        let mut details = Vec::from_iter(entry.operation.map(str::to_owned));
        details.extend(entry.to.clone());
        details.extend(entry.key.map(str::to_owned));
        let mut machine = entry.machine.unwrap_or_default().to_owned();
        if let Some(Machines {
            done,
            skipped,
            remaining,
            ..
        }) = &entry.machines
        {
            let all: Vec<_> = done.iter().chain(skipped).chain(remaining).collect();
            machine = match all[..] {
                [only] => (*only).to_string(),
                _ => format!("{} of {}", done.len(), all.len()),
            };
            for (label, names) in [
                ("done", done),
                ("skipped", skipped),
                ("not done", remaining),
            ] {
                if !names.is_empty() {
                    details.push(format!("{label}: {}", abridged(names, 3)));
                }
            }
        }
        details.extend(entry.audit.iter().map(|record| record.summary()));
        details.extend(entry.message.map(str::to_owned));
        let span = entry.requested_at.zip(entry.finished_at);
        table.row([
            entry.namespace.to_owned(),
            entry.cluster.to_owned(),
            machine,
            entry.outcome.to_owned(),
            span.map_or_else(
                || UNKNOWN.to_owned(),
                |(start, end)| human(seconds_between(start, end.0)),
            ),
            format.clock.age(entry.finished_at),
            match entry.requested_by {
                Some(AUTOMATIC_USER) => "<automatic>",
                user => user.unwrap_or(UNKNOWN),
            }
            .to_owned(),
            entry.type_.to_owned(),
            details.join("; "),
        ]);
    }
    if format.width.is_some() {
        table.omit_uniform("NAMESPACE");
        table.omit_uniform("CLUSTER");
    }
    table.folded(format.width)
}
