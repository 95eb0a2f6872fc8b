//! Keeps the serving certificate current, from Ichor's own CA or from a directory.

pub mod authority;
pub mod folder;
pub mod own;
pub mod publish;
pub mod served;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ichor_text::shell::Command;
use kube::Client;
use tokio_util::sync::CancellationToken;

pub use authority::Lifetimes;
pub use served::{Certificates, Readiness};

use crate::answer::said;
use crate::config::{SECRET, WebhookConfig};

/// A certificate error. The current certificate continues to be served.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A certificate or key that cannot be used for serving or signing.
    #[error("{what} cannot be used: {why}")]
    Unusable {
        /// The source of the certificate or key.
        what: String,
        /// What is wrong with it.
        why: String,
    },
    /// The certificate authority has not been created in this namespace yet.
    #[error(
        "Secret {0}/{SECRET} with the webhook CA does not exist. Check the Deployment that creates it: {logs}",
        logs = publisher_logs(.0)
    )]
    NoAuthority(String),
    /// A file that cannot be read.
    #[error("failed to read {path}: {source}")]
    File {
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// An API request failed.
    #[error("failed to {what}: {}", said(source))]
    Api {
        /// The attempted action.
        what: String,
        /// The cause.
        #[source]
        source: Box<kube::Error>,
    },
    /// The API request for this action timed out.
    #[error("failed to {0}: the API server did not respond within {seconds} s", seconds = API_DEADLINE.as_secs())]
    Silent(String),
}

fn unusable(what: &str, why: impl std::fmt::Display) -> TlsError {
    TlsError::Unusable {
        what: what.to_owned(),
        why: why.to_string(),
    }
}

fn publisher_logs(namespace: &str) -> Command {
    Command::new("kubectl logs")
        .namespace(namespace)
        .words("deployment/ichor-webhook-ca")
}

/// Timeout of one API request for certificate management.
const API_DEADLINE: Duration = Duration::from_secs(10);

/// Runs a request within [`API_DEADLINE`], and adds the action `what` to any error.
pub(crate) async fn ask<T>(
    what: impl FnOnce() -> String,
    call: impl Future<Output = kube::Result<T>>,
) -> Result<T, TlsError> {
    match tokio::time::timeout(API_DEADLINE, call).await {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(source)) => Err(TlsError::Api {
            what: what(),
            source: Box::new(source),
        }),
        Err(_) => Err(TlsError::Silent(what())),
    }
}

/// Where the serving certificate comes from.
#[derive(Clone, Debug)]
pub enum TlsSource {
    /// A directory with `tls.crt` and `tls.key`, such as a mounted cert-manager Secret. Changes are
    /// detected by content, because Secret volumes are updated by swapping symbolic links.
    Folder(PathBuf),
    /// A self-managed certificate authority, in a Secret that the replicas share.
    Own,
}

/// Keeps the serving certificate valid.
pub struct Keeper {
    source: Source,
    certificates: Arc<Certificates>,
}

enum Source {
    Folder(Box<folder::Folder>),
    Own(Box<own::OwnAuthority>),
}

impl Keeper {
    /// Creates a keeper that refreshes `certificates`.
    pub fn new(config: &WebhookConfig, client: Client, certificates: Arc<Certificates>) -> Self {
        let source = match &config.tls {
            TlsSource::Folder(path) => Source::Folder(Box::new(folder::Folder::new(
                path.clone(),
                config.server_name(),
            ))),
            TlsSource::Own => Source::Own(Box::new(own::OwnAuthority::new(
                client,
                &config.namespace,
                config.server_name(),
            ))),
        };
        Self {
            source,
            certificates,
        }
    }

    /// Renews or reloads the certificate if that is due.
    ///
    /// Errors: the refresh failed. The current certificate continues to be served.
    pub async fn pass(&mut self) -> Result<(), TlsError> {
        let passed = match &mut self.source {
            Source::Folder(folder) => folder.pass(&self.certificates).await,
            Source::Own(own) => own.pass(&self.certificates).await,
        };
        self.certificates.note(&passed);
        passed
    }

    /// Refreshes the certificate periodically until `shutdown`.
    pub async fn run(mut self, shutdown: CancellationToken) {
        while !ends(&shutdown, self.pass().await, Duration::from_secs(45)).await {}
    }
}

/// Waits for the next pass, which comes sooner after a failure. Returns true on `shutdown`.
async fn ends(shutdown: &CancellationToken, passed: Result<(), TlsError>, every: Duration) -> bool {
    let pause = match passed {
        Ok(()) => every,
        Err(error) => {
            tracing::warn!(%error, "failed to refresh the webhook certificates; retrying");
            every.min(Duration::from_secs(5))
        }
    };
    tokio::select! {
        () = shutdown.cancelled() => true,
        () = tokio::time::sleep(pause) => false,
    }
}
