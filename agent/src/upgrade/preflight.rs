//! Checks every machine of a Talos upgrade, and pulls its installer, before the first one is drained.

use std::collections::HashSet;

use futures::future::join_all;
use ichor_api::obstacle::Obstacle;
use ichor_api::{TalosCluster, TalosOperation};
use ichor_fleet::requests;

use crate::engine::rollout::{Rollout, Subject};
use crate::procedures::reboot::prepare;
use crate::rollout::progress::{self};
use crate::rollout::survey::Survey;
use crate::runtime::context::Context;
use crate::runtime::time;
use ichor_api::reason::Reason;

/// The most machines that pull at the same time.
const PARALLEL: usize = 16;

pub async fn check(
    ctx: &Context,
    rollout: &dyn Rollout,
    passed: &mut HashSet<String>,
    operation: &TalosOperation,
    cluster: &TalosCluster,
    survey: &Survey,
) -> Result<(), Obstacle> {
    let has_started = operation
        .status
        .as_ref()
        .is_some_and(|status| status.started_at.is_some());
    // The repair of one machine must not wait for the others.
    let is_rollback = operation.spec.rollback.is_some();
    if !operation.installs_talos()
        || is_rollback
        || has_started
        || requests::pause(operation, Some(cluster), time::now()).is_some()
    {
        return Ok(());
    }
    let waiting = progress::names(operation.entries(), |m| {
        !m.phase.is_over() && !passed.contains(&m.name)
    });
    for batch in waiting.chunks(PARALLEL) {
        let mut checks = Vec::new();
        for name in batch {
            let subject = Subject {
                operation,
                name,
                machine: survey.machine(name),
                cluster: Some(cluster),
            };
            checks.push(Box::pin(prepare(ctx, rollout, subject)));
        }
        let mut refusals = Vec::new();
        for (result, name) in join_all(checks).await.into_iter().zip(batch) {
            if let Err(why) = result {
                refusals.push(on_machine(name, why));
            } else {
                passed.insert(name.clone());
            }
        }
        // A blocker wins over a pull: `false` sorts first, and the first of equal keys is returned.
        let is_pulling = |why: &Obstacle| why.reason == Reason::PullingInstaller;
        if let Some(refusal) = refusals.into_iter().min_by_key(is_pulling) {
            return Err(refusal);
        }
    }
    Ok(())
}

/// Names the machine whose check has failed.
pub fn on_machine(name: &str, why: Obstacle) -> Obstacle {
    Obstacle::new(why.reason, format!("{name}: {}", why.message))
}
