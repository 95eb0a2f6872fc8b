//! Decides the `UpToDate` condition and the next operation. No I/O.
//!
//! A changed target takes effect before the next machine starts. An operation that a user paused, or that paused after
//! a failed installation or a fallback boot, stays paused until a resume, a rollback, or a target that is the lowest
//! running version. Canceling that operation holds the new target too.
//!
//! A hold ends when the held version, or the next image planned for a held machine, changes. Other edits of `via` or
//! `installers` do not end it, and a new Kubernetes version does not end a hold on Talos. If only workers were skipped,
//! the other machines still get extensions, and new Kubernetes versions while the skipped kubelets stay within three
//! minor versions. Stopping the upgrade to a pin holds only its workers, until their pin changes.

use std::time::Duration;

use ichor_api::common::find_condition;
use ichor_api::conditions::{PROGRESSING, UpgradeReason as Reason};
use ichor_api::migration::HOLD_CAUSE;
use ichor_api::operation::OperationPhase;
use ichor_api::pin::without_pins;
use ichor_api::reason::Reason as Cause;
use ichor_api::upgrade::{Component, UpgradeHold, UpgradeOutcome, UpgradeRequest, UpgradeStatus};
use ichor_api::{TalosCluster, TalosMachine, TalosOperation, names};
use ichor_rollout::stored::{is_slow_start, name_of};
use ichor_rules::availability::is_off;
use ichor_rules::deletion::list;
use ichor_text::count;
use ichor_upgrade::{Hop, Plan, Version, predecessor, running};
use itertools::Itertools as _;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt as _;

use super::UpgradeCheck;
use crate::runtime::time::{self, elapsed};
use crate::upgrade;
use ichor_rules::membership::may_be_member;
use sha2::{Digest as _, Sha256};
use std::collections::BTreeSet;

/// How long the machines' status may lag behind a finished Kubernetes upgrade.
const STATUS_LAG: Duration = Duration::from_mins(2);

pub(super) struct Facts<'a> {
    pub cluster: &'a TalosCluster,
    pub machines: &'a [TalosMachine],
    /// Read after the cluster and the machines.
    pub operations: &'a [TalosOperation],
}

impl Facts<'_> {
    pub(super) fn decide(&self) -> UpgradeCheck {
        let mut status = self.cluster.upgrade_status().cloned().unwrap_or_default();
        [status.talos_version, status.kubernetes_version] = Component::ALL.map(|component| {
            let lowest = self
                .members()
                .filter(|m| !is_off(m) && self.cluster.pinned_version(m).is_none())
                .filter_map(|m| running::version(m, component))
                .min();
            lowest.map(|version| version.to_string())
        });
        status.hold = status.hold.take().and_then(|hold| self.remaining(hold));
        self.hold_for_reverts(&mut status);
        self.hold_for_vanished(&mut status);
        if let Some(hold) = &mut status.hold {
            self.narrow(hold);
            let held = Component::ALL.into_iter().filter(|c| is_held(hold, *c));
            (hold.targets, hold.planned) = held
                .map(|c| (self.cluster.target_id(c), self.planned(hold, c)))
                .unzip();
        }
        let active = self.operations.iter().find(|o| is_active(o, &status));
        status.operation = active.map(TalosOperation::name_any);
        status.due = active.is_some();
        if let Some(active) = active {
            let continues = active.planned_for().is_some() && !active.is_superseded(self.cluster);
            status.parent = continues.then(|| active.name_any());
        }
        let mut check = UpgradeCheck {
            status,
            condition: None,
            start: None,
        };
        if self.cluster.manages_versions() {
            check.condition = Some(match active {
                Some(operation) => progress(operation, self.machines),
                None => self.next(&mut check),
            });
        }
        // A hold or a blocker ends the upgrade, and so does its last step.
        check.status.parent.take_if(|_| !check.status.due);
        check
    }

    fn members(&self) -> impl Iterator<Item = &TalosMachine> {
        self.machines.iter().filter(|m| may_be_member(m))
    }

    fn is_pinned(&self, name: &String) -> bool {
        let mut named = self.members().filter(|m| name_of(m) == name);
        named.any(|m| self.cluster.pinned_version(m).is_some())
    }

    /// If the held work concerns only pinned workers, holds only these. The cluster's next version
    /// then neither waits for them, nor installs their pin again.
    fn narrow(&self, hold: &mut UpgradeHold) {
        if !hold.machines.is_empty() || is_held(hold, Component::Kubernetes) {
            return;
        }
        let plan = ichor_upgrade::plan(self.cluster, self.machines);
        let hops = plan.hops_of(Component::Talos);
        let names: BTreeSet<_> = hops
            .flat_map(|hop| &hop.machines)
            .map(|m| &m.name)
            .collect();
        if !names.is_empty() && names.iter().all(|name| self.is_pinned(name)) {
            (hold.machines, hold.continues) = (names.into_iter().cloned().collect(), true);
        }
    }

    /// The hold without the components whose target has changed, unless the hold has ended.
    fn remaining(&self, mut hold: UpgradeHold) -> Option<UpgradeHold> {
        let id = self.cluster.target_id(Component::Talos);
        let has_new_pins =
            |held: &&mut String| **held != id && without_pins(held) == without_pins(&id);
        // A pin for one skipped worker says nothing about the others.
        if hold.machines.iter().any(|name| !self.is_pinned(name))
            && let Some(held) = hold.targets.iter_mut().find(has_new_pins)
        {
            held.clone_from(&id);
            hold.machines.retain(|name| !self.is_pinned(name));
        }
        let held = hold.targets.len();
        for component in Component::ALL {
            if !hold.targets.contains(&self.cluster.target_id(component))
                && is_held(&hold, component)
                && !hold.planned.contains(&self.planned(&hold, component))
            {
                hold.targets.retain(|id| !id.starts_with(component.key()));
            }
        }
        let is_over = if hold.machines.is_empty() {
            hold.targets.is_empty()
        } else {
            // Any new target asks about the skipped machines again.
            hold.targets.len() < held
                || self
                    .members()
                    .all(|m| !hold.machines.contains(&m.name_any()))
        };
        let is_resumed = self.cluster.annotation(names::RESUME_UPGRADE) == Some(&hold.token);
        (!is_over && !is_resumed).then_some(hold)
    }

    /// A digest of the component's version, and of the next image of each held machine.
    fn planned(&self, hold: &UpgradeHold, component: Component) -> String {
        let is_held = |name: &String| hold.machines.is_empty() || hold.machines.contains(name);
        let mut cluster = self.cluster.clone();
        // Pinning one worker must not restart a stopped upgrade of all machines.
        cluster
            .spec
            .talos
            .pins
            .retain(|_| !hold.machines.is_empty());
        let plan = ichor_upgrade::plan(&cluster, self.machines);
        let mut hops = plan.hops_of(component);
        let hop = hops.find(|hop| hop.machines.iter().any(|m| is_held(&m.name)));
        let next = hop.iter().flat_map(|hop| {
            let machines = hop.machines.iter();
            machines.map(|m| (&m.name, &m.image, hop.to.to_string()))
        });
        let held: BTreeSet<_> = next.filter(|(name, ..)| is_held(name)).collect();
        let is_for_pins = component == Component::Talos
            && !hold.machines.is_empty()
            && hold.machines.iter().all(|name| self.is_pinned(name));
        let version = cluster.target_version(component).filter(|_| !is_for_pins);
        let planned = serde_json::json!([version, held]);
        let digest = Sha256::digest(planned.to_string());
        format!("{}-{digest:.16x}", component.key())
    }

    /// Covers what no operation records: `talosctl rollback`, the boot menu and a late fallback.
    fn hold_for_reverts(&self, status: &mut UpgradeStatus) {
        let reverted: Vec<_> = self
            .members()
            .filter(|m| running::has_reverted(m))
            .map(TalosMachine::name_any)
            .collect();
        let is_on_pin = |m: &TalosMachine| {
            let pin = self.cluster.pinned_version(m);
            pin.is_some_and(|pin| pin.parse().ok() == running::talos(m).ok())
        };
        let is_new = |name: &String| reverted.contains(name) && !status.reverted.contains(name);
        if self
            .members()
            .any(|m| is_new(&m.name_any()) && !is_on_pin(m))
        {
            let message = format!("{} returned to an older Talos version", list(&reverted));
            upgrade::hold(
                status,
                self.cluster,
                Component::Talos,
                Reason::RolledBack,
                message,
            );
        }
        status.reverted = reverted;
    }

    /// An operation whose finalizer was removed could not record its cancellation.
    fn hold_for_vanished(&self, status: &mut UpgradeStatus) {
        let exists = |uid: &String| {
            self.operations
                .iter()
                .any(|o| o.metadata.uid.as_ref() == Some(uid))
        };
        while let Some(record) = status
            .history
            .iter_mut()
            .find(|r| r.outcome.is_none() && !exists(&r.uid))
        {
            (record.outcome, record.finished_at) =
                (Some(UpgradeOutcome::Canceled), Some(Time(time::now())));
            let component = record.component;
            let message = format!("TalosOperation {} was deleted", record.operation);
            upgrade::hold(
                status,
                self.cluster,
                component,
                Reason::UpgradeCanceled,
                message,
            );
        }
    }

    /// The condition while no upgrade is running. Sets `check.start` if one should.
    fn next(&self, check: &mut UpgradeCheck) -> (Reason, String) {
        let plan = ichor_upgrade::plan(self.cluster, self.machines);
        let hold = check
            .status
            .hold
            .as_ref()
            .filter(|_| self.cluster.restore_hold().is_none());
        let partial = hold
            .and_then(|hold| ichor_upgrade::without_skipped(self.cluster, self.machines, hold))
            .filter(|_| self.failed().is_none());
        // A skipped machine can report the new version although its components do not run.
        let is_broken = |m: &TalosMachine| {
            let mut skipped = check.status.hold.iter().flat_map(|hold| &hold.machines);
            skipped.any(|name| *name == m.name_any()) && !is_off(m) && !m.is_serving()
        };
        if plan.is_up_to_date() && !self.members().any(is_broken) {
            check.status.hold = None;
        } else if partial.is_none()
            && let Some(stopped) = self.stopped(&plan, &mut check.status)
        {
            return stopped;
        }
        let plan = partial.unwrap_or(plan);
        let Some(hop) = plan.hops.first() else {
            let message = match &plan.powered_off[..] {
                [] => "every machine runs the requested versions".to_owned(),
                off => format!(
                    "every running machine has the requested versions; powered off: {}",
                    list(off)
                ),
            };
            return (Reason::VersionsMatch, message);
        };
        let subject = format!("the upgrade to {} {}", hop.component, hop.to);
        if self.cluster.holds_upgrade_after_migration() {
            let message = format!("{subject} is held, because {HOLD_CAUSE}");
            return (Reason::IchorUpgraded, message);
        }
        check.status.due = true;
        if self.cluster.is_observed() {
            let cause = ichor_rules::mode::cause(self.cluster);
            return (
                Reason::ObserveMode,
                format!("{subject} does not start: {cause}"),
            );
        }
        if let Some(cause) = predecessor(self.machines, self.operations) {
            return (Reason::UpgradeWaiting, format!("{subject} waits {cause}"));
        }
        if self.has_just_finished(hop) {
            return (
                Reason::Upgrading,
                format!(
                    "{subject} has just ended; waiting for the machines to report their versions, and then upgrading any that are behind"
                ),
            );
        }
        let operation = self.operation(&plan, hop, &check.status);
        check.status.operation = Some(operation.name_any());
        check.start = Some(Box::new(operation));
        (Reason::Upgrading, format!("starting {subject}"))
    }

    /// An operation for the current target that has failed. It blocks the upgrade until it is deleted.
    fn failed(&self) -> Option<&TalosOperation> {
        self.operations.iter().find(|o| {
            let to = o.upgrade_request().and_then(UpgradeRequest::to);
            let is_current = o.planned_for().is_some_and(|(component, id)| {
                let current = self.cluster.target_id(component);
                let version = self.cluster.target_version(component);
                let is_shared =
                    to.is_some_and(|to| version.map(str::parse::<Version>) == Some(to.parse()));
                id == current || (is_shared && without_pins(id) == without_pins(&current))
            });
            o.phase() == OperationPhase::Failed && is_current && !o.is_being_deleted()
        })
    }

    fn stopped(&self, plan: &Plan, status: &mut UpgradeStatus) -> Option<(Reason, String)> {
        if self.cluster.restore_hold().is_some() {
            let message = format!(
                "the upgrade is held, because {}",
                self.cluster.restore_cause()
            );
            return Some((Reason::Restored, message));
        }
        if let Some(failed) = self.failed().filter(|_| status.hold.is_none()) {
            status.operation = Some(failed.name_any());
            return Some((Reason::UpgradeStalled, progress(failed, self.machines).1));
        }
        if let Some(hold) = &status.hold {
            let mut held = Component::ALL.into_iter().filter(|c| is_held(hold, *c));
            let held = held.join(" and ");
            return Some((
                Reason::of(hold.reason).unwrap_or(Reason::UpgradeCanceled),
                format!(
                    "automatic upgrades are held until the {held} target changes, because {}",
                    hold.message
                ),
            ));
        }
        let (first, others) = plan.blockers.split_first()?;
        // A blocked target must not hold back a patch release of the other component.
        if plan.talos_is_independent || plan.kubernetes_is_independent {
            return None;
        }
        // This fact can be outdated just after a reboot, and staging more would never fix it.
        status.due = matches!(
            first.reason,
            Cause::ConfigurationStaged | Cause::UpgradeWaiting
        );
        let more = if others.is_empty() {
            String::new()
        } else {
            format!(
                " by {}, of which this is the first",
                count(plan.blockers.len(), "problem")
            )
        };
        Some((
            Reason::of(first.reason).unwrap_or(Reason::UpgradeStalled),
            format!("the upgrade is blocked{more}: {first}"),
        ))
    }

    /// A Talos upgrade updates each machine's status itself.
    fn has_just_finished(&self, hop: &Hop) -> bool {
        hop.component == Component::Kubernetes
            && self.operations.iter().any(|o| {
                let finished = o.status.as_ref().and_then(|s| s.finished_at.as_ref());
                o.kubernetes_target()
                    .is_some_and(|to| to.parse() == Ok(hop.to.clone()))
                    && o.phase() == OperationPhase::Complete
                    && (o.annotation(names::SKIP).is_none()
                        || self.cluster.upgrade_hold().is_some())
                    && self
                        .cluster
                        .upgrade_history()
                        .last()
                        .is_none_or(|r| r.outcome == Some(UpgradeOutcome::Complete))
                    && finished.is_some_and(|at| elapsed(at) < STATUS_LAG)
            })
    }

    fn operation(&self, plan: &Plan, hop: &Hop, status: &UpgradeStatus) -> TalosOperation {
        let earlier = self
            .operations
            .iter()
            .filter(|o| o.planned_for().is_some())
            .filter_map(TalosOperation::uid);
        let earlier = earlier
            .chain(status.history.last().map(|record| record.uid.clone()))
            .collect();
        let to = hop.to.to_string();
        let prefix = if plan.staged_reboots.is_empty() {
            let release = to.split('-').next().unwrap_or_default();
            format!("{}-{release}", hop.component.key())
        } else {
            "upgrade-reboot".to_owned()
        };
        let mark = self.cluster.target_id(hop.component);
        let mut operation = upgrade::marked(self.cluster, &prefix, &mark, earlier);
        // Even an immediate deletion has to leave a hold.
        operation
            .finalizers_mut()
            .push(names::OPERATION_FINALIZER.to_owned());
        if let Some(hold) = &status.hold {
            operation
                .annotations_mut()
                .insert(names::SKIP.to_owned(), hold.machines.join(","));
        }
        let parent = status
            .parent
            .clone()
            .map(|name| (names::PARENT.to_owned(), name));
        operation.annotations_mut().extend(parent);
        plan.request(hop, self.machines, &mut operation.spec);
        operation
    }
}

fn is_held(hold: &UpgradeHold, component: Component) -> bool {
    hold.targets
        .iter()
        .any(|target| target.starts_with(component.key()))
}

/// Whether the operation is part of an upgrade, and has not yet recorded its end.
fn is_active(operation: &TalosOperation, status: &UpgradeStatus) -> bool {
    let is_recorded = status
        .history
        .iter()
        .any(|r| Some(&r.uid) == operation.metadata.uid.as_ref() && r.outcome.is_some());
    let has_finalizer = operation
        .finalizers()
        .iter()
        .any(|f| f == names::OPERATION_FINALIZER);
    (operation.upgrade_request().is_some() || operation.planned_for().is_some())
        && (!operation.phase().is_over() || (has_finalizer && !is_recorded))
}

fn progress(operation: &TalosOperation, machines: &[TalosMachine]) -> (Reason, String) {
    let needs_action = |reason: Cause, since: Option<&Time>| {
        reason.needs_action(since.map(elapsed).unwrap_or_default())
            && !is_slow_start(reason, machines.iter(), elapsed)
    };
    let status = operation.status.as_ref();
    let progressing = status.and_then(|s| find_condition(&s.conditions, PROGRESSING));
    let cause = progressing.map(|c| c.reason).unwrap_or_default();
    let needs_person = needs_action(cause, progressing.map(|c| &c.last_transition_time));
    let obstacle = operation
        .current_obstacle()
        .filter(|o| needs_action(o.reason, o.since.as_ref()));
    let reason = match operation.phase() {
        _ if operation.is_being_deleted() => Reason::Upgrading,
        _ if cause == Cause::IchorUpgraded => Reason::IchorUpgraded,
        _ if obstacle.is_some() => Reason::UpgradeStalled,
        _ if cause == Cause::ObserveMode => Reason::ObserveMode,
        _ if matches!(cause, Cause::WindowClosed | Cause::RolloutPaused) => Reason::UpgradeWaiting,
        OperationPhase::Paused | OperationPhase::Failed => Reason::UpgradeStalled,
        _ if needs_person => Reason::UpgradeStalled,
        _ => Reason::Upgrading,
    };
    let message = status.map(|s| s.message.as_str()).filter(|m| !m.is_empty());
    let message = obstacle.map(|o| o.message.as_str()).or(message);
    let (name, message) = (operation.name_any(), message.unwrap_or("starting"));
    (reason, format!("TalosOperation {name}: {message}"))
}
