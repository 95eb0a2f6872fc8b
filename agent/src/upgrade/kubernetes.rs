//! Orders the steps of a Kubernetes upgrade.
//!
//! Each step that changes machines is an ordinary rollout: it fills `status.machines`, and the
//! runner calls [`advance`] when they have all finished.
//!
//! | Step | Action |
//! |---|---|
//! | `Preflight` | Checks every machine, and then pulls all images on all machines. Changes nothing. |
//! | `APIServer` | Upgrades the API servers one at a time. |
//! | `Controllers` | Upgrades the controller manager, scheduler and kube-proxy image. Only an earlier release enters this step. |
//! | `Kubelet` | Upgrades control planes, one worker, and then the rest. A control plane gets its remaining images too. |
//! | `Manifests` | Applies Talos' manifests, and waits for their pods: first Flannel and kube-proxy, and then CoreDNS. |
//!
//! A machine has finished a step when its components have been ready with the new version for five seconds. After the
//! upgrade of a control plane's kubelet, the agent waits up to 30 seconds for the static pods to restart.
//!
//! Windows, pauses, health checks and the delay apply to each machine in each step. `kubectl ichor status` counts the
//! API server and the kubelet of each machine, such as 7 steps for three control planes and a worker.
//!
//! A control plane with an older minor version that is being removed blocks the upgrade until it has left etcd. An
//! upgrade to another version starts again with the first control plane, which waits while another one is broken. The
//! user must then skip the machines before the broken one, or fix its image with `talosctl`.

mod bootstrap;
mod manifests;
mod preflight;

pub use self::manifests::AppliedManifests;

use ichor_api::kubernetes::KubernetesStep::{
    self, ApiServer, Controllers, Kubelet, Manifests, Preflight,
};
use ichor_api::obstacle::Obstacle;
use ichor_api::operation::OperationPhase::{self, Failed, Paused, Pending};
use ichor_api::{TalosCluster, TalosMachine, TalosOperation};
use ichor_fleet::requests;
use ichor_k8s::reader::ReadError;
use ichor_rules::availability::is_off;
use ichor_rules::membership::{Membership, may_be_member, membership};
use ichor_upgrade::{Version, keeps_kubelet};
use kube::ResourceExt as _;
use tokio::sync::Mutex;

use crate::engine::Outcome;
use crate::engine::rollout::Rollout;
use crate::engine::steps::next_probe;
use crate::error::PassError;
use crate::procedures::kubernetes::components;
use crate::rollout::progress::{self, describe, end};
use crate::rollout::{gates, skips};
use crate::runtime::context::Context;
use crate::runtime::failpoint;
use crate::runtime::time::{self, elapsed, minutes};
use crate::safeguards::mode::{self, Admitted, Work};
use crate::status::write;
use ichor_api::conditions::BlockedReason;
use ichor_api::reason::Reason;

/// An upgrade while none of its machines is in flight.
struct Upgrade<'a> {
    ctx: &'a Context,
    rollout: &'a dyn Rollout,
    manifests: &'a Mutex<Option<AppliedManifests>>,
    operation: TalosOperation,
    cluster: &'a TalosCluster,
    version: Version,
    /// Control planes first.
    machines: Vec<TalosMachine>,
    /// The machines that are being removed or may be off. Their Nodes still exist.
    absent: Vec<TalosMachine>,
}

#[derive(derive_more::From)]
enum Stop {
    Blocked(Obstacle),
    Read(ReadError),
    Write(kube::Error),
}

/// Runs the work between two rollouts, and then begins the next step or ends the operation.
pub async fn advance(
    ctx: &Context,
    rollout: &dyn Rollout,
    manifests: &Mutex<Option<AppliedManifests>>,
    operation: &TalosOperation,
    cluster: Option<&TalosCluster>,
) -> Result<Outcome, PassError> {
    let version = operation
        .kubernetes_target()
        .unwrap_or_default()
        .parse::<Version>();
    let (phase, message) = match (cluster.filter(|c| !c.is_being_deleted()), version) {
        (None, _) => (
            Failed,
            "the TalosCluster does not exist or is being deleted".to_owned(),
        ),
        (_, Err(error)) => (Failed, error.to_string()),
        (Some(cluster), _) if skips::is_superseded(operation, cluster) => (
            OperationPhase::Canceled,
            "the upgrade ended early, because it is held or its target has changed".to_owned(),
        ),
        (Some(cluster), Ok(version)) => {
            let mut upgrade = Upgrade {
                ctx,
                rollout,
                manifests,
                operation: operation.clone(),
                cluster,
                version,
                machines: Vec::new(),
                absent: Vec::new(),
            };
            let run = Box::pin(upgrade.run());
            let result = ctx.stopping.run_until_cancelled(run).await;
            return match result {
                Some(Ok(outcome)) => Ok(outcome),
                Some(Err(Stop::Read(error))) => Err(error.into()),
                Some(Err(Stop::Write(error))) => Err(error.into()),
                Some(Err(Stop::Blocked(why))) => {
                    Ok(upgrade.report(Pending, why.reason, &why.message).await?)
                }
                None => Ok(Outcome::After(ctx.settings.retry)),
            };
        }
    };
    write(&ctx.client, operation, |status| {
        // A machine that has finished an earlier step still has the old kubelet.
        let step = status.kubernetes.as_ref().map(|own| own.step);
        if phase == OperationPhase::Canceled && matches!(step, Some(ApiServer | Controllers)) {
            status.machines.iter_mut().for_each(|m| m.skipped = true);
        }
        end(status, operation, phase, &message);
    })
    .await?;
    Ok(Outcome::Done)
}

impl Upgrade<'_> {
    async fn run(&mut self) -> Result<Outcome, Stop> {
        let (ctx, operation) = (self.ctx, &self.operation);
        if requests::hold(operation).is_some() || requests::is_pause_requested(operation) {
            write(&ctx.client, operation, |status| {
                progress::summarize(status, operation, None);
            })
            .await?;
            return Ok(Outcome::After(ctx.settings.retry));
        }
        if let Some(held) = crate::safeguards::mode::after_migration(self.cluster, operation) {
            return Err(held.into());
        }
        let status = operation.status.clone().unwrap_or_default();
        let limit = ctx.settings.hold_after;
        if !operation.is_automatic()
            && status
                .blocked_since
                .is_some_and(|since| elapsed(&since) >= limit)
        {
            let message = format!(
                "paused after being blocked for {}: {}",
                minutes(limit),
                status.message
            );
            return Ok(self.report(Paused, Reason::Held, &message).await?);
        }
        let step = operation.kubernetes_step();
        if step == Preflight {
            // The wait for a maintenance window needs no list of machines.
            gates::check_schedule(&self.operation, self.cluster)?;
        }
        self.read_machines().await?;
        let operation = &self.operation;
        let mut from = status.kubernetes.unwrap_or_default().from;
        // Machines may have joined since the step began, or a user may have withdrawn a skip.
        let mut names = self.names(step);
        names.retain(|name| {
            operation
                .entry(name)
                .is_none_or(|m| m.skipped && !operation.skips(name))
        });
        let next = match step {
            _ if !names.is_empty() => step,
            Preflight => {
                from = Box::pin(self.preflight()).await?.to_string();
                ApiServer
            }
            // A new kubelet restarts the controllers anyway.
            ApiServer | Controllers => Kubelet,
            Kubelet => Manifests,
            KubernetesStep::Unknown => {
                return Err(Obstacle::preflight("a newer release of Ichor began this step").into());
            }
            Manifests => return Box::pin(self.await_manifests()).await,
        };
        if next != step {
            if step <= ApiServer {
                self.check_skew(&from)?;
            }
            names = self.names(next);
        }
        write(&ctx.client, &self.operation, |status| {
            let progress = status.kubernetes.get_or_insert_default();
            (progress.step, progress.from) = (next, from);
            status
                .machines
                .retain(|m| next == Manifests || (next == step && !names.contains(&m.name)));
            let done = status.machines.len();
            status
                .machines
                .extend(names.into_iter().map(progress::pending));
            status.progress = Some(format!("{done}/{}", status.machines.len()));
            progress::summarize(status, &self.operation, None);
        })
        .await?;
        failpoint::hit("kubernetes-after-step");
        Ok(Outcome::Again)
    }

    async fn read_machines(&mut self) -> Result<(), ReadError> {
        let namespace = self.cluster.namespace().unwrap_or_default();
        let name = self.cluster.name_any();
        let all = self.ctx.reader.machines_of(&namespace, &name).await?;
        self.machines = all
            .iter()
            .filter(|m| may_be_member(m) && !is_off(m))
            .filter(|m| !keeps_kubelet(self.cluster, m, &self.version))
            .cloned()
            .collect();
        requests::change(&self.operation, None, time::now()).sort(&mut self.machines, None, &[]);
        self.absent = all
            .iter()
            .filter(|m| m.is_being_deleted() || is_off(m))
            .cloned()
            .collect();
        Ok(())
    }

    /// Polls the workloads here, because each new pass would list all machines.
    async fn await_manifests(&mut self) -> Result<Outcome, Stop> {
        let began = self.ctx.clock.now();
        loop {
            let outcome = Box::pin(self.apply_manifests()).await?;
            if outcome != Outcome::Again
                || !next_probe(self.ctx, began).await
                || self.ctx.has_new_input(&self.operation, Some(self.cluster))
            {
                return Ok(outcome);
            }
        }
    }

    /// The machines that `step` changes.
    fn names(&self, step: KubernetesStep) -> Vec<String> {
        let changed = self
            .machines
            .iter()
            .filter(|m| !components(step, m.is_control_plane()).is_empty());
        changed.map(TalosMachine::name_any).collect()
    }

    /// The machines that no user has skipped.
    fn included(&self) -> impl Iterator<Item = &TalosMachine> {
        self.machines
            .iter()
            .filter(|m| !self.operation.skips(&m.name_any()))
    }

    fn first_control_plane(&self) -> Result<&TalosMachine, Obstacle> {
        let first = self.included().find(|m| m.is_control_plane());
        first.ok_or_else(|| Obstacle::preflight("the upgrade includes no approved control plane"))
    }

    /// No component may have a newer minor version than any API server.
    fn check_skew(&self, from: &str) -> Result<(), Obstacle> {
        let is_outdated = |m: &&TalosMachine| {
            let reported = m
                .status
                .as_ref()
                .and_then(|s| s.api_server_version.as_deref());
            let version = reported.unwrap_or(from).parse::<Version>();
            !version.is_ok_and(|version| version.minor() == self.version.minor())
        };
        let may_serve =
            |m: &&TalosMachine| m.is_control_plane() && membership(m) == Membership::Leaving;
        if let Some(machine) = self.absent.iter().filter(may_serve).find(is_outdated) {
            let message = format!(
                "waiting for the removal of control plane {}, because every API server must run {} before any other component",
                machine.name_any(),
                self.version.minor()
            );
            return Err(Obstacle::new(BlockedReason::Yielded, message));
        }
        let is_left_behind = |m: &&TalosMachine| {
            m.is_control_plane() && self.operation.skips(&m.name_any()) && is_outdated(m)
        };
        self.machines.iter().find(is_left_behind).map_or(Ok(()), |machine| {
            Err(Obstacle::preflight(format!(
                "control plane {} cannot be skipped, because every API server must run {} before any other component. \
                 Remove the machine, or repair it and delete its name from the annotation {}",
                machine.name_any(), self.version.minor(), ichor_api::names::SKIP
            )))
        })
    }

    /// The gates of the steps that start no machine.
    async fn pass_gates(&self) -> Result<Admitted, Obstacle> {
        gates::check_schedule(&self.operation, self.cluster)?;
        self.admit().await
    }

    async fn admit(&self) -> Result<Admitted, Obstacle> {
        let namespace = self.cluster.namespace().unwrap_or_default();
        let admitted =
            mode::admit_disruption(self.ctx, &namespace, &self.cluster.name_any(), Work::New).await;
        Ok(admitted?)
    }

    async fn report(
        &mut self,
        phase: OperationPhase,
        reason: Reason,
        message: &str,
    ) -> kube::Result<Outcome> {
        let operation = &self.operation;
        self.operation = write(&self.ctx.client, operation, |status| {
            status.operation = operation.spec.operation().map(str::to_owned);
            status.kubernetes.get_or_insert_default();
            describe(status, operation, phase, reason, message);
        })
        .await?;
        let is_pulling = reason == Reason::PullingImages;
        Ok(Outcome::After(
            self.ctx.settings.retry / if is_pulling { 6 } else { 1 },
        ))
    }
}
