//! Advice for a rollout that is waiting, paused or canceled.

use ichor_api::conditions::RolloutReason as Reason;
use ichor_api::obstacle::{Obstacle, storage_waiver};
use ichor_api::{TalosCluster, TalosMachine, TalosOperation, names};
use ichor_fleet::{Live, Objects, Request};
use ichor_rollout::Wait;
use ichor_rules::drivers::hides_rebuilds;
use ichor_text::shell::Command;
use serde_json::json;

use super::{AUTOMATIC, Advice, Advisor, ichor, is_from_git};
use crate::objects::{self, name_of};

impl Advisor<'_> {
    pub(super) fn gate(&self, reason: Reason, operation: &TalosOperation) -> Advice {
        let name = name_of(&operation.metadata);
        match reason {
            Reason::RolloutPaused
                if operation.is_automatic() && !objects::is_paused_by_user(operation) =>
            {
                self.stopped_rollouts(reason.into())
            }
            Reason::RolloutPaused => self.run("To resume the rollout:", ichor("resume", name)),
            Reason::WindowClosed => super::start(name, &self.here),
            Reason::BackupUnavailable => self.doctor(
                "Fix the backup, or set spec.upgrades.backup to Skip. To check the backup:",
            ),
            Reason::HealthCheckFailed if operation.spec.rollback.is_some() => {
                let text = "To roll back anyway, which requires the RBAC verb override:";
                let start = self.run(text, ichor("start", name).words("--ignore-checks"));
                self.show_checks("The rollback continues when the check passes.")
                    .or([start.risky()])
            }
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
    pub(super) fn configuration_gate(
        &self,
        machine: &TalosMachine,
        reason: ichor_api::reason::Reason,
    ) -> Advice {
        match Reason::of(reason) {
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
        let objects = obstacle.map_or(&[][..], |obstacle| &obstacle.objects);
        if let Some(driver) = objects.iter().find(|object| hides_rebuilds(object))
            && let Some(cluster) = self.group.cluster
        {
            return self.declare_driver(cluster, driver);
        }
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
            storage_waiver(cluster, operation, objects),
        )
        .risky()
    }

    /// How to declare that the health checks or the delay of `cluster` protect the volumes of `driver`.
    fn declare_driver(&self, cluster: &TalosCluster, driver: &str) -> Advice {
        let name = name_of(&cluster.metadata);
        if is_from_git(cluster) {
            let find = ichor("where", &format!("tcl/{name}"));
            return self.run("Change the TalosCluster in Git. To find its file:", find);
        }
        let mut spec = json!({"storage": {"drivers": {driver: "HealthChecked"}}});
        let mut text = format!("If your health checks or delay cover a rebuild of {driver}:");
        if cluster.rollout().health_checks.is_empty() && cluster.rollout().delay().is_zero() {
            spec["rollout"] = json!({"delay": "10m"});
            text = format!("If {driver} rebuilds its replicas within ten minutes:");
        }
        let patch = Command::new("kubectl patch").object("tcl", name);
        self.run(text, patch.merge_patch(&json!({"spec": spec})))
    }

    fn health_check(&self, reason: Reason) -> Advice {
        let has_broken_check = |m: &&&TalosMachine| {
            m.damage()
                .is_some_and(|record| record.losses.iter().any(|loss| !loss.blocks_others()))
        };
        let suspects = self.group.machines.iter().filter(has_broken_check);
        let latest = suspects.max_by_key(|m| m.damage().map(|record| &record.changed_at));
        match reason {
            Reason::HealthCheckFailed => Advice {
                steps: latest.map_or_else(Vec::new, |machine| self.damaged(machine).steps),
                ..self.show_checks("The rollout continues when the check passes.")
            },
            _ if self.group.cluster.is_none_or(TalosCluster::is_local) => {
                self.doctor("To print the ClusterRole that the agent needs:")
            }
            _ => Advice::note(
                "In the managed cluster, allow the user of spec.kubernetes.credentialsSecretRef to list these objects.",
            ),
        }
    }

    fn unavailable_workers(&self, operation: &TalosOperation) -> Advice {
        let stored = operation
            .obstacle()
            .filter(|o| o.reason == Reason::MaxUnavailable);
        let mut down = stored.map_or_else(Vec::new, |o| o.machines.clone());
        // Earlier releases did not store the machines, and a rollout with one in flight has no obstacle.
        if down.is_empty() {
            let objects = Objects {
                cluster: self.group.cluster,
                machines: self.group.machines.clone(),
                operations: self.group.operations.clone(),
                now: self.reader.clock.now,
            };
            let fleet = objects.fleet(Request::Stored(operation), &Live::default());
            let next = fleet.candidates().pop();
            for wait in next.into_iter().flat_map(|at| fleet.assess(at).waits) {
                if let Wait::Unavailable(workers) = wait {
                    down = workers;
                }
            }
        }
        if down.is_empty() {
            return Advice::note("Raise spec.workers.maxUnavailable of the TalosCluster.");
        }
        self.run(
            "Raise spec.workers.maxUnavailable, or repair the unavailable workers. To stop counting them:",
            ichor("resume", name_of(&operation.metadata)).flag("--skip", down.join(",")),
        )
        .after(self.if_unreachable(&down[0]))
    }

    /// Offers the undo of the change that has broken a DaemonSet.
    fn daemon_set(&self, operation: &TalosOperation) -> Advice {
        let resume = self.run(
            "If you have fixed the pod, resume:",
            ichor("resume", name_of(&operation.metadata)),
        );
        let failed = objects::paused_entry(operation);
        let Some(machine) = failed.and_then(|entry| self.group.machine(&entry.name)) else {
            return resume;
        };
        let name = name_of(&machine.metadata);
        if super::is_unreachable(machine) {
            return self.resume(operation, Some(self.skip(operation, name)));
        }
        let undo = match operation.spec.upgrade {
            Some(_) => self.undo_operation(operation, name),
            None => self.revert(machine),
        };
        resume
            .after(undo.into_iter().chain([self.show_pods(machine)]))
            .or([self.leave_out(operation, name)])
    }

    /// Advice for a machine that stops a rollout. If an upgrade has changed it, the undo comes first.
    pub(super) fn skip(&self, operation: &TalosOperation, name: &str) -> Advice {
        let rollback = self.undo_operation(operation, name);
        let skip = self.leave_out(operation, name);
        let log = self.group.machine(name).filter(|_| skip.risky).map(|m| {
            Advice::direct(
                format!("To read the kubelet's log of {name}:"),
                super::talosctl(&m.spec.address, "logs kubelet"),
            )
        });
        let inspect = self.if_unreachable(name).or(log);
        skip.after(rollback.into_iter().chain(inspect))
    }

    pub(super) fn leave_out(&self, operation: &TalosOperation, machine: &str) -> Advice {
        let skip = ichor("resume", name_of(&operation.metadata)).flag("--skip", machine);
        if !objects::has_not_recovered(operation, machine) {
            return self.run(format!("Repair {machine}, or continue without it:"), skip);
        }
        let risk = super::next_at_risk(self.group, &[machine])
            .map(|next| format!(" and risk the same damage on {next}"));
        let text = format!(
            "To continue without {machine}{}, which requires the RBAC verb override:",
            risk.unwrap_or_default()
        );
        self.run(text, skip).risky()
    }

    /// The step that confirms that the machine `name` is down, if the agent cannot reach it.
    fn if_unreachable(&self, name: &str) -> Option<Advice> {
        let machine = self.group.machine(name)?;
        (machine.ready_reason() == Some(ichor_api::conditions::MachineReadyReason::NodeUnreachable))
            .then(|| super::inspect(machine))
    }

    pub(super) fn stopped_rollouts(&self, reason: ichor_api::reason::Reason) -> Advice {
        if reason == ichor_api::reason::Reason::RolloutCanceled {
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
