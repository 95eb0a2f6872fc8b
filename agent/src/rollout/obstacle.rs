//! Keeps the cause of a rollout's wait on record until that cause is gone.

use ichor_api::obstacle::Obstacle;
use ichor_api::reason::{Reason, Remedy};
use ichor_api::{TalosCluster, TalosOperation};
use ichor_fleet::Request;
use ichor_rollout::Gate;

use super::admission::Admission;
use super::survey::Reads;
use crate::runtime::context::Context;
use crate::runtime::time::stamp;

/// The value of `status.obstacle`. `refusal` is why the next machine cannot start now.
pub async fn find(
    ctx: &Context,
    operation: &TalosOperation,
    cluster: &TalosCluster,
    refusal: Option<&Obstacle>,
) -> Option<Box<Obstacle>> {
    let stored = operation.obstacle();
    if let Some(gate) = refusal.filter(|refusal| is_gate(refusal)) {
        return gate.record(stored, stamp());
    }
    let stored = stored?;
    let remains = match refusal.map(|refusal| refusal.reason) {
        // The gate lets each retry of the backup through.
        _ if stored.reason == Reason::BackupUnavailable => {
            cluster.requires_upgrade_backup()
                && cluster
                    .last_backup()
                    .is_none_or(|last| Some(&last.taken_at) < stored.since.as_ref())
        }
        Some(Reason::WindowClosed) => match recheck(ctx, operation, cluster).await.err()? {
            gate if is_gate(&gate) => return gate.record(Some(stored), stamp()),
            _ => true,
        },
        // These checks come before the gates, and a restarted agent repeats them.
        Some(Reason::PullingInstaller | Reason::NodeUnknown) => true,
        _ => false,
    };
    remains.then(|| Box::new(stored.clone()))
}

fn is_gate(refusal: &Obstacle) -> bool {
    matches!(
        refusal.reason.remedy(),
        Some(Remedy::FixGate | Remedy::AllowDowntime)
    )
}

/// Evaluates the gates of the next machine, although the window is closed.
async fn recheck(
    ctx: &Context,
    operation: &TalosOperation,
    cluster: &TalosCluster,
) -> Result<(), Obstacle> {
    let mut admission =
        Admission::read(ctx, cluster, Request::Stored(operation), Reads::Cached).await?;
    match admission.fleet().candidates().pop() {
        Some(at) => admission
            .decide(at, |fleet| fleet.assess(at).without(Gate::Window))
            .await
            .map(drop),
        None => Ok(()),
    }
}
