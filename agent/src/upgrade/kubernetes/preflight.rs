//! Checks every machine and pulls its images before anything changes. Needs no lock.
//!
//! The upgrade waits, and continues once the cause is fixed, if:
//! - `extraArgs` or `featureGates` name a flag, feature gate, admission plugin or API version that the new version
//!   removes, or give a locked feature gate the wrong value.
//! - Talos rejects the configuration with the new images in a dry run. A dry run without a result causes the Event
//!   `NotChecked`.
//! - The cluster has objects of a removed resource, or a control plane Node without an approved machine.
//! - An image cannot be pulled, has no version tag, or is pinned by a digest. For a digest, the message has the
//!   `talosctl patch` command that drops it.
//! - A machine is unreachable, has a staged configuration or runs a trial.
//! - Another control plane is cordoned, or its API server is not ready.

use std::collections::BTreeMap;

use futures::{StreamExt as _, TryStreamExt as _};
use ichor_api::TalosMachine;
use ichor_api::kubernetes::KubernetesReason::{
    ImageUnavailable, PullingImages, RemovedFeatureInUse,
};
use ichor_api::obstacle::Obstacle;
use ichor_api::operation::OperationPhase::Pending;
use ichor_k8s::DirectReader;
use ichor_rules::nodes::NodeSummary;
use ichor_text::{count, printable};
use ichor_upgrade::kubernetes::{Component, image_version, removed};
use ichor_upgrade::{Version, check_kubelet, check_kubernetes};
use kube::ResourceExt as _;

use super::{Stop, Upgrade};
use crate::probe::components::{self, Images};
use crate::probe::dry_run::{self, Verdict};
use crate::procedures::kubernetes::{Inspection, connect, pull};
use crate::runtime::seal::redact;
use crate::status::events;
use crate::upgrade::preflight::on_machine;

use crate::upgrade::kubernetes::bootstrap::Admin;
use ichor_api::reason::Reason;

/// How many machines are checked, or pull, at the same time.
const CONCURRENCY: usize = 8;

impl Upgrade<'_> {
    /// Returns the lowest version of any API server.
    pub(super) async fn preflight(&mut self) -> Result<Version, Stop> {
        // Each pull is admitted separately.
        drop(self.pass_gates().await?);
        check_kubernetes(self.included(), &self.version).map_err(Obstacle::preflight)?;
        let nodes = self.read_nodes().await?;
        self.check_control_planes(&nodes)?;
        let checks: Vec<_> = self
            .included()
            .map(|machine| Box::pin(self.inspect(machine)))
            .collect();
        let mut images: BTreeMap<String, Images> = futures::stream::iter(checks)
            .buffered(CONCURRENCY)
            .try_collect()
            .await?;

        let first = self.first_control_plane()?;
        let versions = images
            .values()
            .filter_map(|images| image_version(images.get(&Component::ApiServer)?));
        let from = versions.min().unwrap_or_else(|| self.version.clone());
        self.check_skew(&from.to_string())?;
        for node in &nodes {
            if let Ok(kubelet) = node.kubelet.parse() {
                check_kubelet(&node.name, &kubelet, &from, &self.version)
                    .map_err(Obstacle::preflight)?;
            }
        }
        self.check_apis(first, &from).await?;
        // The DaemonSet from this control plane runs on every machine.
        if let Some(proxy) = images[&first.name_any()].get(&Component::Proxy).cloned() {
            for images in images.values_mut() {
                images.insert(Component::Proxy, proxy.clone());
            }
        }

        // A retry must not hide the failure.
        let is_retry = self
            .operation
            .status
            .iter()
            .flat_map(|s| &s.conditions)
            .any(|c| c.reason == ImageUnavailable || c.reason == PullingImages);
        if !is_retry {
            let message = format!(
                "pulling the images of Kubernetes {} on {}",
                self.version,
                count(images.len(), "machine")
            );
            self.report(Pending, Reason::PullingImages, &message)
                .await?;
        }
        let pulls: Vec<_> = self
            .included()
            .map(|machine| Box::pin(self.pull(machine, &images[&machine.name_any()])))
            .collect();
        let mut pulls = futures::stream::iter(pulls);
        while let Some(batch) = pulls.by_ref().chunks(CONCURRENCY).next().await {
            let unfinished = futures::future::join_all(batch)
                .await
                .into_iter()
                .filter_map(Result::err);
            if let Some(why) = unfinished.min_by_key(|why| why.reason == Reason::PullingImages) {
                return Err(why.into());
            }
        }
        Ok(from)
    }

    async fn inspect(&self, machine: &TalosMachine) -> Result<(String, Images), Obstacle> {
        let checked = async {
            let found = Box::pin(Inspection::read(self.ctx, self.cluster, machine)).await?;
            found.check(&self.version, self.operation.is_automatic())?;
            let (old, all) = (&found.configuration, &Component::ALL);
            if let Some(new) = components::upgraded(old, &found.images, all, &self.version)? {
                self.try_out(machine, &found, &new).await?;
            }
            Ok((machine.name_any(), found.images))
        };
        checked
            .await
            .map_err(|why| on_machine(&machine.name_any(), why))
    }

    /// Asks the machine's Talos whether it accepts the `new` configuration.
    async fn try_out(
        &self,
        machine: &TalosMachine,
        found: &Inspection,
        new: &str,
    ) -> Result<(), Obstacle> {
        match dry_run::send(&found.talos, new).await {
            Verdict::Accepted => Ok(()),
            Verdict::Rejected(error) => Err(Obstacle::preflight(format!(
                "Talos rejects the images of Kubernetes {} in a dry run: {}",
                self.version,
                printable(&redact(error, &[]).to_string())
            ))),
            Verdict::NotChecked => {
                let note = "Not checked: whether Talos accepts the new images, because the dry run got no result";
                let name = machine.name_any();
                events::rollout_warning(self.ctx, &self.operation, &name, "NotChecked", note).await;
                Ok(())
            }
        }
    }

    async fn pull(&self, machine: &TalosMachine, images: &Images) -> Result<(), Obstacle> {
        let pulled = async {
            let (_, talos) = connect(self.ctx, self.cluster, machine).await?;
            let (ctx, slot) = (self.ctx, self.rollout.pull(&machine.name_any()));
            pull(ctx, &self.operation, slot, &talos, images, &self.version).await
        };
        Box::pin(pulled)
            .await
            .map_err(|why| on_machine(&machine.name_any(), why))
    }

    async fn read_nodes(&self) -> Result<Vec<NodeSummary>, Obstacle> {
        let client = self.ctx.credentials.kubernetes(self.cluster).await;
        DirectReader::new(client.map_err(Obstacle::preflight)?)
            .select(None, NodeSummary::of)
            .await
            .map_err(Obstacle::preflight)
    }

    /// An API server that Ichor does not manage would end up older than the kubelets.
    fn check_control_planes(&self, nodes: &[NodeSummary]) -> Result<(), Obstacle> {
        let machines = self.machines.iter().chain(&self.absent);
        let managed: Vec<_> = machines.filter_map(|m| m.identity().node_name).collect();
        let mut control_planes = nodes.iter().filter(|node| node.is_control_plane);
        let unmanaged = control_planes.find(|node| !managed.contains(&node.name));
        unmanaged.map_or(Ok(()), |node| {
            Err(Obstacle::preflight(format!(
                "the control plane Node {} has no approved TalosMachine, so it would not be upgraded. Approve its machine, or delete the Node if the machine is gone",
                printable(&node.name)
            )))
        })
    }

    /// Also proves that the credentials for the manifests work.
    async fn check_apis(
        &self,
        control_plane: &TalosMachine,
        from: &Version,
    ) -> Result<(), Obstacle> {
        let (_, talos) = connect(self.ctx, self.cluster, control_plane).await?;
        let admin = Admin::connect(self.ctx, self.cluster, &talos)
            .await
            .map_err(Obstacle::preflight)?;
        for resource in removed::resources(from, &self.version) {
            let has_objects = admin.has_objects(resource).await;
            if has_objects.map_err(Obstacle::preflight)? {
                let message = format!(
                    "Kubernetes {} cannot read the cluster's {resource}, so they must be deleted first",
                    self.version
                );
                return Err(Obstacle::new(RemovedFeatureInUse, message));
            }
        }
        Ok(())
    }
}
