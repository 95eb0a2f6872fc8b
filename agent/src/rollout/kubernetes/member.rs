//! Connects the Kubernetes upgrade of one machine to the slots and progress of its rollout.

use ichor_api::kubernetes::{KubernetesReason, KubernetesStep};
use ichor_api::operation::OperationPhase::{Complete, Paused, Pending, Running};
use ichor_api::{TalosMachine, TalosOperation};
use ichor_lock::Operation;
use ichor_upgrade::kubernetes::Component;

use crate::cluster::error::PassError;
use crate::cluster::events;
use crate::engine::Outcome;
use crate::engine::procedure::drive;
use crate::engine::steps::Run;
use crate::procedures::kubernetes::{Block, Orders, Report, Rollout, Subject, UpgradeComponents};
use crate::procedures::reboot::{self, Checkpoint, Progress, Rollout as _, SKIPPED};
use crate::rollout::member::Member;
use crate::rollout::progress::awaits_recovery;
use crate::rollout::progress::entry;
use crate::rollout::{boot_changes, requests};
use crate::runtime::context::Context;
use crate::runtime::time::elapsed;

/// Runs the current step on one machine until it ends or has to wait.
pub async fn drive_machine(
    ctx: &Context,
    operation: Operation,
    cluster: &str,
    machine: &str,
) -> Result<Outcome, PassError> {
    let mut run = Run::open_machine(ctx, operation, cluster, machine).await;
    Box::pin(drive(
        ctx,
        &UpgradeComponents {
            rollout: &StepMember,
            machine,
        },
        &mut run,
    ))
    .await
}

/// The components that have the target version after `step`. It includes those of earlier steps,
/// so that they are verified again and a control plane that joined meanwhile catches up.
pub(super) fn components(step: KubernetesStep, is_control_plane: bool) -> &'static [Component] {
    use Component::{ApiServer, ControllerManager, Kubelet, Proxy, Scheduler};
    match (step, is_control_plane) {
        (KubernetesStep::ApiServer, true) => &[ApiServer],
        (KubernetesStep::Controllers, true) => &[ApiServer, ControllerManager, Scheduler, Proxy],
        (KubernetesStep::Kubelet, true) => &Component::ALL,
        (KubernetesStep::Kubelet, false) => &[Kubelet],
        _ => &[],
    }
}

struct StepMember;

fn borrowed(subject: &Subject) -> reboot::Subject<'_> {
    reboot::Subject {
        operation: &subject.operation,
        name: &subject.name,
        machine: subject.machine.as_ref(),
        cluster: subject.cluster.as_ref(),
    }
}

#[async_trait::async_trait]
impl Rollout for StepMember {
    fn orders(&self, subject: &Subject) -> Option<Orders> {
        let (operation, subject) = (&subject.operation, borrowed(subject));
        let own = entry(operation, subject.name)
            .filter(|own| !own.phase.is_over() && !operation.phase().is_over())?;
        let is_orphaned = subject
            .cluster
            .is_none_or(ichor_api::TalosCluster::is_being_deleted);
        Some(Orders {
            version: operation.kubernetes_target()?.parse().ok()?,
            components: components(
                operation.kubernetes_step(),
                subject.machine.is_some_and(TalosMachine::is_control_plane),
            ),
            in_flight: own.phase == Running,
            awaits_recovery: awaits_recovery(operation, own),
            is_held: operation.is_being_deleted()
                || requests::pause(operation, subject.cluster).is_some(),
            skip: requests::skip(subject)
                .or(is_orphaned.then(|| "the TalosCluster was deleted".to_owned())),
            // A user needs `override` to create the operation.
            allows_downtime: !operation.is_automatic() || boot_changes::allows_downtime(subject),
            blocked_for: own.blocked_since.as_ref().map(elapsed).unwrap_or_default(),
        })
    }

    async fn start(
        &self,
        ctx: &Context,
        subject: &Subject,
    ) -> Result<Result<(), Block>, PassError> {
        let started = Member.start(ctx, borrowed(subject)).await?;
        Ok(started.map_err(|refusal| Block::new(refusal.reason, refusal.message)))
    }

    async fn gives_way(&self, ctx: &Context, subject: &Subject) -> Option<String> {
        Member
            .gives_way(ctx, borrowed(subject), Checkpoint::Call)
            .await
    }

    async fn record(
        &self,
        ctx: &Context,
        subject: &Subject,
        report: Report,
    ) -> kube::Result<TalosOperation> {
        let (phase, reason, message) = match &report {
            Report::Blocked(why) => (Pending, why.reason, &why.message),
            Report::Paused(why) => (Paused, why.reason, &why.message),
            Report::Running(message) => (
                Running,
                KubernetesReason::UpgradingComponent.as_str(),
                message,
            ),
            Report::Skipped(message) => (Complete, SKIPPED, message),
            Report::Complete(message) => (Complete, Complete.as_str(), message),
        };
        let progress = Progress {
            machine: &subject.name,
            phase,
            reason,
            message,
            ended_boot: None,
            daemon_sets: None,
            blocking_pod: None,
        };
        let operation = Member.record(ctx, borrowed(subject), progress).await?;
        if matches!(report, Report::Paused(_) | Report::Skipped(_)) {
            events::rollout_warning(ctx, &operation, &subject.name, reason, message).await;
        }
        Ok(operation)
    }
}
