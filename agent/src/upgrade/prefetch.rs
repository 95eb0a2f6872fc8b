//! Pulls the images of the next Kubernetes upgrade while a Talos upgrade runs. Failures are left to
//! the preflight of the Kubernetes upgrade, which pulls the same images again.

use std::collections::BTreeMap;

use ichor_api::conditions::READY;
use ichor_api::operation::OperationPhase::{Complete, Pending};
use ichor_api::upgrade::Component;
use ichor_api::{TalosCluster, TalosMachine, TalosOperation};
use kube::ResourceExt as _;

use crate::engine::pull::Pull;
use crate::engine::state::Slot;
use crate::probe::components;
use crate::procedures::kubernetes::{connect, retagged};
use crate::runtime::context::Context;

/// The one attempt for each control plane. A worker needs only two small images.
#[derive(Default)]
pub struct Prefetch(BTreeMap<String, Slot<Pull>>);

impl Prefetch {
    /// Starts a pull on one idle control plane, if another machine is rebooting.
    pub async fn start(
        &mut self,
        ctx: &Context,
        operation: &TalosOperation,
        cluster: &TalosCluster,
    ) -> Option<()> {
        cluster
            .target_version(Component::Kubernetes)
            .filter(|_| operation.installs_talos() && operation.is_automatic())?;
        let mut entries = operation.entries().iter();
        entries.find(|m| m.boot_id.is_some() && !m.phase.is_over())?;
        let all = ctx.watched_in(cluster);
        // The last machine goes first, so that its own reboot does not interrupt the pull.
        let machine: &TalosMachine = operation
            .entries()
            .iter()
            .rev()
            .filter(|entry| {
                matches!(entry.phase, Pending | Complete)
                    && !entry.skipped
                    && !self.0.contains_key(&entry.name)
            })
            .find_map(|entry| {
                all.iter()
                    .find(|m| m.is_control_plane() && m.name_any() == entry.name && m.is(READY))
            })?;
        let pull = self.0.entry(machine.name_any()).or_default().clone();
        let plan = ichor_upgrade::plan(cluster, all.iter().map(AsRef::as_ref));
        let version = &plan.hops_of(Component::Kubernetes).next()?.to;
        let (_, talos) = connect(ctx, cluster, machine).await.ok()?;
        let images = retagged(&components::enabled(&talos).await.ok()?, version);
        Pull::of(pull, images)
            .await
            .start(ctx, &talos, operation)
            .await;
        Some(())
    }
}
