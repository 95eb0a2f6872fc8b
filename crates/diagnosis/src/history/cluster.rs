//! Records etcd restores and overrides.

use ichor_api::conditions::{RESTORED, RestoredReason};
use ichor_api::history::{ChangeRecord, ChangeResult, ChangeType};
use ichor_api::obstacle::Obstacle;
use ichor_api::overrides::OverrideState;
use ichor_text::abridged;

use super::{Log, operations};
use crate::State;

impl Log<'_, '_> {
    pub(super) fn restore(&mut self) {
        let open = self
            .unfinished(|own| own.type_ == ChangeType::Restore)
            .pop();
        let Some(cluster) = self.group.cluster else {
            return;
        };
        let Some(condition) = cluster.condition(RESTORED) else {
            return open
                .into_iter()
                .for_each(|open| self.finish(open, ChangeResult::Complete, None));
        };
        let at = &condition.last_transition_time;
        let id = format!("restore/{}", at.0.as_second());
        let is_recorded = open.is_none()
            && self.changes.iter().any(|own| {
                own.type_ == ChangeType::Restore && own.finished_at.as_ref() >= Some(at)
            });
        let change = open.unwrap_or_else(|| {
            ChangeRecord::new(
                id,
                ChangeType::Restore,
                "TalosCluster",
                self.group.name,
                at.clone(),
            )
        });
        match RestoredReason::of(condition.reason) {
            _ if is_recorded => {}
            Some(RestoredReason::Acknowledged)
                if change.cause.is_none() && cluster.discarded_members().is_empty() => {}
            Some(RestoredReason::Acknowledged) => {
                self.finish(change, ChangeResult::Complete, Some(at));
            }
            // An outage is no change.
            Some(RestoredReason::ControlPlanesUnreachable) => {}
            _ => {
                let cause = Obstacle::new(condition.reason, "");
                self.follow(change, (State::NeedsAction, Some(cause), None));
            }
        }
    }

    pub(super) fn overrides(&mut self) {
        let status = self.group.status();
        let records = status.into_iter().flat_map(|status| &status.overrides);
        // An operation has its own record, which names the user.
        for record in records.filter(|record| {
            (record.kind.as_str(), record.verb.as_str()) != (operations::KIND, "create")
        }) {
            let (verb, kind, name, at) = (&record.verb, &record.kind, &record.name, &record.time);
            let id = format!("{verb}/{kind}/{name}/{}", at.0.as_second());
            let mut change = ChangeRecord::new(id, ChangeType::Override, kind, name, at.clone());
            change.user = Some(record.user.clone());
            let action = format!("{verb} {}", abridged(&record.changed, 2));
            change.actions = vec![action.trim_end().to_owned()];
            let result = match record.state {
                OverrideState::Reverted => ChangeResult::Reverted,
                _ => self
                    .recorded(change.clone())
                    .result
                    .unwrap_or(ChangeResult::Complete),
            };
            self.finish(change, result, Some(at));
        }
    }
}
