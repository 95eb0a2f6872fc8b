//! The last step of a Kubernetes upgrade: apply Talos' manifests and wait for their workloads.
//!
//! Kubernetes cannot finish the update of a DaemonSet such as kube-proxy while a worker is powered off. The step then
//! waits five minutes, and completes with a note.

use ichor_api::TalosMachine;
use ichor_api::conditions::NODE_READY;
use ichor_api::kubernetes::UnappliedManifest;
use ichor_api::obstacle::Obstacle;
use ichor_api::operation::OperationPhase::{Complete, Paused, Pending, Running};
use ichor_fleet::requests;
use ichor_rollout::Wait;
use ichor_rules::deletion::list;
use ichor_text::count;

use super::{Stop, Upgrade};
use crate::engine::Outcome;
use crate::probe::health;
use crate::procedures::kubernetes::connect;
use crate::rollout::progress;
use crate::runtime::failpoint;
use crate::runtime::time::{self, minutes};
use crate::runtime::timers::Timers;
use crate::status::write;
use crate::upgrade::kubernetes::bootstrap::{Admin, Applied, ManifestError};
use ichor_api::reason::Reason;

/// The length of `status.kubernetes.unappliedManifests`.
const REPORTED: usize = 100;

/// The applied workloads, and how long each has made no progress. A restarted agent applies again.
pub struct AppliedManifests(Applied, Timers<String>);

fn failed(error: ManifestError) -> Obstacle {
    Obstacle::new(
        Reason::ManifestFailed,
        format!("cannot apply Talos' manifests: {error}. The agent keeps retrying"),
    )
}

impl Upgrade<'_> {
    /// Returns `Outcome::Again` while a workload is being updated.
    pub(super) async fn apply_manifests(&mut self) -> Result<Outcome, Stop> {
        let settings = &self.ctx.settings;
        let mut waiting = self.manifests.lock().await;
        let AppliedManifests(applied, mut timers) = match waiting.take() {
            Some(manifests) => manifests,
            None => AppliedManifests(
                Box::pin(self.apply()).await?,
                Timers::new(settings.timer_gap()),
            ),
        };
        let unfinished = applied.unfinished().await.map_err(failed)?;
        let stalled_for = unfinished
            .as_ref()
            .and_then(|workload| timers.note(workload, true, self.ctx.clock.now()));
        if applied.is_partial && stalled_for.is_none_or(|time| time >= settings.retry * 2) {
            // The step has begun, so it no longer waits for a window or a health check.
            let _admitted = self.admit().await?;
            *waiting = Some(AppliedManifests(Box::pin(self.send(false)).await?, timers));
            return Ok(Outcome::Again);
        }
        let Some(workload) = unfinished else {
            return self.complete(applied.unapplied, None).await;
        };
        if stalled_for < Some(settings.configuration_boot) {
            *waiting = Some(AppliedManifests(applied, timers));
            let message = format!("waiting for {workload}");
            self.report(Running, Reason::ApplyingManifests, &message)
                .await?;
            return Ok(Outcome::Again);
        }
        let problem = format!(
            "{workload} has made no progress for {}",
            minutes(settings.configuration_boot)
        );
        // A DaemonSet cannot finish while a machine is down that the upgrade does not include.
        let is_down = |m: &TalosMachine| m.is_past_leave() || !m.is(NODE_READY);
        if self.included().count() < self.machines.len() || self.absent.iter().any(is_down) {
            return self.complete(applied.unapplied, Some(problem)).await;
        }
        // An automatic upgrade needs no consent to finish once the workload has recovered.
        let phase = if self.operation.is_automatic() {
            *waiting = Some(AppliedManifests(applied, timers));
            Pending
        } else {
            Paused
        };
        Ok(self.report(phase, Reason::ManifestFailed, &problem).await?)
    }

    async fn apply(&self) -> Result<Applied, Obstacle> {
        let _admitted = self.pass_gates().await?;
        let managed = self.ctx.credentials.kubernetes(self.cluster).await;
        let managed = managed.map_err(|error| failed(error.into()))?;
        let failures = health::failures(&managed, self.cluster).await;
        let change = requests::change(&self.operation, Some(self.cluster), time::now());
        if let Some(failed) = failures
            .iter()
            .find(|check| !change.ignores(&check.stored.digest))
        {
            return Err(Obstacle::from(&Wait::HealthCheck(failed.clone())));
        }
        self.send(true).await
    }

    async fn send(&self, defers_dns: bool) -> Result<Applied, Obstacle> {
        let (_, talos) = connect(self.ctx, self.cluster, self.first_control_plane()?).await?;
        let admin = Admin::connect(self.ctx, self.cluster, &talos)
            .await
            .map_err(failed)?;
        let applied = admin.apply(&talos, defers_dns).await.map_err(failed)?;
        failpoint::hit("kubernetes-after-manifests");
        Ok(applied)
    }

    async fn complete(
        &self,
        mut unapplied: Vec<UnappliedManifest>,
        problem: Option<String>,
    ) -> Result<Outcome, Stop> {
        let mut sentences = vec![format!("Kubernetes was upgraded to {}", self.version)];
        let skipped = progress::names(self.operation.entries(), |m| m.skipped);
        if !skipped.is_empty() {
            sentences.push(format!("Skipped: {}", list(&skipped)));
        }
        sentences.extend(problem);
        if !unapplied.is_empty() {
            sentences.push(format!("Ichor left {} of the bootstrap manifests unchanged; see status.kubernetes.unappliedManifests", count(unapplied.len(), "object")));
        }
        unapplied.truncate(REPORTED);
        write(&self.ctx.client, &self.operation, |status| {
            status
                .kubernetes
                .get_or_insert_default()
                .unapplied_manifests = unapplied;
            progress::end(status, &self.operation, Complete, &sentences.join(". "));
        })
        .await?;
        Ok(Outcome::Done)
    }
}
