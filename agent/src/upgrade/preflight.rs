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
        let (mut blocked, mut pulling) = (None::<Obstacle>, None::<Obstacle>);
        for (result, name) in join_all(checks).await.into_iter().zip(batch) {
            let Err(Obstacle {
                reason, message, ..
            }) = result
            else {
                passed.insert(name.clone());
                continue;
            };
            let first = match reason {
                Reason::PullingInstaller => &mut pulling,
                _ => &mut blocked,
            };
            first.get_or_insert(Obstacle::new(reason, format!("{name}: {message}")));
        }
        if let Some(refusal) = blocked.or(pulling) {
            return Err(refusal);
        }
    }
    Ok(())
}
