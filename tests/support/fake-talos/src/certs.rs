//! Issues certificates as Talos does: an Ed25519 CA, new server certificates at each boot, and client
//! certificates that carry roles as organizations.

use std::fmt::Write as _;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use ichor_test_host::error::{BedError, Result};
use jiff::Timestamp;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, SanType, date_time_ymd,
};
use rustls::RootCertStore;
use rustls::ServerConfig;
use rustls::server::WebPkiClientVerifier;
use rustls::time_provider::TimeProvider;
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, UnixTime};
use serde_json::Value;

/// Validates client certificates at the simulated time.
#[derive(Debug)]
struct WallClock;

impl TimeProvider for WallClock {
    fn current_time(&self) -> Option<UnixTime> {
        let since_epoch = ichor_clock::now().as_duration().try_into().ok()?;
        Some(UnixTime::since_unix_epoch(since_epoch))
    }
}

/// A cluster's certificate authority.
pub(super) struct TalosCa {
    issuer: Issuer<'static, KeyPair>,
    pem: String,
}

impl TalosCa {
    pub(super) fn new() -> Result<Self> {
        Self::named(name(&[(DnType::OrganizationName, "talos")]))
    }

    fn named(name: DistinguishedName) -> Result<Self> {
        let key = key()?;
        let mut params = CertificateParams::default();
        params.distinguished_name = name;
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![
            KeyUsagePurpose::DigitalSignature,
            KeyUsagePurpose::KeyCertSign,
        ];
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        Ok(Self {
            pem: params.self_signed(&key)?.pem(),
            issuer: Issuer::new(params, key),
        })
    }

    /// The CA in `machine.ca` of a control plane. `None` for a placeholder.
    pub(super) fn parse(ca: &Value) -> Option<Self> {
        let key = KeyPair::from_pem(&pem(&ca["key"])?.replace("ED25519 ", "")).ok()?;
        let mut params = CertificateParams::default();
        params.distinguished_name = name(&[(DnType::OrganizationName, "talos")]);
        Some(Self {
            pem: pem(&ca["crt"])?,
            issuer: Issuer::new(params, key),
        })
    }

    /// The certificate of an entry such as `machine.ca`. A placeholder stands for this CA.
    pub(super) fn resolve(&self, ca: &Value) -> String {
        pem(&ca["crt"]).unwrap_or_else(|| self.pem.clone())
    }

    fn server(
        &self,
        host: &str,
        address: Ipv4Addr,
    ) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>)> {
        let key = key()?;
        let mut params = CertificateParams::default();
        params.distinguished_name = name(&[(DnType::CommonName, host)]);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.subject_alt_names = vec![
            SanType::IpAddress(address.into()),
            SanType::IpAddress(Ipv4Addr::LOCALHOST.into()),
            SanType::DnsName(host.try_into()?),
        ];
        let certificate = params.signed_by(&key, &self.issuer)?;
        let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(key.serialize_der()));
        Ok((vec![certificate.der().clone()], key))
    }

    /// The TLS settings of a configured node: a certificate from this CA, and clients of the `accepted` CAs.
    pub(super) fn configured(
        &self,
        host: &str,
        address: Ipv4Addr,
        accepted: &[String],
    ) -> Result<Arc<ServerConfig>> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(
            accepted
                .iter()
                .flat_map(|pem| CertificateDer::from_pem_slice(pem.as_bytes())),
        );
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let verifier =
            WebPkiClientVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&provider))
                .build()
                .map_err(|e| {
                    BedError::Refused(format!(
                        "failed to create the client certificate verifier: {e}"
                    ))
                })?;
        let (chain, key) = self.server(host, address)?;
        let mut tls = ServerConfig::builder_with_details(provider, Arc::new(WallClock))
            .with_safe_default_protocol_versions()?
            .with_client_cert_verifier(verifier)
            .with_single_cert(chain, key)?;
        tls.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Arc::new(tls))
    }

    /// The TLS settings of maintenance mode: a separate CA, and no client authentication.
    pub(super) fn maintenance(host: &str, address: Ipv4Addr) -> Result<Arc<ServerConfig>> {
        let (chain, key) = Self::named(name(&[]))?.server(host, address)?;
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let mut tls = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_single_cert(chain, key)?;
        tls.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Arc::new(tls))
    }

    /// A talosconfig with this role, whose certificate expires at `until`.
    pub(super) fn talosconfig(
        &self,
        context: &str,
        role: &str,
        endpoints: &[String],
        until: Timestamp,
    ) -> Result<String> {
        let key = key()?;
        let mut params = CertificateParams::default();
        // rcgen keeps one value for each type, so a second role needs the same OID by another name.
        let types = [
            DnType::OrganizationName,
            DnType::CustomDnType(vec![2, 5, 4, 10]),
        ];
        let roles: Vec<_> = types.into_iter().zip(role.split(',')).collect();
        params.distinguished_name = name(&roles);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        // apid requires exactly this usage.
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        params.not_before = date_time_ymd(2020, 1, 1);
        params.not_after = date_time_ymd(1970, 1, 1)
            + Duration::from_secs(u64::try_from(until.as_second()).unwrap_or_default());
        let certificate = params.signed_by(&key, &self.issuer)?;
        let base64 = |text: &str| base64::engine::general_purpose::STANDARD.encode(text);
        // Talos uses this nonstandard PEM label, which TLS libraries reject.
        let key = key
            .serialize_pem()
            .replace("PRIVATE KEY", "ED25519 PRIVATE KEY");
        let mut text =
            format!("context: {context}\ncontexts:\n    {context}:\n        endpoints:\n");
        for endpoint in endpoints {
            let _ = writeln!(text, "            - {endpoint}");
        }
        let _ = writeln!(
            text,
            "        ca: {}\n        crt: {}\n        key: {}",
            base64(&self.pem),
            base64(&certificate.pem()),
            base64(&key)
        );
        Ok(text)
    }
}

/// An Ed25519 key from the generator that a simulation seeds, so that fingerprints repeat.
fn key() -> Result<KeyPair> {
    const PKCS8: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
    let mut secret = [0; 32];
    fastrand::fill(&mut secret);
    Ok(KeyPair::try_from([PKCS8, &secret].concat())?)
}

fn name(parts: &[(DnType, &str)]) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    for (kind, value) in parts {
        name.push(kind.clone(), *value);
    }
    name
}

fn pem(field: &Value) -> Option<String> {
    let bytes = base64::engine::general_purpose::STANDARD
        .decode(field.as_str()?)
        .ok()?;
    String::from_utf8(bytes)
        .ok()
        .filter(|text| text.starts_with("-----BEGIN"))
}
