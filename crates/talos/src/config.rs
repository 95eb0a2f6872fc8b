//! Parses a talosconfig into endpoints and TLS credentials.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use base64::Engine as _;
use jiff::Timestamp;
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use serde::Deserialize;

/// The PEM label of Talos keys. The keys are PKCS#8, which TLS libraries accept only under the
/// standard label.
const TALOS_KEY_LABEL: &str = "ED25519 PRIVATE KEY";
const STANDARD_KEY_LABEL: &str = "PRIVATE KEY";

/// Why a talosconfig cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// The talosconfig is empty or has no context.
    #[error(
        "the talosconfig is missing or empty. Store it in the Secret under the key `talosconfig`"
    )]
    Missing,
    /// The talosconfig cannot be parsed.
    #[error("the talosconfig is malformed: {0}")]
    Malformed(String),
    /// The client certificate has expired.
    #[error(
        "the talosconfig's client certificate expired at {0}. Create a new talosconfig with `talosctl config new` and update the Secret"
    )]
    Expired(Timestamp),
}

/// A validated talosconfig context: its certificates and key parse, and the key matches.
#[derive(Clone)]
pub struct TalosConfig {
    /// The context's endpoints; may be empty. Ichor dials machines by their own addresses.
    pub endpoints: Vec<String>,
    /// The nodes that talosctl uses by default; may be empty.
    pub nodes: Vec<String>,
    /// The authority that signed the nodes' certificates, PEM.
    pub ca_pem: String,
    /// The client certificate, PEM.
    pub cert_pem: String,
    /// The client key, PEM, under the standard label. Secret.
    pub key_pem: String,
    /// When the client certificate expires.
    pub expires_at: Timestamp,
    /// The Talos roles in the client certificate, sorted.
    pub roles: Vec<String>,
    tls: Arc<ClientConfig>,
}

impl fmt::Debug for TalosConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TalosConfig")
            .field("endpoints", &self.endpoints)
            .field("expires_at", &self.expires_at)
            .finish_non_exhaustive()
    }
}

#[derive(Deserialize)]
struct File {
    context: Option<String>,
    contexts: Option<BTreeMap<String, Option<Context>>>,
}

#[derive(Deserialize)]
struct Context {
    endpoints: Option<Vec<String>>,
    nodes: Option<Vec<String>>,
    ca: Option<String>,
    crt: Option<String>,
    key: Option<String>,
}

impl TalosConfig {
    /// Parses the current context of a talosconfig (YAML), or the only context if none is current.
    /// The client certificate must not have expired at `now`.
    pub fn parse(text: &str, now: Timestamp) -> Result<Self, ConfigError> {
        let malformed = |why: String| ConfigError::Malformed(why);
        if text.trim().is_empty() {
            return Err(ConfigError::Missing);
        }
        // Discard the parser's error, because it could quote the private key.
        let files: Vec<File> = serde_saphyr::from_multiple(text)
            .map_err(|_| malformed("expected YAML of the form `context: NAME, contexts: {NAME: {endpoints, ca, crt, key}}`".to_owned()))?;
        // talosctl also reads only the first document.
        let file = files.into_iter().next().ok_or(ConfigError::Missing)?;
        let mut contexts = file.contexts.unwrap_or_default();
        let name = match file.context.filter(|name| !name.is_empty()) {
            Some(name) => name,
            None if contexts.len() > 1 => {
                return Err(malformed(
                    "`context` must select one of the entries in `contexts`".to_owned(),
                ));
            }
            None => contexts
                .keys()
                .next()
                .cloned()
                .ok_or(ConfigError::Missing)?,
        };
        let context = contexts
            .remove(&name)
            .ok_or_else(|| malformed("`context` does not match an entry in `contexts`".to_owned()))?
            .ok_or_else(|| malformed("the current context is empty".to_owned()))?;

        if context.ca.as_deref().is_none_or(|ca| ca.trim().is_empty()) {
            let name: String = name.chars().take(63).collect();
            return Err(malformed(format!(
                "the current context {name:?} has no `ca`. Ichor needs a context with a client certificate, which an Omni context lacks. Select one with `talosctl config context` and update the Secret"
            )));
        }
        let ca_pem = pem(context.ca.as_deref(), "ca")?;
        let cert_pem = pem(context.crt.as_deref(), "crt")?;
        let key_pem =
            pem(context.key.as_deref(), "key")?.replace(TALOS_KEY_LABEL, STANDARD_KEY_LABEL);
        let (expires_at, roles) = expiry_and_roles(&cert_pem)?;
        let tls = Arc::new(client_tls(&ca_pem, &cert_pem, &key_pem)?);
        let config = Self {
            endpoints: context.endpoints.unwrap_or_default(),
            nodes: context.nodes.unwrap_or_default(),
            ca_pem,
            cert_pem,
            key_pem,
            expires_at,
            roles,
            tls,
        };
        config.check(now)?;
        Ok(config)
    }

    /// Checks the client certificate's expiry. Those of Talos ServiceAccounts last six hours.
    pub fn check(&self, now: Timestamp) -> Result<(), ConfigError> {
        if now >= self.expires_at {
            Err(ConfigError::Expired(self.expires_at))
        } else {
            Ok(())
        }
    }

    pub(crate) fn tls(&self) -> ClientConfig {
        self.tls.as_ref().clone()
    }
}

fn pem(field: Option<&str>, name: &str) -> Result<String, ConfigError> {
    let field = field
        .map(str::trim)
        .filter(|field| !field.is_empty())
        .ok_or_else(|| ConfigError::Malformed(format!("the current context has no `{name}`")))?;
    let bytes = base64::engine::general_purpose::STANDARD
        .decode(field.split_whitespace().collect::<String>())
        .map_err(|_| ConfigError::Malformed(format!("`{name}` is not base64")))?;
    String::from_utf8(bytes)
        .map_err(|_| ConfigError::Malformed(format!("`{name}` is not base64-encoded PEM")))
}

/// Talos reads the organizations of a certificate as roles.
fn expiry_and_roles(cert_pem: &str) -> Result<(Timestamp, Vec<String>), ConfigError> {
    let malformed = |why: &str| ConfigError::Malformed(format!("`crt` {why}"));
    let der = CertificateDer::from_pem_slice(cert_pem.as_bytes())
        .map_err(|_| malformed("contains no PEM certificate"))?;
    let (_, certificate) = x509_parser::parse_x509_certificate(&der)
        .map_err(|_| malformed("is not a valid X.509 certificate"))?;
    let expires_at = Timestamp::from_second(certificate.validity().not_after.timestamp())
        .map_err(|_| malformed("has an invalid expiration time"))?;
    let mut roles: Vec<String> = certificate
        .subject()
        .iter_organization()
        .filter_map(|organization| organization.as_str().ok())
        .filter(|role| role.starts_with("os:"))
        .map(str::to_owned)
        .collect();
    roles.sort();
    Ok((expires_at, roles))
}

fn client_tls(ca_pem: &str, cert_pem: &str, key_pem: &str) -> Result<ClientConfig, ConfigError> {
    let malformed = |why: String| ConfigError::Malformed(why);
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(ca_pem.as_bytes()) {
        let certificate =
            certificate.map_err(|_| malformed("`ca` contains invalid PEM data".to_owned()))?;
        roots
            .add(certificate)
            .map_err(|error| malformed(format!("`ca` contains an invalid certificate: {error}")))?;
    }
    if roots.is_empty() {
        return Err(malformed("`ca` contains no PEM certificate".to_owned()));
    }
    let chain = CertificateDer::pem_slice_iter(cert_pem.as_bytes())
        .collect::<Result<Vec<_>, _>>()
        .map_err(|_| malformed("`crt` contains invalid PEM data".to_owned()))?;
    let key = PrivateKeyDer::from_pem_slice(key_pem.as_bytes())
        .map_err(|_| malformed("`key` contains no PEM private key".to_owned()))?;
    let mut tls = tls_builder()
        .with_root_certificates(roots)
        .with_client_auth_cert(chain, key)
        .map_err(|error| malformed(format!("`crt` and `key` are not a valid key pair: {error}")))?;
    tls.alpn_protocols = vec![b"h2".to_vec()];
    Ok(tls)
}

/// A TLS builder that uses the ring provider, regardless of the process's default provider.
pub(crate) fn tls_builder() -> rustls::ConfigBuilder<ClientConfig, rustls::WantsVerifier> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    match ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions() {
        Ok(builder) => builder,
        // Fails only for a provider without TLS 1.2 and 1.3, and ring supports both.
        Err(_) => ClientConfig::builder(),
    }
}
