//! Creates and renews the webhook's CA. A CA is published in the ValidatingWebhookConfiguration
//! before it is stored in the Secret that the replicas read.
//!
//! This runs under its own service account, because permission to patch a webhook configuration
//! allows intercepting every write in the cluster.
//!
//! The manifests contain no CA bundle, so reapplying them keeps it. If a tool replaces the whole
//! object, the next pass restores the bundle.

use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::ByteString;
use k8s_openapi::api::admissionregistration::v1::ValidatingWebhookConfiguration;
use k8s_openapi::api::core::v1::Secret;
use kube::Client;
use kube::api::{Api, ObjectMeta, Patch, PatchParams, PostParams};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use serde_json::json;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use crate::config::{CONFIGURATION, SECRET, SERVICE};
use crate::tls::authority::{Authority, Lifetimes};
use crate::tls::own::Now;
use crate::tls::served::validity;
use crate::tls::{TlsError, ask, ends, unusable};

/// Prefix of the annotations that make cert-manager inject the CA bundle.
const INJECTED: &str = "cert-manager.io/inject-";

/// Maximum CAs in the bundle: the active one, its successor and two predecessors.
const BUNDLE: usize = 4;

/// The last line of a PEM certificate.
const END: &str = "-----END CERTIFICATE-----";

/// Creates, rotates and publishes the CA.
pub struct Publisher {
    secrets: Api<Secret>,
    configurations: Api<ValidatingWebhookConfiguration>,
    namespace: String,
    lifetimes: Lifetimes,
    /// The clock.
    pub now: Now,
    /// The successor CA, and when it was published. After a restart, a new one is generated.
    next: Option<(Authority, Instant)>,
}

impl Publisher {
    /// Creates a publisher for the webhook whose Service and Secret are in `namespace`.
    pub fn new(client: Client, namespace: &str, lifetimes: Lifetimes) -> Self {
        Self {
            secrets: Api::namespaced(client.clone(), namespace),
            configurations: Api::all(client),
            namespace: namespace.to_owned(),
            lifetimes,
            now: Arc::new(Timestamp::now),
            next: None,
        }
    }

    /// Reconciles until `shutdown`, and calls `report` with the result of each pass.
    pub async fn run(
        mut self,
        shutdown: CancellationToken,
        report: impl Fn(&Result<(), TlsError>),
    ) {
        loop {
            let passed = self.pass().await;
            report(&passed);
            // Reconcile often: while the configuration has no CA bundle, every write is denied.
            if ends(&shutdown, passed, Duration::from_secs(10)).await {
                return;
            }
        }
    }

    /// Reconciles once: generates, publishes and stores the CA as needed.
    ///
    /// Errors: a step failed. The next pass starts over.
    pub async fn pass(&mut self) -> Result<(), TlsError> {
        let now = (self.now)();
        let what = || format!("read ValidatingWebhookConfiguration {CONFIGURATION}");
        let configuration = ask(what, self.configurations.get(CONFIGURATION)).await?;
        let mut annotations = configuration.metadata.annotations.iter().flatten();
        if annotations.any(|(key, _)| key.starts_with(INJECTED)) {
            return Ok(());
        }
        let what = || format!("read Secret {}/{SECRET}", self.namespace);
        let secret = ask(what, self.secrets.get_opt(SECRET)).await?;
        let active = secret.as_ref().map(|secret| Authority::read(secret, now));
        if let Some(Err(error)) = &active {
            tracing::error!(%error, "replacing the unusable CA in Secret {}/{SECRET}", self.namespace);
        }
        let active = active.and_then(Result::ok);
        if let Some(active) = active.as_ref().filter(|a| !a.has_less_than(3, now)) {
            self.next = None;
            return self.publish(&configuration, &[active], now).await;
        }

        // Publish the successor before it signs anything, so that verifiers trust both CAs.
        let published = self.next.take();
        let next = match &published {
            Some((next, _)) => next.clone(),
            None => Authority::generate(now, self.lifetimes.authority)?,
        };
        let both: Vec<&Authority> = active.iter().chain([&next]).collect();
        self.publish(&configuration, &both, now).await?;
        let since = published.map_or_else(Instant::now, |(_, since)| since);
        if active.is_some() && since.elapsed() < self.lifetimes.overlap {
            self.next = Some((next, since));
            return Ok(());
        }
        self.store(secret, &next).await?;
        tracing::info!(expires = %next.not_after(), "stored a new webhook CA");
        Ok(())
    }

    /// Writes the CA to the Secret, with the resourceVersion that was read as a precondition.
    async fn store(&self, secret: Option<Secret>, authority: &Authority) -> Result<(), TlsError> {
        let what = || format!("write Secret {}/{SECRET}", self.namespace);
        let (exists, mut secret) = (secret.is_some(), secret.unwrap_or_default());
        secret.data.get_or_insert_default().extend(authority.data());
        let params = PostParams::default();
        if exists {
            ask(what, self.secrets.replace(SECRET, &params, &secret)).await?;
        } else {
            secret.metadata = ObjectMeta {
                name: Some(SECRET.to_owned()),
                ..ObjectMeta::default()
            };
            ask(what, self.secrets.create(&params, &secret)).await?;
        }
        Ok(())
    }

    /// Publishes `authorities` in the CA bundle of every webhook that points to Ichor's Service.
    /// Earlier CAs stay in the bundle while they are valid, because their leaves may still be
    /// served, even after the Secret was deleted.
    async fn publish(
        &self,
        configuration: &ValidatingWebhookConfiguration,
        authorities: &[&Authority],
        now: Timestamp,
    ) -> Result<(), TlsError> {
        let ours: Vec<_> = configuration
            .webhooks
            .iter()
            .flatten()
            .enumerate()
            .filter(|(_, webhook)| {
                let service = webhook.client_config.service.as_ref();
                service.is_some_and(|s| s.name == SERVICE && s.namespace == self.namespace)
            })
            .collect();
        let mut bundle: Vec<&str> = authorities.iter().map(|a| a.certificate().trim()).collect();
        let published = ours
            .iter()
            .filter_map(|(_, webhook)| webhook.client_config.ca_bundle.as_ref())
            .filter_map(|bundle| std::str::from_utf8(&bundle.0).ok())
            .flat_map(|bundle| bundle.split_inclusive(END))
            .map(str::trim);
        for pem in published {
            if bundle.len() < BUNDLE && !bundle.contains(&pem) && is_valid(pem, now) {
                bundle.push(pem);
            }
        }
        let bundle = bundle.join("\n") + "\n";
        let bundle = ByteString(bundle.into_bytes());

        let mut operations = Vec::new();
        for (index, webhook) in ours {
            if webhook.client_config.ca_bundle.as_ref() != Some(&bundle) {
                // The list may have been reordered since it was read.
                operations.push(json!({
                    "op": "test", "path": format!("/webhooks/{index}/name"), "value": webhook.name,
                }));
                operations.push(json!({
                    "op": "add", "path": format!("/webhooks/{index}/clientConfig/caBundle"), "value": bundle,
                }));
            }
        }
        if operations.is_empty() {
            return Ok(());
        }
        let patch = serde_json::from_value(serde_json::Value::Array(operations))
            .map_err(|e| unusable("the CA bundle", e))?;
        let what =
            || format!("write the CA bundle into ValidatingWebhookConfiguration {CONFIGURATION}");
        let (params, patch) = (PatchParams::default(), Patch::Json::<()>(patch));
        let write = self.configurations.patch(CONFIGURATION, &params, &patch);
        ask(what, write).await?;
        tracing::info!("published the webhook's CA bundle");
        Ok(())
    }
}

fn is_valid(pem: &str, now: Timestamp) -> bool {
    let Ok(der) = CertificateDer::from_pem_slice(pem.as_bytes()) else {
        return false;
    };
    X509Certificate::from_der(&der).is_ok_and(|(_, parsed)| {
        let (not_before, not_after) = validity(&parsed);
        parsed.is_ca() && not_before <= now && now < not_after
    })
}
