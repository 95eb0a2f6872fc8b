//! Records joins and removals.

use ichor_api::cluster::RemovalOutcome;
use ichor_api::history::{ChangeRecord, ChangeResult, ChangeType};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::{Log, operations};
use crate::Subject;
use crate::findings::join;
use crate::objects::name_of;

const KIND: &str = "TalosMachine";

pub(super) fn on_machine(id: String, type_: ChangeType, name: &str, at: &Time) -> ChangeRecord {
    let mut change = ChangeRecord::new(id, type_, KIND, name, at.clone());
    (change.machines, change.total) = (vec![name.to_owned()], 1);
    change
}

impl Log<'_, '_> {
    pub(super) fn removals(&mut self) {
        // The operation of a reset has the record.
        for machine in self
            .group
            .machines
            .iter()
            .filter(|m| m.has_finalizer() && m.reset().is_none())
        {
            let (meta, name) = (&machine.metadata, name_of(&machine.metadata));
            let Some((uid, at)) = meta.uid.clone().zip(meta.deletion_timestamp.as_ref()) else {
                continue;
            };
            let mut change = self.recorded(on_machine(uid, ChangeType::Removal, name, at));
            if change.result.is_none() && machine.identity().node_id.is_some() {
                change.user = machine.removal().and_then(|own| own.requested_by.clone());
                let own = self
                    .findings
                    .iter()
                    .filter(|own| own.subject.kind() == KIND && own.name == name);
                self.follow(change, self.assess(&own.cloned().collect::<Vec<_>>()));
            }
        }
        let Some(status) = self.group.status() else {
            return;
        };
        for record in &status.removals {
            let mut new = on_machine(
                record.uid.clone(),
                ChangeType::Removal,
                &record.machine,
                &record.requested_at,
            );
            if let Some(operation) = &record.operation {
                (new.type_, new.kind, new.name) = (
                    ChangeType::Reset,
                    operations::KIND.to_owned(),
                    operation.clone(),
                );
                let is_same = |own: &&ChangeRecord| {
                    (own.type_, &own.name) == (new.type_, &new.name)
                        && own.started_at <= record.finished_at
                        && own
                            .finished_at
                            .as_ref()
                            .is_none_or(|end| *end >= record.requested_at)
                };
                new = self.changes.iter().find(is_same).cloned().unwrap_or(new);
            }
            let mut change = self.recorded(new);
            change.user.clone_from(&record.requested_by);
            change.done = (record.outcome != RemovalOutcome::TakenBack).into();
            let result = match record.outcome {
                RemovalOutcome::Wiped => ChangeResult::Wiped,
                RemovalOutcome::NotSeenAgain => ChangeResult::NotSeenAgain,
                RemovalOutcome::NotWiped => ChangeResult::NotWiped,
                RemovalOutcome::TakenBack => ChangeResult::Canceled,
                RemovalOutcome::Unknown => ChangeResult::Unknown,
            };
            self.finish(change, result, Some(&record.finished_at));
        }
        for gone in self.unfinished(|own| {
            own.type_ == ChangeType::Removal && !self.present.contains_key(&own.id)
        }) {
            self.finish(gone, ChangeResult::Unknown, None);
        }
        for change in self.changes.iter_mut() {
            let is_unexplained =
                (change.type_, change.result) == (ChangeType::Removal, Some(ChangeResult::Unknown));
            if is_unexplained
                && status
                    .abandoned
                    .iter()
                    .any(|own| own.machine == change.name)
            {
                change.result = Some(ChangeResult::Abandoned);
            }
        }
    }

    pub(super) fn joins(&mut self) {
        let mut open = self.unfinished(|own| own.type_ == ChangeType::Join);
        for machine in self.group.machines.iter().filter(|m| !m.is_being_deleted()) {
            let (name, step) = (name_of(&machine.metadata), join(machine));
            let last = machine.status.as_ref().and_then(|s| s.last_join.as_deref());
            let is_requested = machine.spec.approved
                && machine.spec.join.is_some()
                && machine.identity().node_id.is_none();
            let end = last.and_then(|last| last.finished_at.as_ref());
            let is_open = step.is_some() || (is_requested && end.is_none());
            let start = last
                .filter(|_| is_open == end.is_none())
                .map(|last| &last.started_at);
            let earlier = open.extract_if(.., |change| change.name == name).next();
            let is_recorded = self.changes.iter().any(|change| {
                change.type_ == ChangeType::Join
                    && change.name == name
                    && change.finished_at.as_ref() >= end
            });
            let new = (is_open || (end.is_some() && !is_recorded)).then(|| {
                let (start, uid) = (start.unwrap_or(&self.now), &machine.metadata.uid);
                let id = format!("{}/{}", uid.as_deref().unwrap_or(name), start.0.as_second());
                on_machine(id, ChangeType::Join, name, start)
            });
            let Some(mut change) = earlier.or(new) else {
                continue;
            };
            let has_joined = end >= Some(&change.started_at)
                || (machine.identity().node_id.is_some() && machine.maintenance().is_none());
            if is_open {
                let listed = self.findings.iter().find(|finding| {
                    matches!(finding.subject, Subject::Machine(_)) && finding.name == name
                });
                // The fault of the machine explains a step that does not end.
                let step = step.map(|step| match listed {
                    Some(fault) if step.needs_action(self.group) => fault.clone(),
                    _ => step,
                });
                self.follow(change, self.assess(step.as_slice()));
            } else if has_joined {
                change.done = 1;
                self.finish(change, ChangeResult::Complete, end);
            } else {
                open.push(change);
            }
        }
        for change in open {
            self.finish(change, ChangeResult::Canceled, None);
        }
    }
}
