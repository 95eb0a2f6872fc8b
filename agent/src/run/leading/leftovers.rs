//! Hands over the cluster locks that still name this pod while it is a standby: after a restart, or
//! after a term that ended during an outage. The leader would otherwise wait for them to expire.

use std::convert::Infallible;

use ichor_lock::{LeaseError, LockManager, hand_over_leftover};
use tokio::time::{sleep, timeout};

use crate::runtime::lease::KubeLease;
use crate::runtime::replica::Replica;

/// Never returns. Drop the future before a term begins.
pub async fn hand_over(replica: &Replica) -> Infallible {
    let settings = &replica.settings;
    let locks = LockManager::new(
        &replica.instance.pod_uid,
        replica.clock.clone(),
        settings.lock(),
    );
    let attempt = async || {
        let mut result = Ok::<_, LeaseError>(());
        for (lease, seen) in KubeLease::locks(&replica.election_client).await? {
            result = result.and(hand_over_leftover(&locks, &lease, &seen).await);
        }
        result
    };
    loop {
        match timeout(settings.lock().answer, attempt()).await {
            Ok(Ok(())) => return std::future::pending().await,
            Ok(Err(error)) => {
                tracing::warn!(%error, "failed to hand over this pod's cluster locks; retrying");
            }
            Err(_) => tracing::warn!("timed out handing over this pod's cluster locks; retrying"),
        }
        sleep(settings.election_renew).await;
    }
}
