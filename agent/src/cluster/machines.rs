//! Reads the few machines that work on one machine depends on, whatever the size of the cluster.
//!
//! The cache only suggests names. Every returned object comes from the API server.

use std::sync::Arc;

use ichor_api::TalosMachine;
use ichor_k8s::reader::{FreshMachines, ReadError};
use ichor_machine_config::{boot, on_record};
use kube::ResourceExt as _;

use crate::runtime::context::Context;

/// The control planes and `target`.
pub(crate) async fn related(
    ctx: &Context,
    namespace: &str,
    cluster: &str,
    target: &str,
) -> Result<FreshMachines, ReadError> {
    ctx.reader
        .control_planes_and(namespace, cluster, &[target.to_owned()])
        .await
}

/// Like [`related`], but all machines if the boot would change the configuration of `target`: the
/// same change may have failed on any of them.
pub(crate) async fn for_reboot(
    ctx: &Context,
    namespace: &str,
    cluster: &str,
    target: &str,
) -> Result<FreshMachines, ReadError> {
    let machines = related(ctx, namespace, cluster, target).await?;
    let machine = machines.iter().find(|m| m.name_any() == target);
    if machine.is_some_and(|m| m.waits_for_boot() || !boot::in_flight(on_record(m)).is_empty()) {
        return ctx.reader.machines_of(namespace, cluster).await;
    }
    Ok(machines)
}

/// The cached machines of `cluster` other than `target`.
pub(super) fn cached_others(
    ctx: &Context,
    namespace: &str,
    cluster: &str,
    target: &str,
) -> Vec<Arc<TalosMachine>> {
    let mut machines = ctx.watched();
    machines.retain(|m| {
        m.metadata.namespace.as_deref() == Some(namespace)
            && m.spec.cluster_ref.name == cluster
            && m.metadata.name.as_deref() != Some(target)
    });
    machines
}
