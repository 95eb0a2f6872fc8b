//! Connects the reboot or upgrade of one machine to its operation.

use std::sync::atomic::Ordering;

use ichor_api::kubernetes::KubernetesStep;
use ichor_api::obstacle::Obstacle;
use ichor_api::operation::OperationPhase::Running;
use ichor_api::operation::{NodeAction, NodeOperation, OperationPhase, TalosOperationStatus};
use ichor_api::{TalosMachine, TalosOperation};
use ichor_fleet::requests::is_sending;
use ichor_fleet::{Request, requests, storage};
use ichor_machine_config::on_record;
use ichor_rollout::{Fleet, Gate, Health, Hold, Machine, Purpose, Wait};

use super::admission::{Admission, priority, read_storage};
use super::state::OperationState;
use super::survey::{Reads, unreadable};
use super::{boot_changes, gates, ledger, paused_drain, progress, skips};
use crate::engine::pull::Pull;
use crate::engine::rollout::{
    BootOutcome, Checkpoint, Orders, Progress, Rollout, Staging, Subject,
};
use crate::engine::state::Slot;
use crate::error::PassError;
use crate::probe::health;
use crate::probe::workloads::Pods;
use crate::runtime::context::Context;
use crate::runtime::time;
use crate::runtime::timers::Timers;
use crate::status::write;
use ichor_api::reason::Reason;

/// After this time, the checks before the cordon are out of date.
const LONG_DRAIN: std::time::Duration = std::time::Duration::from_mins(10);

#[async_trait::async_trait]
impl Rollout for OperationState {
    fn pull(&self, machine: &str) -> Slot<Pull> {
        self.targets.get(machine).pull.clone()
    }

    fn orders(&self, subject: Subject<'_>) -> Option<Orders> {
        let (operation, name, cluster) = (subject.operation, subject.name, subject.cluster);
        if operation.phase().is_over() {
            return None;
        }
        if !operation.is_rollout() {
            let is_paused = requests::hold(operation).is_some() && !requests::is_resumed(operation);
            return Some(Orders {
                request: operation.spec.node.clone()?,
                priority: priority(operation),
                in_flight: None,
                pause: is_paused.then_some(Hold::Failed),
                skip: None,
                call_waits: None,
                awaits_recovery: false,
                is_undo: false,
                blocked_since: operation
                    .status
                    .as_ref()
                    .and_then(|s| s.blocked_since.clone()),
            });
        }
        let own = operation.entry(name).filter(|own| !own.phase.is_over())?;
        // A machine whose own call was lost may repeat it, or two such machines would wait for each other.
        let sending = operation
            .entries()
            .iter()
            .find(|other| is_sending(other) && !is_sending(own));
        let mode = operation.spec.reboot.as_ref().and_then(|r| r.mode);
        Some(Orders {
            request: NodeOperation {
                override_rules: requests::allows_downtime(operation, cluster),
                ..NodeOperation::new(name, NodeAction::Reboot, mode)
            },
            priority: priority(operation),
            in_flight: Some(own.phase == Running),
            pause: requests::pause(operation, cluster, time::now()),
            skip: skips::skip(subject),
            call_waits: sending.map(|other| Wait::Call(other.name.clone()).to_string()),
            blocked_since: own.blocked_since.clone(),
            is_undo: subject
                .machine
                .is_some_and(|m| requests::undoes(operation, m)),
            awaits_recovery: progress::awaits_recovery(operation, own),
        })
    }

    fn before_reboot(
        &self,
        ctx: &Context,
        timer: &mut Timers<()>,
        subject: Subject<'_>,
        all: &[TalosMachine],
        boot: Option<&str>,
    ) -> Staging {
        let is_staged = |m: &TalosMachine| {
            m.awaiting_boot().is_some() || on_record(m).iter().any(|entry| entry.boot_id.is_some())
        };
        match boot_changes::await_staging(ctx, timer, subject, all, boot) {
            Some(message) => Staging::Awaited(message),
            None if requests::applies_configuration(subject.operation)
                && !subject.machine.is_some_and(is_staged) =>
            {
                Staging::Impossible(format!(
                    "{} was skipped, because its configuration changes cannot be staged now",
                    subject.name
                ))
            }
            None => Staging::Settled,
        }
    }

    fn after_reboot(&self, machine: &TalosMachine, ended_boot: &str) -> BootOutcome {
        boot_changes::after_reboot(machine, ended_boot)
    }

    async fn start(
        &self,
        ctx: &Context,
        subject: Subject<'_>,
    ) -> Result<Result<(), Obstacle>, PassError> {
        let (operation, name) = (subject.operation, subject.name);
        let (cluster, at) = subject
            .cluster
            .zip(position(subject))
            .ok_or(PassError::Gone)?;
        let is_installed = subject
            .machine
            .is_some_and(|m| m.pending_installation().is_some());
        if let Some(held) =
            crate::safeguards::mode::after_migration(cluster, operation).filter(|_| !is_installed)
        {
            return Ok(Err(held));
        }
        let (reason, message) = match operation.kubernetes_target() {
            Some(_) => (
                Reason::UpgradingComponent,
                image_message(operation.kubernetes_step(), subject.machine),
            ),
            None => (Reason::Drain, "draining the Node"),
        };
        let checked = async {
            let mut admission =
                Admission::read(ctx, cluster, Request::Stored(operation), Reads::Direct).await?;
            let start = admission.check(&*self.stages, operation, at).await?;
            let (target, is_repair) = (self.targets.get(name), start == Purpose::Repair);
            target.is_ungated.store(is_repair, Ordering::Relaxed);
            *target.gated_at.lock().await = Some(time::stamp());
            let node = admission.survey.node_of(name);
            let workloads = match node.filter(|_| !is_repair && reason == Reason::Drain) {
                Some(node) => Pods::new(ctx, &admission.managed)
                    .running_on(&node)
                    .await
                    .map_err(|e| unreadable(&e))?,
                None => Vec::new(),
            };
            Ok::<_, Obstacle>((admission, workloads))
        };
        let (admission, workloads) = match checked.await {
            Ok(checked) => checked,
            Err(refusal) => return Ok(Err(refusal)),
        };
        let evicted = workloads.iter().map(gates::evicted).collect();
        if let Some(machine) = subject.machine.filter(|_| !workloads.is_empty()) {
            Box::pin(super::recovery::expect(ctx, machine, workloads)).await?;
        }
        let is_valid = |latest: &TalosOperation| {
            let fleet = admission
                .survey
                .fleet(Request::Stored(latest), Some(cluster));
            is_unchanged(subject, latest) && fleet.may_start(at).is_ok()
        };
        ledger::update(ctx, self, operation, is_valid, |status| {
            let new = Progress::new(name, Running, reason, message);
            apply(status, subject, new);
            // An earlier attempt has already evicted some of them.
            if status.machines[at].workloads.is_empty() {
                status.machines[at].workloads = evicted;
            }
        })
        .await?;
        self.started.notify_one();
        Ok(Ok(()))
    }

    async fn before_single(
        &self,
        managed: &kube::Client,
        subject: Subject<'_>,
    ) -> Result<(), Obstacle> {
        let operation = subject.operation;
        let found = subject.cluster.zip(subject.machine);
        let Some((cluster, machine)) = found.filter(|_| storage::is_awaited_by(operation)) else {
            return Ok(());
        };
        let stores = read_storage(managed).await;
        let machine = Machine::of(machine, Some(true), []);
        let failing = Box::pin(health::failures(managed, cluster));
        let wait = storage::for_single(stores, cluster, operation, &machine, failing).await;
        wait.map_or(Ok(()), |wait| Err(Obstacle::from(&wait)))
    }

    async fn after_drain(&self, ctx: &Context, subject: Subject<'_>) -> Result<(), Obstacle> {
        let (operation, target) = (subject.operation, self.targets.get(subject.name));
        let (Some(cluster), Some(machine), Some(at)) =
            (subject.cluster, subject.machine, position(subject))
        else {
            return Ok(());
        };
        let gated_at = target.gated_at.lock().await.clone();
        let gated_at = gated_at
            .as_ref()
            .or(operation.entries()[at].started_at.as_ref());
        if !operation.is_rollout()
            || gated_at.map(time::elapsed) < Some(LONG_DRAIN)
            || machine.pending_installation().is_some()
            || target.is_ungated.load(Ordering::Relaxed)
        {
            return Ok(());
        }
        let mut admission =
            Admission::read(ctx, cluster, Request::Stored(operation), Reads::Direct).await?;
        admission.survey.live.admitted = Some(subject.name.to_owned());
        let assess = |fleet: &Fleet| match fleet.assess_health(at) {
            // The drain itself can fail a health check every time.
            all if target.has_given_up_drain.load(Ordering::Relaxed) => {
                all.without(Gate::HealthChecks)
            }
            all => all,
        };
        let mut verdict = admission.decide(at, assess).await.map(drop);
        if verdict.is_ok() {
            verdict = self
                .stages
                .before_machine(ctx, operation, cluster, subject.name, Reads::Direct)
                .await;
        }
        if matches!(&verdict, Err(gate) if gate.reason == Reason::HealthCheckFailed) {
            target.has_given_up_drain.store(true, Ordering::Relaxed);
        }
        verdict
    }

    async fn gives_way(
        &self,
        ctx: &Context,
        subject: Subject<'_>,
        at: Checkpoint,
    ) -> Option<String> {
        let own = position(subject).filter(|_| subject.operation.is_rollout())?;
        let target = self.targets.get(subject.name);
        let is_ungated = target.is_ungated.load(Ordering::Relaxed);
        let reads = if at == Checkpoint::Call {
            Reads::Direct
        } else {
            Reads::Cached
        };
        let request = Request::Stored(subject.operation);
        let admission = match Admission::read(ctx, subject.cluster?, request, reads).await {
            Ok(admission) => admission,
            Err(refusal) => return Some(refusal.message),
        };
        let fleet = admission.fleet();
        if is_ungated && fleet.machines[own].health == Health::Available {
            return Some("the Node is Ready again, so the machine waits for its turn".to_owned());
        }
        let verdict = match at {
            Checkpoint::Call => fleet.may_send(own),
            Checkpoint::BlockedDrain if let Err(closed) = fleet.check_time(own) => {
                return Some(format!("the blocked drain was given up; {closed}"));
            }
            Checkpoint::Drain | Checkpoint::BlockedDrain => fleet.may_drain(own),
        };
        // `Orders::call_waits` keeps the machine cordoned during another machine's call.
        let wait = verdict.err().filter(|wait| !matches!(wait, Wait::Call(_)));
        wait.map(|wait| wait.to_string())
    }

    async fn record(
        &self,
        ctx: &Context,
        subject: Subject<'_>,
        new: Progress<'_>,
    ) -> kube::Result<TalosOperation> {
        let operation = subject.operation;
        if !operation.is_rollout() {
            return write(&ctx.client, operation, |status| {
                status
                    .obstacle
                    .take_if(|obstacle| obstacle.reason != new.reason);
                apply(status, subject, new);
            })
            .await;
        }
        if new.phase == OperationPhase::Complete
            && new.reason != Reason::Skipped
            && let Some(node) = subject.machine.and_then(|m| m.identity().node_name)
            && let Some(uid) = subject.cluster.and_then(kube::ResourceExt::uid)
        {
            ctx.observed.clusters.get(&uid).note_ready(&node).await;
        }
        let is_valid = |latest: &TalosOperation| is_unchanged(subject, latest);
        let stored =
            ledger::update(ctx, self, operation, is_valid, |s| apply(s, subject, new)).await?;
        // The machine's record has to show when it returned, and which health checks pass then.
        if let Some(machine) = subject.machine.filter(|_| new.phase.is_over())
            && machine.recovery().is_some()
        {
            ctx.wake(machine);
        }
        Ok(stored)
    }
}

fn image_message(step: KubernetesStep, machine: Option<&TalosMachine>) -> &'static str {
    match step {
        KubernetesStep::ApiServer => "setting the image of the API server",
        KubernetesStep::Controllers => "setting the images of the other control plane components",
        KubernetesStep::Kubelet if machine.is_some_and(TalosMachine::is_control_plane) => {
            "setting the images of the controllers and the kubelet"
        }
        KubernetesStep::Kubelet => "setting the image of the kubelet",
        _ => "setting the images",
    }
}

fn position(subject: Subject<'_>) -> Option<usize> {
    let mut entries = subject.operation.entries().iter();
    entries.position(|m| m.name == subject.name)
}

fn is_unchanged(subject: Subject<'_>, latest: &TalosOperation) -> bool {
    latest.entry(subject.name) == subject.operation.entry(subject.name)
}

fn apply(status: &mut TalosOperationStatus, subject: Subject<'_>, new: Progress<'_>) {
    let (operation, cluster) = (subject.operation, subject.cluster);
    let closed = cluster.and_then(|cluster| gates::schedule(cluster, time::now()).err());
    if let Some(entry) = status.machines.iter_mut().find(|m| m.name == subject.name) {
        if cluster.is_some_and(|c| requests::heeds(Gate::Window, operation, c, time::now()))
            && matches!(&closed, Some(closed) if closed.reason == Reason::WindowClosed)
            && entry.blocking_pod.is_some()
            && entry.phase == Running
            && new.phase == OperationPhase::Pending
        {
            *entry.missed_windows.get_or_insert(0) += 1;
        }
        let gives_up = new.phase == OperationPhase::Paused
            && new.reason == Reason::DrainFailed
            && (subject.has_drain_limit()
                || new.blocking_pod.is_some_and(paused_drain::is_forecast));
        let drained = cluster.zip(subject.machine).filter(|_| gives_up);
        entry.paused_drain = drained.map(|(c, m)| paused_drain::digest(c, m));
    }
    progress::record(status, operation, new);
    if status.superseded || cluster.is_some_and(|c| operation.is_superseded(c)) {
        // The machines that the operation leaves to its successor are not done.
        let done = progress::names(&status.machines, progress::is_done);
        status.progress = Some(format!("{}/{}", done.len(), status.machines.len()));
    }
    if !requests::obeys_schedule(operation)
        && let Some(closed) = closed
    {
        let ignored = match closed.reason {
            Reason::RolloutPaused => "spec.rollout.paused",
            _ => "the closed maintenance window",
        };
        status.notice =
            format!("this operation ignores {ignored}, which delays only automatic rollouts");
    }
}
