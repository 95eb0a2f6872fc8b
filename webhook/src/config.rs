//! The configuration and the limits of the webhook server.

use std::net::SocketAddr;
use std::time::Duration;

use crate::tls::TlsSource;
use crate::users::Users;

/// Name of the Service in front of the webhook, in the agent's namespace.
pub const SERVICE: &str = "ichor-webhook";
/// Name of the ValidatingWebhookConfiguration.
pub const CONFIGURATION: &str = "ichor";
/// Name of the Secret with the webhook's own certificate authority.
pub const SECRET: &str = "ichor-webhook-tls";

/// Limits for one request. They fit within the webhook's `timeoutSeconds` of 3, so that a hanging
/// lookup produces an error with its cause instead of a webhook timeout.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Timeout of one API request, SubjectAccessReviews included. Most of a review's requests run
    /// concurrently, so each may use most of `review`.
    pub lookup: Duration,
    /// Timeout of a whole review.
    pub review: Duration,
    /// Maximum number of concurrent reviews. Further reviews wait, within the `review` timeout.
    pub in_flight: usize,
    /// Maximum body size in bytes. A review contains the object twice, and the API server accepts
    /// objects of 3 MiB.
    pub body: usize,
    /// How long the response to a user with the verb `override` waits for the GitOps owner. This
    /// affects only the warning, never the decision.
    pub told_within: Duration,
    /// How long to wait for a write that used an override to be persisted.
    pub persisted_within: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            lookup: Duration::from_millis(2400),
            review: Duration::from_millis(2700),
            in_flight: 128,
            body: 8 * 1024 * 1024,
            told_within: Duration::from_millis(300),
            persisted_within: Duration::from_secs(15),
        }
    }
}

/// The webhook's configuration. [`WebhookConfig::new`] matches the shipped manifests.
#[derive(Clone, Debug)]
pub struct WebhookConfig {
    /// The listen address. Port 0 selects a free port.
    pub listen: SocketAddr,
    /// The agent's namespace, which contains the webhook's Service and Secret.
    pub namespace: String,
    /// This pod's name, for the Events it writes.
    pub pod_name: String,
    /// Where the serving certificate comes from.
    pub tls: TlsSource,
    /// Users that the rules treat specially.
    pub users: Users,
    /// Limits for one request.
    pub limits: Limits,
}

impl WebhookConfig {
    /// The default configuration: the shipped names, port 9443 and a self-managed CA.
    pub fn new(namespace: &str, pod_name: &str, users: Users) -> Self {
        Self {
            listen: SocketAddr::from((std::net::Ipv6Addr::UNSPECIFIED, 9443)),
            namespace: namespace.to_owned(),
            pod_name: pod_name.to_owned(),
            tls: TlsSource::Own,
            users,
            limits: Limits::default(),
        }
    }

    /// The DNS name that the API server expects in the certificate.
    pub fn server_name(&self) -> String {
        format!("{SERVICE}.{}.svc", self.namespace)
    }
}
