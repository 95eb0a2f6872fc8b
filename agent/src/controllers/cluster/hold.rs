//! Lists the work that an etcd restore holds, and reacts when a hold starts or ends.

use ichor_api::restore::{HeldWork, HeldWorkKind};
use ichor_api::{TalosCluster, TalosClusterStatus, TalosConfigPatch, TalosMachine, TalosOperation};
use ichor_k8s::reader::ReadError;
use kube::ResourceExt as _;

use crate::controllers::config_patch::parser::Parser;
use crate::controllers::reset::is_reset;
use crate::error::PassError;
use crate::probe::node::own_namespace;
use crate::rollout;
use crate::runtime::context::Context;
use crate::safeguards::restore::{self, Assessment};
use crate::status::{activity, events, write};
use crate::upgrade::planner;

/// One restore check, ready to be written to the cluster's status.
pub(super) struct RestoreCheck {
    assessment: Assessment,
    pending: Vec<HeldWork>,
    /// The pending work wipes a machine, or gives one the keys of the cluster.
    is_irreversible: bool,
}

impl RestoreCheck {
    pub(super) async fn read(
        ctx: &Context,
        cluster: &TalosCluster,
        machines: &[TalosMachine],
    ) -> Result<Self, ReadError> {
        let assessment = restore::assess(ctx, cluster, machines).await?;
        let (pending, is_irreversible) = if assessment.may_hold(cluster) {
            pending_work(ctx, cluster, machines).await?
        } else {
            (Vec::new(), false)
        };
        Ok(Self {
            assessment,
            pending,
            is_irreversible,
        })
    }

    pub(super) fn apply(&self, status: &mut TalosClusterStatus, cluster: &TalosCluster) {
        if self.is_irreversible
            || self.pending.is_empty()
            || !self.assessment.is_brief_outage(cluster)
        {
            restore::update(status, cluster, &self.assessment, self.pending.clone());
        } else if self.assessment.has_index() {
            // Until then, the unchanged record keeps all work from starting.
            restore::update(status, cluster, &self.assessment, Vec::new());
        }
    }

    pub(super) async fn react(&self, ctx: &Context, before: &TalosCluster, after: &TalosCluster) {
        if before.restore_hold() == after.restore_hold() {
            return;
        }
        ctx.wake_machines(&after.namespace().unwrap_or_default(), &after.name_any());
        if let Some(token) = after.restore_hold() {
            events::restore_hold(ctx, after, token).await;
            // A watch from before the restore stays open and reports nothing. A new term relists.
            if self.assessment.is_restore() && !own_namespace(ctx, Some(after)).is_empty() {
                tracing::warn!(
                    "etcd was restored; restarting the controllers to refresh their watches"
                );
                ctx.step_down.notify_one();
            }
        }
    }
}

/// A restore can also bring back the deletion of a cluster, and its hold must remain releasable.
pub(super) async fn during_teardown(
    ctx: &Context,
    cluster: TalosCluster,
) -> Result<TalosCluster, PassError> {
    let (namespace, name) = (cluster.namespace().unwrap_or_default(), cluster.name_any());
    let check = async {
        let machines = ctx.reader.machines_of(&namespace, &name).await?;
        RestoreCheck::read(ctx, &cluster, &machines).await
    };
    let check = match check.await {
        // Ichor is being uninstalled.
        Err(error) if error.is_undefined() => return Ok(cluster),
        check => check?,
    };
    let written = write(&ctx.client, &cluster, |status| {
        check.apply(status, &cluster);
    })
    .await?;
    check.react(ctx, &cluster, &written).await;
    Ok(written)
}

/// Also returns whether any of the work is irreversible.
async fn pending_work(
    ctx: &Context,
    cluster: &TalosCluster,
    machines: &[TalosMachine],
) -> Result<(Vec<HeldWork>, bool), ReadError> {
    let (namespace, name) = (cluster.namespace().unwrap_or_default(), cluster.name_any());
    let operations: Vec<TalosOperation> = ctx.reader.list(&namespace, None).await?;
    // Read directly: just after a restore, the cache is stale or not filled yet.
    let mut patches: Vec<TalosConfigPatch> = ctx.reader.list(&namespace, None).await?;
    patches.retain(|patch| patch.spec.cluster_ref.name == name);
    let patches = Parser::default().parse(ctx, patches).await;
    let all: Vec<&TalosMachine> = machines.iter().collect();
    let on_machines = machines.iter().filter_map(|machine| {
        let is_new = machine.spec.join.is_some() && machine.identity().node_id.is_none();
        let kind = if !machine.has_finalizer() && !machine.spec.approved {
            return None;
        } else if machine.is_being_deleted() || cluster.is_being_deleted() {
            HeldWorkKind::Removal
        } else if is_new || activity::needs_join(machine) {
            HeldWorkKind::Join
        } else if rollout::configuration::has_pending_work(machine, &patches, &all) {
            HeldWorkKind::Configuration
        } else {
            return None;
        };
        Some((kind, machine.name_any()))
    });
    let operations = operations
        .iter()
        .filter(|o| o.spec.cluster_ref.name == name && !o.phase().is_over())
        .filter(|o| o.spec.etcd_snapshot.is_none());
    let resets = operations.clone().any(is_reset);
    let operations = operations.map(|o| (HeldWorkKind::Operation, o.name_any()));
    let upgrade =
        planner::is_pending(cluster, machines).then(|| (HeldWorkKind::Upgrade, name.clone()));
    let work = on_machines.chain(operations).chain(upgrade);
    let mut work: Vec<_> = work.map(|(kind, name)| HeldWork { kind, name }).collect();
    work.sort();
    let is_irreversible = resets
        || work
            .iter()
            .any(|w| matches!(w.kind, HeldWorkKind::Removal | HeldWorkKind::Join));
    Ok((work, is_irreversible))
}
