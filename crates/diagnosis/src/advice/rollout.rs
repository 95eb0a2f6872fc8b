//! Advice for a rollout that is waiting, paused or canceled.

use ichor_api::conditions::RolloutReason as Reason;
use ichor_api::obstacle::{Obstacle, storage_waiver};
use ichor_api::operation::OperationPhase;
use ichor_api::{TalosCluster, TalosMachine, TalosOperation, names};
use ichor_rules::availability::{Health, reported_node_ready};
use ichor_rules::membership::is_member;
use ichor_text::shell::Command;

use super::{AUTOMATIC, Advice, Advisor, ichor, is_from_git};
use crate::objects::{self, name_of};
use crate::operation::CANCELED;

impl Advisor<'_> {
    pub(super) fn gate(&self, reason: Reason, operation: &TalosOperation) -> Advice {
        let name = name_of(&operation.metadata);
        match reason {
            Reason::RolloutPaused
                if operation.is_automatic() && !objects::is_paused_by_user(operation) =>
            {
                self.stopped_rollouts(reason.as_str())
            }
            Reason::RolloutPaused => self.run("To resume the rollout:", ichor("resume", name)),
            Reason::WindowClosed if operation.planned_for().is_some() => {
                Advice::note("The upgrade continues when the maintenance window opens.")
            }
            Reason::BackupUnavailable => self.doctor(
                "Fix the backup, or set spec.upgrades.backup to Skip. To check the backup:",
            ),
            Reason::WindowClosed => self.run(
                "The rollout continues when the maintenance window opens. To reboot now instead:",
                Command::new("kubectl ichor reboot --pending"),
            ),
            Reason::HealthCheckFailed | Reason::HealthCheckForbidden => self.health_check(reason),
            Reason::NotRecovered => self.not_recovered(),
            Reason::StorageRecovering | Reason::StorageUnknown | Reason::StorageFaulted => {
                self.storage(reason, Some(operation), operation.obstacle())
            }
            Reason::WorkloadsNotReady | Reason::Delay | Reason::BackingUp => {
                Advice::note(AUTOMATIC)
            }
            Reason::DaemonSetNotReady => self.daemon_set(operation),
            Reason::MaxUnavailable => self.unavailable_workers(operation),
        }
    }

    /// Advice for a configuration change that waits at a gate.
    pub(super) fn configuration_gate(&self, machine: &TalosMachine, reason: &str) -> Advice {
        match Reason::parse(reason) {
            Some(reason @ (Reason::HealthCheckFailed | Reason::HealthCheckForbidden)) => {
                self.health_check(reason)
            }
            Some(
                reason @ (Reason::StorageRecovering
                | Reason::StorageUnknown
                | Reason::StorageFaulted),
            ) => self.storage(reason, None, machine.configuration_obstacle()),
            Some(Reason::NotRecovered) => self.not_recovered(),
            _ => Advice::note("The agent applies the change when the cause is fixed."),
        }
    }

    fn storage(
        &self,
        reason: Reason,
        operation: Option<&TalosOperation>,
        obstacle: Option<&Obstacle>,
    ) -> Advice {
        let fix = if reason == Reason::StorageFaulted {
            "Repair or delete the faulted storage."
        } else {
            "The work continues when storage is healthy."
        };
        let Some(cluster) = self
            .group
            .cluster
            .filter(|cluster| operation.is_some() || !is_from_git(*cluster))
        else {
            return Advice::note(format!(
                "{fix} To continue sooner, name the storage in the annotation {} of the TalosCluster in Git.",
                names::IGNORE_STORAGE
            ));
        };
        self.run(
            format!("{fix} To continue now, and risk taking the last replica of a volume offline:"),
            storage_waiver(
                cluster,
                operation,
                obstacle.map_or(&[], |obstacle| &obstacle.objects),
            ),
        )
    }

    fn health_check(&self, reason: Reason) -> Advice {
        let has_broken_check = |m: &&&TalosMachine| {
            m.damage()
                .is_some_and(|record| record.losses.iter().any(|loss| !loss.blocks_others()))
        };
        let suspects = self.group.machines.iter().filter(has_broken_check);
        let latest = suspects.max_by_key(|m| m.damage().map(|record| &record.changed_at));
        match reason {
            Reason::HealthCheckFailed if let Some(machine) = latest => Advice {
                steps: self.damaged(machine).steps,
                ..Advice::note("The rollout continues when the check passes.")
            },
            Reason::HealthCheckFailed => {
                self.show_checks("The rollout continues when the check passes.")
            }
            _ if self.group.cluster.is_none_or(TalosCluster::is_local) => {
                self.doctor("To print the ClusterRole that the agent needs:")
            }
            _ => Advice::note(
                "In the managed cluster, allow the user of spec.kubernetes.credentialsSecretRef to list these objects.",
            ),
        }
    }

    fn unavailable_workers(&self, operation: &TalosOperation) -> Advice {
        let is_down = |m: &&&TalosMachine| {
            !m.is_control_plane()
                && is_member(m)
                && Health::of(m, reported_node_ready(m)) != Health::Available
                && !operation.skips(name_of(&m.metadata))
        };
        let down: Vec<_> = self
            .group
            .machines
            .iter()
            .filter(is_down)
            .map(|m| name_of(&m.metadata))
            .collect();
        if down.is_empty() {
            return Advice::note("Raise spec.workers.maxUnavailable of the TalosCluster.");
        }
        self.run(
            "Raise spec.workers.maxUnavailable, or repair the unavailable workers. To stop counting them:",
            ichor("resume", name_of(&operation.metadata)).flag("--skip", down.join(",")),
        )
        .after(self.if_unreachable(down[0]))
    }

    /// Offers the rollback if a Talos upgrade has broken a DaemonSet.
    fn daemon_set(&self, operation: &TalosOperation) -> Advice {
        let resume = self.run(
            "If you fix the pod, resume:",
            ichor("resume", name_of(&operation.metadata)),
        );
        let mut entries = operation.entries().iter();
        let failed = entries.find(|entry| entry.phase == OperationPhase::Paused);
        let Some(machine) = failed.map(|entry| &entry.name) else {
            return resume;
        };
        if operation.spec.upgrade.is_none() {
            let mut machines = self.group.machines.iter();
            let damaged = machines.find(|m| name_of(&m.metadata) == machine);
            let mut steps = Vec::from_iter(damaged.and_then(|m| self.revert(m)));
            steps.push(self.skip(operation, machine));
            return Advice { steps, ..resume };
        }
        let text = format!(
            "If the new Talos image broke the pod, roll {machine} back, which requires the RBAC verb override:"
        );
        Advice {
            steps: vec![self.run(text, ichor("rollback", machine))],
            ..resume
        }
    }

    pub(super) fn skip(&self, operation: &TalosOperation, machine: &str) -> Advice {
        let was_rebooted = operation
            .entry(machine)
            .is_some_and(|entry| entry.boot_id.is_some());
        let condition = if was_rebooted {
            ", which requires the RBAC verb override"
        } else {
            ""
        };
        self.run(
            format!("Repair {machine}, or continue without it{condition}:"),
            ichor("resume", name_of(&operation.metadata)).flag("--skip", machine),
        )
        .after(self.if_unreachable(machine))
    }

    /// The step that confirms that the machine `name` is down, if the agent cannot reach it.
    fn if_unreachable(&self, name: &str) -> Option<Advice> {
        let machine = self
            .group
            .machines
            .iter()
            .find(|m| name_of(&m.metadata) == name)?;
        (machine.ready_reason() == Some(ichor_api::conditions::MachineReadyReason::NodeUnreachable))
            .then(|| super::inspect(machine))
    }

    pub(super) fn stopped_rollouts(&self, reason: &str) -> Advice {
        if reason == CANCELED {
            return self.run(
                "To see which machines had finished:",
                Command::new("kubectl ichor history"),
            );
        }
        let resume = ichor("resume", &format!("tcl/{}", self.group.name));
        if self
            .group
            .cluster
            .is_some_and(|c| c.rollout().paused && is_from_git(c))
        {
            return self.run("Set spec.rollout.paused to false in Git. Or resume now and open a pull request, which requires the role ichor-admin:", resume.words("--override"));
        }
        self.run(
            "To resume automatic rollouts, which requires the role ichor-admin:",
            resume,
        )
    }
}
