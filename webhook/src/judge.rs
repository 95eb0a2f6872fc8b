//! The clients and settings that all admission reviews share.

use std::sync::Arc;

use ichor_k8s::DirectReader;
use kube::Client;
use tokio::sync::Semaphore;
use tokio_util::task::TaskTracker;

use crate::config::{Limits, WebhookConfig};
use crate::metrics::Metrics;
use crate::users::Users;

/// State shared by all requests. It caches no cluster state: every review reads it directly.
pub struct Judge {
    pub(crate) client: Client,
    pub(crate) reader: DirectReader,
    pub(crate) users: Users,
    pub(crate) limits: Limits,
    pub(crate) metrics: Metrics,
    pub(crate) pod_name: String,
    /// Background tasks that record overrides after the response.
    pub(crate) tasks: TaskTracker,
    pub(crate) permits: Semaphore,
}

impl Judge {
    /// Creates a judge that reads cluster state with `client`.
    pub fn new(config: &WebhookConfig, client: Client, metrics: Metrics) -> Arc<Self> {
        Arc::new(Self {
            reader: DirectReader::with_deadline(client.clone(), config.limits.lookup),
            client,
            users: config.users.clone(),
            limits: config.limits,
            metrics,
            pod_name: config.pod_name.clone(),
            tasks: TaskTracker::new(),
            permits: Semaphore::new(config.limits.in_flight),
        })
    }

    /// Waits until the background tasks of all answered requests have finished.
    pub async fn settled(&self) {
        self.tasks.close();
        self.tasks.wait().await;
        self.tasks.reopen();
    }
}
