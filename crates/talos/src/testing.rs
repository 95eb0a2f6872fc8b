//! Calls that only tests make.

use std::time::Duration;

use ichor_lock::Permit;

use crate::error::Kind;
use crate::model::Platform;
use crate::proto::machine;
use crate::{CallError, TalosClient};

impl TalosClient {
    /// Like [`Self::platform_of`], but reads the version first.
    pub async fn platform(&self) -> Result<Platform, CallError> {
        self.platform_of(&self.version().await?).await
    }

    /// Bootstraps the cluster's etcd on this node. Calling it on two nodes creates two clusters.
    pub async fn bootstrap(&self, permit: Permit<'_>, deadline: Duration) -> Result<(), CallError> {
        let mut machine = self.machine();
        let message = machine::BootstrapRequest::default();
        self.once(
            permit,
            (Kind::Works, "Bootstrap"),
            deadline,
            message,
            async |request| machine.bootstrap(request).await.map(drop),
        )
        .await
    }
}
