//! Keeps a blocked reboot or shutdown from staying queued unless the user asked for that.
//!
//! A forgotten request would run whenever the obstacle clears, for example during recovery from a
//! power cut. The plan catches most cases before anything is written. The agent sees more than the
//! plan does, so an operation that it reports as blocked is deleted again.

use ichor_api::TalosOperation;
use ichor_api::conditions::BlockedReason;
use ichor_api::operation::{NodeAction, OperationPhase};
use ichor_api::reason::Reason;
use ichor_rules::membership::is_member;
use ichor_rules::{Check, Rule, Verdict};
use ichor_text::printable;
use ichor_text::shell::Command;

use super::{Operate, is_power_cycle, verb};
use crate::client::resources::{self, name_of};
use crate::plan::snapshot::Snapshot;
use crate::plan::storage::WAIVER;
use crate::plan::{Plan, gather, rollout};
use crate::ui::error::{Error, ichor};
use crate::view::operation::{has_report, message, reason};
use crate::view::render;

const WHOLE_CLUSTER: &str = "Ichor preserves etcd quorum, so it cannot shut down a whole cluster. Use talosctl shutdown for that: https://github.com/maesh-dev/ichor/blob/main/docs/maintenance.md#shut-down-a-whole-cluster";

/// How often a cancellation is attempted while the agent keeps updating the status.
const ATTEMPTS: usize = 5;

/// Whether the agent has reported that the operation cannot start on its first machine.
fn cannot_start(operation: &TalosOperation) -> bool {
    let mut machines = operation.entries().iter();
    matches!(
        operation.phase(),
        OperationPhase::Pending | OperationPhase::Paused
    ) && has_report(operation)
        && machines
            .all(|machine| machine.boot_id.is_none() && machine.phase != OperationPhase::Running)
}

impl Operate<'_> {
    /// Fails if the plan of the first machine does not allow the operation to start. With
    /// `--watch`, a blocked operation stays queued.
    pub(super) async fn check_plan(&self) -> Result<(), Error> {
        if self.session.watch {
            return Ok(());
        }
        let member = self.machines.iter().find(|m| is_member(m));
        let Some(machine) = member.or(self.machines.first()) else {
            return Ok(());
        };
        let plan = match gather::plan_for(self.session, machine, Some(&self.request)).await {
            // Creating an operation needs fewer permissions than a plan. The agent still decides.
            Err(error) if error.is_forbidden() => return Ok(()),
            plan => plan?,
        };
        let blocking = plan.blocking();
        let refused = blocking.iter().any(|c| c.verdict == Verdict::Refuse);
        let has_reason = |reason| blocking.iter().any(|c| c.reason() == Some(reason));
        if blocking.is_empty() || (self.args.queue && !refused) {
            return Ok(());
        }
        let (name, verb) = (name_of(&machine.metadata), verb(self.action));
        let mut lines = vec![format!(
            "the {verb} of {name} is blocked and was not queued:"
        )];
        lines.extend(render::causes(&plan));
        if has_reason(BlockedReason::EtcdUnhealthy) {
            lines.extend(self.quorum_advice().await.map(str::to_owned));
        }
        let here = self.session.here();
        if let Some(advice) = self.override_advice(&plan) {
            lines.push(advice);
        } else {
            let command = ichor("plan", &verb).arg(name);
            lines.push(format!("For details:\n  {command}{here}"));
            lines.extend((!refused).then(|| self.queue_advice()));
            if blocking.iter().all(|check| check.rule == Rule::Storage) {
                let waiver = self.command_for(name).words(WAIVER);
                lines.push(format!(
                    "To continue now, and risk taking the last replica of a volume offline:\n  {waiver}{here}"
                ));
            }
            if self.request.spec.reboot.is_some() && has_reason(BlockedReason::NodeUnreachable) {
                let skip = ichor("resume --skip", name);
                lines.push(format!("Then, to continue without {name}:\n  {skip}{here}"));
            }
        }
        Err(Error::blocked(refused, plan.reasons(), lines.join("\n")))
    }

    /// How to accept the downtime, if that is what blocks `plan`.
    fn override_advice(&self, plan: &Plan) -> Option<String> {
        let blocking = plan.blocking();
        let is_observed = |check: &&Check| check.reason() == Some(BlockedReason::ObserveMode);
        let is_waivable = |c: &&Check| c.prevents_downtime() || c.rule == Rule::Installation;
        if !blocking.iter().any(is_waivable) || blocking.iter().any(is_observed) {
            return None;
        }
        let command = self.command_for(&plan.machine).words("--allow-downtime");
        let here = self.session.here();
        let has_image = blocking.iter().any(|c| c.rule == Rule::Installation);
        let effect = if has_image {
            "that upgrade"
        } else {
            "the downtime"
        };
        Some(format!("To accept {effect}:\n  {command}{here}"))
    }

    /// Warns about what blocks any of the machines now.
    pub(super) async fn warnings(&self) -> Vec<String> {
        let plans = async {
            let snapshot =
                Snapshot::read(self.session, &self.request.spec.cluster_ref.name).await?;
            rollout::plans(self.session, &snapshot, &self.machines, &self.request).await
        };
        let plans = Box::pin(plans).await;
        let mut lines = render::warnings(&verb(self.action), plans.as_deref());
        let plans = plans.unwrap_or_default();
        lines.extend(plans.iter().find_map(|plan| self.override_advice(plan)));
        let mut pods = plans.iter().flat_map(|plan| &plan.pods);
        if pods.any(|pod| pod.blocked_by.is_some()) {
            lines.push(
                "While a drain is blocked, its Node stays cordoned and other work on the cluster is delayed."
                    .to_owned(),
            );
        }
        lines
    }

    /// Deletes the operation and fails if the agent reports that it cannot start.
    pub(super) async fn cancel_if_blocked(
        &self,
        mut operation: TalosOperation,
    ) -> Result<TalosOperation, Error> {
        let name = name_of(&operation.metadata).to_owned();
        let title = format!("the {} of {}", verb(self.action), self.subject().1);
        for attempt in 1.. {
            if !cannot_start(&operation) {
                return Ok(operation);
            }
            // Delete exactly this version, so that an operation that has since started is left alone.
            let (meta, api) = (&operation.metadata, self.session.api::<TalosOperation>());
            let (uid, version) = (meta.uid.clone(), meta.resource_version.clone());
            let Err(error) = self.session.delete(&api, &name, uid, version).await else {
                break;
            };
            let retry = attempt < ATTEMPTS && (error.is_conflict() || error.is_unknown_outcome());
            match resources::operation(self.session, &name).await {
                Err(missing) if missing.is_not_found() => break,
                Ok(current) if current.is_being_deleted() => break,
                Ok(current) if retry => operation = current,
                _ => {
                    return Err(Error::failed(format!("{title} is blocked: {}", printable(message(&operation)))).hint(format!("The operation could not be canceled and may start later ({error}). To cancel:"), ichor("cancel", &name)));
                }
            }
        }
        let mut lines = vec![
            format!("{title} is blocked and was canceled:"),
            format!("  {}", printable(message(&operation))),
        ];
        if reason(&operation) == Some(Reason::EtcdUnhealthy) {
            lines.extend(self.quorum_advice().await.map(str::to_owned));
        }
        lines.push(self.queue_advice());
        let reasons = Vec::from_iter(reason(&operation));
        Err(Error::blocked(false, reasons, lines.join("\n")))
    }

    /// This command for one machine.
    fn command_for(&self, machine: &str) -> Command {
        let command = Command::new("kubectl ichor").arg(verb(self.action));
        command.arg(machine).words(self.mode_flag())
    }

    fn mode_flag(&self) -> &'static str {
        if is_power_cycle(&self.request.spec) {
            "--mode powercycle"
        } else {
            ""
        }
    }

    fn queue_advice(&self) -> String {
        let verb = verb(self.action);
        let command = self
            .selection
            .append_to(Command::new("kubectl ichor").arg(&verb));
        let command = command
            .words(self.mode_flag())
            .words(if self.args.allow_downtime {
                "--allow-downtime --queue"
            } else {
                "--queue"
            });
        format!(
            "To queue the {verb}, so that it starts automatically once it is safe:\n  {command}{}",
            self.session.here()
        )
    }

    /// What to add if quorum blocks this operation. A sole control plane has `--allow-downtime` instead.
    pub(super) async fn quorum_advice(&self) -> Option<&'static str> {
        if self.action != NodeAction::Shutdown || !self.machines.first()?.is_control_plane() {
            return None;
        }
        let (namespace, cluster) = (&self.session.namespace, &self.request.spec.cluster_ref.name);
        let all = resources::machines(self.session, Some(namespace), Some(cluster)).await;
        let control_planes = all
            .iter()
            .flatten()
            .filter(|m| m.is_control_plane() && m.spec.approved);
        (control_planes.count() != 1).then_some(WHOLE_CLUSTER)
    }
}
