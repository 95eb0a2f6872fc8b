//! Helpers for the certificate tests.
#![allow(dead_code, clippy::expect_used)] // each test uses a part of it

use std::sync::Arc;
use std::time::Duration;

use ichor_fake_kubernetes::resources::WEBHOOKS;
use ichor_webhook::metrics::Metrics;
use ichor_webhook::tls::Certificates;
use ichor_webhook::tls::authority::Lifetimes;
use ichor_webhook::tls::own::OwnAuthority;
use ichor_webhook::tls::publish::Publisher;
use ichor_webhook::{Users, WebhookConfig};
use jiff::Timestamp;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, RootCertStore};
use serde_json::{Value, json};

use super::FakeApi;

pub const NAME: &str = "ichor-webhook.ichor-system.svc";

pub fn config() -> WebhookConfig {
    let users = Users::new("ichor-system", "ichor-agent", "", "");
    WebhookConfig {
        listen: ([127, 0, 0, 1], 0).into(),
        ..WebhookConfig::new("ichor-system", "ichor-agent-0", users)
    }
}

/// An abridged version of the shipped configuration, plus a third-party webhook.
pub fn configuration() -> Value {
    let webhook = |name: &str, namespace: &str| {
        json!({"name": name, "sideEffects": "None", "admissionReviewVersions": ["v1"],
            "clientConfig": {"service": {"name": "ichor-webhook", "namespace": namespace, "path": "/x"}}})
    };
    json!({"apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration",
    "metadata": {"name": "ichor"},
    "webhooks": [
        webhook("talosmachine.ichor.maesh.dev", "ichor-system"),
        webhook("stranger.example.org", "elsewhere"),
        webhook("override.ichor.maesh.dev", "ichor-system"),
    ]})
}

pub fn api() -> FakeApi {
    let api = FakeApi::demo();
    api.put(configuration());
    api
}

/// The published CA bundle of each webhook.
pub fn bundles(api: &FakeApi) -> Vec<Option<Vec<u8>>> {
    use base64::Engine as _;
    let configuration = api.get(WEBHOOKS, "", "ichor").expect("the configuration");
    let webhooks = configuration["webhooks"]
        .as_array()
        .expect("webhooks")
        .clone();
    let bundle = |w: &Value| {
        let text = w["clientConfig"]["caBundle"].as_str()?;
        Some(
            base64::engine::general_purpose::STANDARD
                .decode(text)
                .expect("base64"),
        )
    };
    webhooks.iter().map(bundle).collect()
}

pub fn published(api: &FakeApi) -> Vec<u8> {
    bundles(api)[0].clone().expect("a bundle is published")
}

pub fn certificates_in(bundle: &[u8]) -> usize {
    CertificateDer::pem_slice_iter(bundle).count()
}

pub fn roots(bundle: &[u8]) -> RootCertStore {
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(bundle) {
        roots
            .add(certificate.expect("PEM"))
            .expect("a certificate authority");
    }
    roots
}

/// Verifies the served certificate against the published bundle, as an API server would at `now`.
pub fn verifies(
    api: &FakeApi,
    certificates: &Certificates,
    now: Timestamp,
) -> Result<(), rustls::Error> {
    let served = certificates.current().expect("a certificate is served");
    let verifier = rustls::client::WebPkiServerVerifier::builder_with_provider(
        Arc::new(roots(&published(api))),
        Arc::new(rustls::crypto::ring::default_provider()),
    )
    .build()
    .expect("a verifier");
    let name = ServerName::try_from(NAME).expect("a name");
    let seconds = u64::try_from(now.as_second()).expect("after 1970");
    let at = UnixTime::since_unix_epoch(Duration::from_secs(seconds));
    verifier
        .verify_server_cert(served.leaf(), &[], &name, &[], at)
        .map(|_| ())
}

pub fn client(bundle: &[u8]) -> ClientConfig {
    ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_root_certificates(roots(bundle))
        .with_no_client_auth()
}

/// A clock that the test controls.
#[derive(Clone)]
pub struct Clock(Arc<std::sync::Mutex<Timestamp>>);

impl Clock {
    pub fn at(now: Timestamp) -> Self {
        Self(Arc::new(std::sync::Mutex::new(now)))
    }

    pub fn now(&self) -> Timestamp {
        *self.0.lock().expect("lock")
    }

    pub fn goes_to(&self, now: Timestamp) {
        *self.0.lock().expect("lock") = now;
    }

    fn tells(&self) -> Arc<dyn Fn() -> Timestamp + Send + Sync> {
        let clock = self.clone();
        Arc::new(move || clock.now())
    }
}

/// The publisher that creates and rotates the CA.
pub struct Ca(Publisher);

impl Ca {
    pub fn new(api: &FakeApi, clock: &Clock) -> Self {
        Self::with(api, clock, Lifetimes::default())
    }

    pub fn with(api: &FakeApi, clock: &Clock, lifetimes: Lifetimes) -> Self {
        let mut publisher = Publisher::new(api.client(), "ichor-system", lifetimes);
        publisher.now = clock.tells();
        Self(publisher)
    }

    pub async fn pass(&mut self) -> Result<(), String> {
        self.0.pass().await.map_err(|e| e.to_string())
    }
}

/// One replica's certificate.
pub struct Replica {
    pub authority: OwnAuthority,
    pub certificates: Arc<Certificates>,
}

impl Replica {
    pub fn new(api: &FakeApi, clock: &Clock) -> Self {
        let mut authority = OwnAuthority::new(api.client(), "ichor-system", config().server_name());
        authority.now = clock.tells();
        Self {
            authority,
            certificates: Arc::new(Certificates::new(Metrics::default())),
        }
    }

    pub async fn pass(&mut self) -> Result<(), String> {
        let passed = self.authority.pass(&self.certificates).await;
        self.certificates.note(&passed);
        passed.map_err(|e| e.to_string())
    }
}
