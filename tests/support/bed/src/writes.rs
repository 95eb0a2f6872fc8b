//! A client that keeps writing to the Kubernetes API, to detect an outage of etcd.

use std::time::Duration;

use k8s_openapi::api::core::v1::ConfigMap;
use kube::Client;
use kube::api::{Api, Patch, PatchParams};
use serde_json::json;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::bed::objects::NAMESPACE;

/// The running client.
pub struct Writes {
    stop: CancellationToken,
    task: AbortOnDropHandle<Tally>,
}

/// The results of all writes.
#[derive(Debug, Default)]
pub struct Tally {
    /// The number of writes.
    pub total: usize,
    /// The errors of first attempts. The API server fails a request that is in flight to an etcd
    /// member when that member stops, so each write is retried once.
    pub retried: Vec<String>,
    /// The errors of second attempts.
    pub failed: Vec<String>,
}

impl Writes {
    /// Writes once in each `period`.
    pub fn start(client: Client, period: Duration) -> Self {
        Self::with_timeout(client, period, Duration::MAX)
    }

    /// Like [`Self::start`], but an attempt that takes longer than `limit` fails.
    pub fn with_timeout(client: Client, period: Duration, limit: Duration) -> Self {
        let api: Api<ConfigMap> = Api::namespaced(client, NAMESPACE);
        let params = PatchParams::apply("writes");
        let stop = CancellationToken::new();
        let stopped = stop.clone();
        let task = tokio::spawn(async move {
            let mut tally = Tally::default();
            while !stopped.is_cancelled() {
                let next = tokio::time::sleep(period);
                tally.total += 1;
                let patch = Patch::Apply(
                    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "writes"}, "data": {"n": tally.total.to_string()}}),
                );
                for errors in [&mut tally.retried, &mut tally.failed] {
                    match tokio::time::timeout(limit, api.patch("writes", &params, &patch)).await {
                        Ok(Ok(_)) => break,
                        Ok(Err(error)) => errors.push(error.to_string()),
                        Err(elapsed) => errors.push(elapsed.to_string()),
                    }
                }
                next.await;
            }
            tally
        });
        Self {
            stop,
            task: AbortOnDropHandle::new(task),
        }
    }

    /// Waits for the write in flight, and stops.
    pub async fn finish(self) -> Result<Tally, tokio::task::JoinError> {
        self.stop.cancel();
        self.task.await
    }
}
