//! Validates and holds the serving certificate, which is replaced without a restart.

use std::sync::Arc;

use arc_swap::ArcSwapOption;
use jiff::Timestamp;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::metrics::{CertificateLabels, Metrics};
use crate::tls::TlsError;

/// A validated certificate chain and its key.
#[derive(Debug)]
pub struct Served {
    key: Arc<CertifiedKey>,
    /// When it becomes valid.
    pub not_before: Timestamp,
    /// When it expires.
    pub not_after: Timestamp,
}

/// A certificate's validity period.
pub(crate) fn validity(certificate: &X509Certificate<'_>) -> (Timestamp, Timestamp) {
    let at = |time: x509_parser::time::ASN1Time| {
        Timestamp::from_second(time.timestamp()).unwrap_or(Timestamp::MIN)
    };
    let validity = certificate.validity();
    (at(validity.not_before), at(validity.not_after))
}

impl Served {
    /// Validates a chain and its key before they are served: both parse, the key matches, and the
    /// leaf is valid for `server_name` at `now`.
    ///
    /// `what` names their source in errors.
    pub fn check(
        what: &str,
        chain_pem: &[u8],
        key_pem: &[u8],
        server_name: &str,
        now: Timestamp,
    ) -> Result<Self, TlsError> {
        let unusable = |why: String| super::unusable(what, why);
        let chain = CertificateDer::pem_slice_iter(chain_pem)
            .collect::<Result<Vec<_>, _>>()
            .map_err(|e| unusable(format!("the certificate chain is not valid PEM: {e}")))?;
        let key = PrivateKeyDer::from_pem_slice(key_pem)
            .map_err(|e| unusable(format!("the private key is not valid PEM: {e}")))?;
        let Some(leaf) = chain.first() else {
            return Err(unusable("the certificate chain is empty".into()));
        };
        let (_, leaf) = X509Certificate::from_der(leaf)
            .map_err(|e| unusable(format!("the certificate is not valid X.509: {e}")))?;
        let names: Vec<&str> = leaf
            .subject_alternative_name()
            .ok()
            .flatten()
            .into_iter()
            .flat_map(|san| &san.value.general_names)
            .filter_map(|name| match name {
                GeneralName::DNSName(name) => Some(*name),
                _ => None,
            })
            .collect();
        if !names.contains(&server_name) {
            return Err(unusable(format!(
                "the certificate must be issued for {server_name}, but is issued for {}",
                if names.is_empty() {
                    "no DNS name".to_owned()
                } else {
                    names.join(", ")
                }
            )));
        }
        let (not_before, not_after) = validity(&leaf);
        if now < not_before || now >= not_after {
            return Err(unusable(format!(
                "the certificate is valid from {not_before} to {not_after}, but the current time is {now}"
            )));
        }
        let provider = rustls::crypto::ring::default_provider();
        let key = CertifiedKey::from_der(chain, key, &provider).map_err(|e| {
            unusable(format!(
                "the private key does not match the certificate: {e}"
            ))
        })?;
        Ok(Self {
            key: Arc::new(key),
            not_before,
            not_after,
        })
    }

    /// The leaf.
    pub fn leaf(&self) -> &CertificateDer<'static> {
        &self.key.cert[0]
    }
}

/// The serving certificate, and the result of its last refresh.
pub struct Certificates {
    served: ArcSwapOption<Served>,
    trouble: ArcSwapOption<String>,
    metrics: Metrics,
}

impl std::fmt::Debug for Certificates {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Certificates").finish_non_exhaustive()
    }
}

impl Certificates {
    /// Starts without a certificate. Handshakes fail until one is loaded.
    pub fn new(metrics: Metrics) -> Self {
        Self {
            served: ArcSwapOption::empty(),
            trouble: ArcSwapOption::empty(),
            metrics,
        }
    }

    /// The current serving certificate.
    pub fn current(&self) -> Option<Arc<Served>> {
        self.served.load_full()
    }

    /// Serves `next` from the next handshake on.
    #[allow(clippy::cast_precision_loss)] // seconds since 1970 fit
    pub fn swap(&self, next: Served) {
        tracing::info!(not_after = %next.not_after, "serving a new certificate");
        self.metrics
            .certificate_expiry
            .set(next.not_after.as_second() as f64);
        self.count("swapped");
        self.served.store(Some(Arc::new(next)));
    }

    /// Records the result of a refresh.
    pub fn note(&self, passed: &Result<(), TlsError>) {
        if passed.is_err() {
            self.count("failed");
        }
        let trouble = passed.as_ref().err().map(ToString::to_string);
        self.trouble.store(trouble.map(Arc::new));
    }

    fn count(&self, result: &'static str) {
        self.metrics
            .certificate_loads
            .get_or_create(&CertificateLabels { result })
            .inc();
    }
}

impl ResolvesServerCert for Certificates {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.served.load().as_ref().map(|served| served.key.clone())
    }
}

/// Reports whether the webhook can serve TLS.
#[derive(Clone, Debug)]
pub struct Readiness(pub(crate) Arc<Certificates>);

impl Readiness {
    /// Fails only if there is no certificate or it has expired. A failed renewal is no reason to
    /// stop serving a valid certificate.
    ///
    /// Errors: a message that describes the problem.
    pub fn check(&self) -> Result<(), String> {
        self.check_at(Timestamp::now())
    }

    /// Like [`Readiness::check`], at the time `now`.
    pub fn check_at(&self, now: Timestamp) -> Result<(), String> {
        let problem = match self.0.current() {
            None => "the webhook has no certificate yet".to_owned(),
            Some(served) if now >= served.not_after => {
                format!("the webhook's certificate expired at {}", served.not_after)
            }
            Some(_) => return Ok(()),
        };
        match self.0.trouble.load_full() {
            Some(why) => Err(format!("{problem}: {why}")),
            None => Err(problem),
        }
    }
}
