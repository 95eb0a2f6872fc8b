//! Elects the leading agent replica, using the cluster lock's protocol on a separate Lease.
//!
//! Leader election only avoids duplicate work. The cluster lock keeps two leaders safe.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use ichor_lock::clock::Clock;
use ichor_lock::protocol::{self, Observation};
use ichor_lock::{LeaseError, LeaseRecord, LeaseStore, LeaseWrite};
use ichor_rules::etcd::database::reports_no_space;
use prometheus_client::metrics::gauge::Gauge;
use tokio_util::sync::CancellationToken;

use crate::runtime::lease::KubeLease;
use crate::runtime::replica::Replica;

/// Name of the agent's election Lease.
pub const LEASE: &str = "ichor-agent";

/// Campaigns for, holds and gives up leadership.
pub struct Election {
    lease: KubeLease,
    me: String,
    duration: Duration,
    renew: Duration,
    clock: Arc<dyn Clock>,
    seen: Option<Observation>,
    /// Reports whether etcd rejects the writes for lack of space. No status can say that.
    etcd_full: Gauge,
}

impl Election {
    /// Creates an election with the UID of the replica's pod as the candidate's identity.
    pub fn new(replica: &Replica) -> Self {
        let client = replica.election_client.clone();
        Self {
            lease: KubeLease::election(client, &replica.instance.pod_namespace, LEASE),
            me: replica.instance.pod_uid.clone(),
            duration: replica.settings.election_duration,
            renew: replica.settings.election_renew,
            clock: replica.clock.clone(),
            seen: None,
            etcd_full: replica.metrics.etcd_full.clone(),
        }
    }

    fn note(&self, result: Result<bool, LeaseError>) -> Result<bool, LeaseError> {
        let is_full = result
            .as_ref()
            .is_err_and(|error| reports_no_space(&error.to_string()));
        self.etcd_full.set(is_full.into());
        result
    }

    fn write(&self, holder: Option<&str>, transitions: i64, acquired: bool) -> LeaseWrite {
        LeaseWrite {
            holder: holder.map(str::to_owned),
            duration_seconds: i32::try_from(self.duration.as_millis().div_ceil(1000))
                .unwrap_or(i32::MAX)
                .max(1),
            transitions: i32::try_from(transitions).unwrap_or(i32::MAX),
            acquired,
            annotations: std::collections::BTreeMap::default(),
        }
    }

    fn expired(&mut self, record: &LeaseRecord) -> bool {
        let now = self.clock.now();
        self.seen = protocol::observe(self.seen.take(), Some(record), now);
        // Cap the Lease's duration, so that a manually written Lease cannot block elections
        // forever.
        let lasts = record
            .duration
            .unwrap_or(self.duration)
            .min(self.duration.max(Duration::from_mins(1)));
        self.seen
            .as_ref()
            .is_some_and(|seen| now.saturating_sub(seen.since) >= lasts)
    }

    /// Adds a timeout, so that an unresponsive API server cannot stall a leader beyond its Lease or
    /// delay a candidate's next attempt.
    async fn answered<T>(
        &self,
        call: impl Future<Output = Result<T, LeaseError>>,
    ) -> Result<T, LeaseError> {
        let timed_out = |_| LeaseError::Unknown(format!("timed out after {:?}", self.renew));
        let answer = tokio::time::timeout(self.renew, call).await;
        answer.map_err(timed_out)?
    }

    /// Makes one attempt to acquire leadership.
    async fn try_lead(&mut self) -> Result<bool, LeaseError> {
        let Some(record) = self.answered(self.lease.get()).await? else {
            let write = self.write(Some(&self.me), 0, true);
            self.answered(self.lease.create(&write)).await?;
            return Ok(true);
        };
        let free = record.held_by().is_none_or(|holder| holder == self.me) || self.expired(&record);
        if !free {
            return Ok(false);
        }
        let write = self.write(Some(&self.me), record.transitions + 1, true);
        self.answered(self.lease.replace(&record.resource_version, &write))
            .await?;
        Ok(true)
    }

    /// Waits until this replica leads. Returns `false` if `stop` is canceled first.
    pub async fn campaign(&mut self, stop: &CancellationToken) -> bool {
        // A leader that makes way for a drain must not leave that drain waiting for the next attempt.
        let mut releases = self.lease.releases().boxed();
        loop {
            let result = self.try_lead().await;
            match self.note(result) {
                Ok(true) => return true,
                Ok(false) | Err(LeaseError::Conflict) => {}
                Err(error) => {
                    tracing::warn!(error = %error, "failed to acquire the leader election Lease");
                }
            }
            tokio::select! {
                () = stop.cancelled() => return false,
                Some(()) = releases.next() => {}
                () = tokio::time::sleep(self.renew) => {}
            }
        }
    }

    /// Renews the Lease until leadership is lost or `stop` is canceled.
    pub async fn hold(&mut self, stop: &CancellationToken) {
        let mut renewed = self.clock.now();
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                () = tokio::time::sleep(self.renew) => {}
            }
            let sent = self.clock.now();
            match self.note(self.answered(self.renew_once()).await) {
                Ok(true) => renewed = sent,
                Ok(false) => {
                    tracing::warn!("lost leadership to another replica");
                    return;
                }
                Err(error) => tracing::warn!(error = %error, "failed to renew leadership"),
            }
            if self.clock.now().saturating_sub(renewed) >= self.duration.mul_f64(0.8) {
                tracing::warn!("giving up leadership because the Lease was not renewed in time");
                return;
            }
        }
    }

    async fn renew_once(&self) -> Result<bool, LeaseError> {
        let Some(record) = self.held().await? else {
            return Ok(false);
        };
        let write = self.write(Some(&self.me), record.transitions, false);
        match self.lease.replace(&record.resource_version, &write).await {
            Err(LeaseError::Conflict) => Ok(self.held().await?.is_some()),
            written => written.map(|_| true),
        }
    }

    /// The Lease, if this replica holds it.
    async fn held(&self) -> Result<Option<LeaseRecord>, LeaseError> {
        let record = self.lease.get().await?;
        Ok(record.filter(|record| record.held_by() == Some(self.me.as_str())))
    }

    /// Releases the Lease, so that another replica need not wait for it to expire.
    pub async fn resign(&mut self) {
        if let Ok(Some(record)) = self.answered(self.held()).await {
            let write = self.write(None, record.transitions, false);
            let _ = self
                .answered(self.lease.replace(&record.resource_version, &write))
                .await;
        }
    }
}
