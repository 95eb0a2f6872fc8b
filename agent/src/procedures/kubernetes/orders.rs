//! What the current step of a Kubernetes upgrade asks of one machine, and the machine's progress.

use ichor_api::kubernetes::KubernetesStep;
use ichor_api::obstacle::Obstacle;
use ichor_api::operation::OperationPhase;
use ichor_api::reason::Reason;
use ichor_api::{TalosCluster, TalosMachine, TalosOperation};
use ichor_upgrade::kubernetes::Component;

use crate::engine::rollout::{Progress, Rollout, Subject};
use crate::runtime::context::Context;
use crate::status::events;

/// The objects of one pass.
pub struct Objects {
    pub operation: TalosOperation,
    pub name: String,
    pub machine: Option<TalosMachine>,
    pub cluster: Option<TalosCluster>,
}

/// The components that have the target version after `step`. It includes those of earlier steps,
/// so that they are verified again and a control plane that joined meanwhile catches up.
pub fn components(step: KubernetesStep, is_control_plane: bool) -> &'static [Component] {
    use Component::{ApiServer, ControllerManager, Kubelet, Proxy, Scheduler};
    match (step, is_control_plane) {
        (KubernetesStep::ApiServer, true) => &[ApiServer],
        (KubernetesStep::Controllers, true) => &[ApiServer, ControllerManager, Scheduler, Proxy],
        (KubernetesStep::Kubelet, true) => &Component::ALL,
        (KubernetesStep::Kubelet, false) => &[Kubelet],
        _ => &[],
    }
}

impl Objects {
    pub fn subject(&self) -> Subject<'_> {
        Subject {
            operation: &self.operation,
            name: &self.name,
            machine: self.machine.as_ref(),
            cluster: self.cluster.as_ref(),
        }
    }

    /// Stores the machine's progress. Fails with a conflict if its orders may have changed.
    pub async fn record(
        &self,
        ctx: &Context,
        rollout: &dyn Rollout,
        report: Report,
    ) -> kube::Result<TalosOperation> {
        let (phase, reason, message) = match &report {
            Report::Blocked(why) => (OperationPhase::Pending, why.reason, &why.message),
            Report::Paused(why) => (OperationPhase::Paused, why.reason, &why.message),
            Report::Running(message) => {
                (OperationPhase::Running, Reason::UpgradingComponent, message)
            }
            Report::Skipped(message) => (OperationPhase::Complete, Reason::Skipped, message),
            Report::Complete(message) => (OperationPhase::Complete, Reason::Complete, message),
        };
        let progress = Progress::new(&self.name, phase, reason, message);
        let operation = rollout.record(ctx, self.subject(), progress).await?;
        if matches!(report, Report::Paused(_) | Report::Skipped(_)) {
            events::rollout_warning(ctx, &operation, &self.name, reason, message).await;
        }
        Ok(operation)
    }
}

/// The state of one machine within the operation.
pub enum Report {
    Blocked(Obstacle),
    Paused(Obstacle),
    Running(String),
    Skipped(String),
    Complete(String),
}
