//! Lets a machine's patches go before its Talos upgrade, because a new extension may need them to boot.

use std::collections::HashMap;
use std::time::Duration;

use ichor_api::reason::Reason;
use ichor_api::{TalosCluster, TalosOperation};
use kube::ResourceExt as _;

use crate::engine::Blocked;
use crate::rollout::restarts::imminent_changes;
use crate::runtime::context::Context;

/// Since when the upgrade has waited for each machine's patches.
#[derive(Default)]
pub struct PatchWaits(HashMap<String, Duration>);

impl PatchWaits {
    /// Blocks while the patches of the machine `name` are settling or queued. The wait is bounded,
    /// because patches that keep changing never settle, and a booting machine still receives them.
    pub fn check(
        &mut self,
        ctx: &Context,
        cluster: &TalosCluster,
        operation: &TalosOperation,
        name: &str,
    ) -> Result<(), Blocked> {
        if !operation.installs_talos() || operation.spec.rollback.is_some() {
            return Ok(());
        }
        let watched = ctx.watched_in(cluster);
        let all: Vec<_> = watched.iter().map(AsRef::as_ref).collect();
        let machine = all
            .iter()
            .find(|m| m.name_any() == name && m.pending_installation().is_none());
        if machine.is_none_or(|m| imminent_changes(ctx, cluster, m, &all).is_empty()) {
            return Ok(());
        }
        let now = ctx.clock.now();
        if now >= *self.0.entry(name.to_owned()).or_insert(now) + ctx.settings.return_wait {
            return Ok(());
        }
        Err(Blocked::new(
            Reason::Queued,
            format!("waiting for the patches of {name}, which are applied before its upgrade"),
        ))
    }
}
