//! Issues this replica's serving certificate from the CA that [`publish`](super::publish) stores
//! in a Secret.

use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use kube::Client;
use kube::api::Api;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};

use crate::config::SECRET;
use crate::tls::authority::{Authority, Lifetimes};
use crate::tls::served::{Certificates, Served};
use crate::tls::{TlsError, ask, publisher_logs, unusable};

/// Returns the current time. Tests substitute their own clock.
pub type Now = Arc<dyn Fn() -> Timestamp + Send + Sync>;

/// Signs this replica's certificate.
pub struct OwnAuthority {
    secrets: Api<Secret>,
    namespace: String,
    server_name: String,
    /// The clock.
    pub now: Now,
    /// The certificate of the CA that signed the current leaf.
    signed_by: Option<String>,
}

impl OwnAuthority {
    /// Signs certificates for `server_name` with the CA in the Secret [`SECRET`] of `namespace`.
    pub fn new(client: Client, namespace: &str, server_name: String) -> Self {
        Self {
            secrets: Api::namespaced(client, namespace),
            namespace: namespace.to_owned(),
            server_name,
            now: Arc::new(Timestamp::now),
            signed_by: None,
        }
    }

    /// Signs a new leaf if the CA has changed or half of the leaf's lifetime has passed.
    pub async fn pass(&mut self, certificates: &Certificates) -> Result<(), TlsError> {
        let now = (self.now)();
        let what = || format!("read Secret {}/{SECRET}", self.namespace);
        let secret = ask(what, self.secrets.get_opt(SECRET)).await?;
        let secret = secret.ok_or_else(|| TlsError::NoAuthority(self.namespace.clone()))?;
        let authority = Authority::read(&secret, now)?;
        let fresh = certificates.current().is_some_and(|served| {
            let life = served.not_after.duration_since(served.not_before);
            served.not_after.duration_since(now) > life / 2
        });
        if fresh && self.signed_by.as_deref() == Some(authority.certificate()) {
            return Ok(());
        }
        // The CA should have been replaced by now. The warning repeats with every new leaf.
        if authority.has_less_than(4, now) {
            tracing::warn!(
                expires = %authority.not_after(),
                "the webhook CA has not been renewed, and admission will fail when it expires. To find the cause: {}",
                publisher_logs(&self.namespace)
            );
        }
        let (chain, key) = authority.leaf(&self.server_name, now, Lifetimes::default().leaf)?;
        let what = "a new serving certificate";
        let served = Served::check(
            what,
            chain.as_bytes(),
            key.as_bytes(),
            &self.server_name,
            now,
        )?;
        verify(&served, authority.certificate(), &self.server_name, now)
            .map_err(|why| unusable(what, why))?;
        certificates.swap(served);
        self.signed_by = Some(authority.certificate().to_owned());
        Ok(())
    }
}

/// Verifies the leaf as the API server will: against its CA, for `server_name`, at `now`.
fn verify(
    served: &Served,
    authority: &str,
    server_name: &str,
    now: Timestamp,
) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(authority.as_bytes())?)?;
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let verifier =
        rustls::client::WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider)
            .build()?;
    let name = ServerName::try_from(server_name)?;
    let seconds = u64::try_from(now.as_second()).unwrap_or_default();
    let at = UnixTime::since_unix_epoch(Duration::from_secs(seconds));
    verifier
        .verify_server_cert(served.leaf(), &[], &name, &[], at)
        .map(|_| ())
        .map_err(|e| format!("verification against the CA failed: {e}").into())
}
