//! Records TalosOperations, also from what their cluster remembers of them.

use ichor_api::audit::{AuditAction, AuditRecord};
use ichor_api::conditions::REMOVAL;
use ichor_api::history::{ChangeRecord, ChangeResult, ChangeType};
use ichor_api::obstacle::Obstacle;
use ichor_api::operation::{NodeAction, OperationPhase};
use ichor_api::upgrade::{Component, UpgradeOutcome, UpgradeRequest};
use ichor_api::{TalosClusterStatus, TalosOperation};

use super::{Log, number};
use crate::Group;
use crate::findings::removal;
use crate::objects::name_of;
use crate::operation::{own_findings, reset_machine, single_machine};
use crate::progress::{self, Progress, Step, version_of};

pub(super) const KIND: &str = "TalosOperation";

fn type_of(operation: &TalosOperation) -> Option<ChangeType> {
    let spec = &operation.spec;
    Some(
        match (
            operation.upgrade_request(),
            spec.node.as_ref().map(|node| node.action),
        ) {
            (Some(UpgradeRequest::Rollback), _) => ChangeType::Rollback,
            (Some(UpgradeRequest::Kubernetes(_)), _) => ChangeType::KubernetesUpgrade,
            (Some(_), _) => ChangeType::TalosUpgrade,
            (_, Some(NodeAction::Shutdown)) => ChangeType::Shutdown,
            (_, Some(NodeAction::Reset)) => ChangeType::Reset,
            (_, action) if action.is_some() || spec.reboot.is_some() => ChangeType::Reboot,
            _ if spec.etcd_snapshot.is_some() && !operation.is_automatic() => ChangeType::Backup,
            _ => return None,
        },
    )
}

pub(super) fn id(operation: &TalosOperation) -> Option<&String> {
    let meta = &operation.metadata;
    meta.uid.as_ref().or(meta.name.as_ref())
}

/// The record of what `operation` requests.
pub fn request(operation: &TalosOperation, group: &Group<'_>) -> Option<ChangeRecord> {
    let (meta, status) = (&operation.metadata, operation.status.as_ref());
    let finished_at = status.and_then(|s| s.finished_at.as_ref());
    let began = status.and_then(|s| s.started_at.as_ref());
    let at = began.or(meta.creation_timestamp.as_ref()).or(finished_at)?;
    let mut change = ChangeRecord::new(
        id(operation)?.clone(),
        type_of(operation)?,
        KIND,
        name_of(meta),
        at.clone(),
    );
    (change.from, change.to) = progress::versions(operation, group);
    change.extensions = status.and_then(|s| s.talos.as_ref()?.extensions.clone());
    change.undoes = operation.undoes().map(str::to_owned);
    if let Some(machine) = single_machine(operation) {
        (change.machines, change.total) = (vec![machine.to_owned()], 1);
    }
    Some(change)
}

impl<'g> Log<'_, 'g> {
    pub(super) fn operations(&mut self) {
        for operation in &self.group.operations {
            self.operation(operation);
        }
        let Some(status) = self.group.status() else {
            return;
        };
        self.remembered(status);
        let audit = |id: String| status.audit.iter().filter(move |record| record.uid == id);
        for gone in self.unfinished(|own| own.kind == KIND && !self.present.contains_key(&own.id)) {
            match audit(gone.id.clone()).find(|record| record.action == AuditAction::Canceled) {
                Some(record) => self.finish(gone, ChangeResult::Canceled, Some(&record.time)),
                None => self.finish(gone, ChangeResult::Unknown, None),
            }
        }
        for change in self.changes.iter_mut().filter(|own| own.kind == KIND) {
            let actions: Vec<_> = audit(change.id.clone()).map(AuditRecord::summary).collect();
            // The cluster drops its oldest records.
            if actions.len() >= change.actions.len() {
                change.actions = actions;
                super::bound(change);
            }
        }
    }

    fn operation(&mut self, operation: &'g TalosOperation) -> Option<()> {
        let (new, status) = (request(operation, self.group)?, operation.status.as_ref());
        let finished_at = status.and_then(|s| s.finished_at.as_ref());
        let mut change = self.recorded(new.clone());
        change.undoes.clone_from(&new.undoes);
        if change.user.is_none() {
            change.user = self
                .version_setter(operation)
                .or(operation.requested_by())
                .map(str::to_owned);
        }
        if change
            .result
            .is_some_and(|result| result != ChangeResult::Unknown)
        {
            self.put(change);
            return None;
        }
        change.started_at = new.started_at.clone();
        change.extensions = change.extensions.or(new.extensions);
        // The machines tell the old version best before the first one has changed.
        (change.from, change.to) = if status.is_some_and(|s| s.started_at.is_some()) {
            (change.from.or(new.from), change.to.or(new.to))
        } else {
            (new.from.or(change.from), new.to.or(change.to))
        };
        let progress = Progress::of(operation, self.group);
        let mut rows = progress.machines();
        let is_done = |row: &[&Step<'_>]| row.iter().all(|step| step.is_done());
        rows.sort_by_key(|row| !is_done(row));
        let has_begun = |step: &&Step<'_>| {
            step.is_done() || step.entry.is_some_and(|entry| entry.started_at.is_some())
        };
        change.machines = rows
            .iter()
            .filter(|row| row.iter().any(has_begun))
            .map(|row| row[0].machine.clone())
            .collect();
        change.done = number(rows.iter().filter(|row| is_done(row)).count());
        change.total = number(rows.len());
        if single_machine(operation).is_some() {
            (change.machines, change.total) = (new.machines, new.total);
            change.done = (operation.phase() == OperationPhase::Complete).into();
        }
        let mut findings = own_findings(operation);
        let result = match operation.phase() {
            phase if !phase.is_over() => {
                // A reset copies the state of its machine's removal only later.
                let reset = reset_machine(operation).and_then(|name| self.group.machine(name));
                findings.extend(
                    reset
                        .filter(|m| m.condition(REMOVAL).is_some())
                        .map(removal),
                );
                return self.follow(change, self.assess(&findings)).then_some(());
            }
            _ if status.is_some_and(|s| s.superseded) => ChangeResult::Superseded,
            OperationPhase::Complete => ChangeResult::Complete,
            _ if operation.is_being_deleted() => ChangeResult::Canceled,
            OperationPhase::Canceled => self.stopped(&change),
            _ => ChangeResult::Failed,
        };
        if result == ChangeResult::Failed && change.cause.is_none() {
            // Only just after a failure do the machines tell whether its message could quote a patch.
            let recent = findings
                .last()
                .filter(|_| finished_at.is_some_and(|at| !self.has_lasted(at)));
            change.cause = Some(recent.map_or_else(
                || Obstacle::new(OperationPhase::Failed, ""),
                |failure| self.cause(failure),
            ));
        }
        self.finish(change, result, finished_at.or(Some(&new.started_at)));
        Some(())
    }

    /// The result of an upgrade that has ended early. An undo also sets another target.
    fn stopped(&self, upgrade: &ChangeRecord) -> ChangeResult {
        let requested = self.group.operations.iter().filter_map(|operation| {
            let created = operation.metadata.creation_timestamp.as_ref()?;
            Some((operation.undoes()?, created))
        });
        let recorded = self.changes.iter();
        let recorded = recorded.filter_map(|c| Some((c.undoes.as_deref()?, &c.started_at)));
        let mut undos = requested.chain(recorded);
        if undos.any(|(name, at)| name == upgrade.name && *at >= upgrade.started_at) {
            ChangeResult::Canceled
        } else {
            ChangeResult::Superseded
        }
    }

    /// The user who set the target of an automatic upgrade. A sync from Git leaves no such record.
    fn version_setter(&self, operation: &TalosOperation) -> Option<&'g str> {
        let (cluster, (component, id)) = self.group.cluster.zip(operation.planned_for())?;
        let status = self.group.status();
        let audit = status
            .filter(|_| id == cluster.target_id(component))?
            .audit
            .iter();
        let sets = audit.filter(|own| {
            own.action == AuditAction::VersionSet && own.detail.starts_with(&component.to_string())
        });
        let last = sets.max_by_key(|own| &own.time)?;
        let target = cluster.target_version(component).unwrap_or("unmanaged");
        let is_current = last.detail == format!("{component} {target}")
            || last.detail == cluster.describe_pins();
        is_current.then_some(&last.user)
    }

    /// The cluster's own records outlive an operation, and know whether it was superseded.
    fn remembered(&mut self, status: &TalosClusterStatus) {
        for record in status.upgrade.iter().flat_map(|upgrade| &upgrade.history) {
            let Some(outcome) = record
                .outcome
                .filter(|_| !self.present.contains_key(&record.uid))
            else {
                continue;
            };
            let type_ = match (&record.to, record.component) {
                (None, _) => ChangeType::Rollback,
                (_, Component::Talos) => ChangeType::TalosUpgrade,
                (_, Component::Kubernetes) => ChangeType::KubernetesUpgrade,
            };
            let mut new = ChangeRecord::new(
                record.uid.clone(),
                type_,
                KIND,
                &record.operation,
                record.requested_at.clone(),
            );
            new.to = record
                .to
                .as_deref()
                .and_then(version_of)
                .map(|to| to.to_string());
            new.user.clone_from(&record.requested_by);
            let result = match outcome {
                UpgradeOutcome::Complete => ChangeResult::Complete,
                UpgradeOutcome::Failed => ChangeResult::Failed,
                UpgradeOutcome::Canceled => ChangeResult::Canceled,
                UpgradeOutcome::Superseded => self.stopped(&new),
                UpgradeOutcome::Unknown => ChangeResult::Unknown,
            };
            self.finish(
                self.recorded(new),
                result,
                record.finished_at.as_ref().or(Some(&record.requested_at)),
            );
        }
        for record in &status.canceled_rollouts {
            let mut new = ChangeRecord::new(
                record.uid.clone(),
                ChangeType::Reboot,
                KIND,
                &record.operation,
                record.canceled_at.clone(),
            );
            new.user.clone_from(&record.requested_by);
            new.machines.clone_from(&record.done);
            (new.done, new.total) = (
                number(record.done.len()),
                number(record.done.len() + record.remaining.len()),
            );
            let change = self.recorded(new);
            if change
                .result
                .is_none_or(|result| result == ChangeResult::Unknown)
            {
                self.finish(change, ChangeResult::Canceled, Some(&record.canceled_at));
            }
        }
    }
}
