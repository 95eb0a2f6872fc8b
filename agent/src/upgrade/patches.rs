//! Limits how long a Talos upgrade waits for a machine's patches.
//!
//! The limit is `--return-wait`. Blocked patches are not awaited, and a rollback awaits none.

use std::collections::HashMap;
use std::time::Duration;

use ichor_api::obstacle::Obstacle;
use ichor_api::{TalosCluster, TalosOperation};
use ichor_fleet::patch::Patching;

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
    ) -> Result<(), Obstacle> {
        let watched = ctx.watched_in(cluster);
        let all: Vec<_> = watched.iter().map(AsRef::as_ref).collect();
        let patching = Patching {
            cluster,
            patches: &ctx.patches().unwrap_or_default(),
            all: &all,
            now: crate::runtime::time::now(),
        };
        let Some(wait) = patching.before_upgrade(operation, name) else {
            return Ok(());
        };
        let now = ctx.clock.now();
        if now >= *self.0.entry(name.to_owned()).or_insert(now) + ctx.settings.return_wait {
            return Ok(());
        }
        Err(Obstacle::from(&wait))
    }
}
