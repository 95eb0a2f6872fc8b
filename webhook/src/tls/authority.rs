//! Generates and parses the webhook's certificate authority, and issues serving certificates.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::tls::served::validity;
use crate::tls::{TlsError, unusable};

/// How far certificates are backdated, because the API server's clock may be behind.
const BACKDATED: Duration = Duration::from_hours(24);

/// Keys of the Secret.
const CERTIFICATE: &str = "ca.crt";
const KEY: &str = "ca.key";

/// Certificate lifetimes.
#[derive(Clone, Copy, Debug)]
pub struct Lifetimes {
    /// The CA's lifetime. A successor is created when a third of it remains.
    pub authority: Duration,
    /// The lifetime of each replica's leaf certificate, which is renewed when half of it remains.
    pub leaf: Duration,
    /// How long a successor CA is published before it signs leaf certificates.
    pub overlap: Duration,
}

impl Default for Lifetimes {
    fn default() -> Self {
        Self {
            authority: Duration::from_hours(365 * 24),
            leaf: Duration::from_hours(14 * 24),
            overlap: Duration::from_mins(10),
        }
    }
}

/// Makes `params` valid for `lifetime` from `now`, backdated.
fn set_validity(params: &mut CertificateParams, now: Timestamp, lifetime: Duration) {
    let seconds = u64::try_from(now.as_second()).unwrap_or_default();
    let epoch = rcgen::date_time_ymd(1970, 1, 1);
    params.not_before = epoch + Duration::from_secs(seconds.saturating_sub(BACKDATED.as_secs()));
    params.not_after = epoch + Duration::from_secs(seconds) + lifetime;
}

/// One certificate authority.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Authority {
    certificate: String,
    key: String,
    not_before: Timestamp,
    not_after: Timestamp,
}

impl Authority {
    /// Generates a new CA.
    pub fn generate(now: Timestamp, lifetime: Duration) -> Result<Self, TlsError> {
        let failed = |e: rcgen::Error| unusable("a new certificate authority", e);
        let key = KeyPair::generate().map_err(failed)?;
        let mut params = CertificateParams::default();
        set_validity(&mut params, now, lifetime);
        params.distinguished_name.push(
            DnType::CommonName,
            format!("ichor-webhook-ca-{}", now.as_second()),
        );
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let certificate = params.self_signed(&key).map_err(failed)?.pem();
        Self::parse(
            "a new certificate authority",
            &certificate,
            &key.serialize_pem(),
        )
    }

    /// Parses a CA, and checks that the key matches the certificate and that it is a CA.
    pub fn parse(what: &str, certificate: &str, key: &str) -> Result<Self, TlsError> {
        let der = CertificateDer::from_pem_slice(certificate.as_bytes())
            .map_err(|e| unusable(what, format!("ca.crt is not valid PEM: {e}")))?;
        let (_, parsed) = X509Certificate::from_der(&der).map_err(|e| {
            unusable(
                what,
                format!("ca.crt is not a valid X.509 certificate: {e}"),
            )
        })?;
        let pair = KeyPair::from_pem(key)
            .map_err(|e| unusable(what, format!("ca.key is invalid: {e}")))?;
        if !parsed.is_ca() {
            return Err(unusable(what, "ca.crt is not a CA certificate"));
        }
        if parsed.public_key().subject_public_key.data.as_ref() != pair.public_key_raw() {
            return Err(unusable(what, "ca.key does not match ca.crt"));
        }
        let (not_before, not_after) = validity(&parsed);
        Ok(Self {
            certificate: certificate.to_owned(),
            key: key.to_owned(),
            not_before,
            not_after,
        })
    }

    /// The CA certificate, as PEM.
    pub fn certificate(&self) -> &str {
        &self.certificate
    }

    /// When the CA expires.
    pub fn not_after(&self) -> Timestamp {
        self.not_after
    }

    /// Whether less than 1/`part` of the CA's lifetime remains.
    pub fn has_less_than(&self, part: i32, now: Timestamp) -> bool {
        let life = self.not_after.duration_since(self.not_before);
        self.not_after.duration_since(now) < life / part
    }

    /// Reads the CA from a Secret.
    ///
    /// Errors: the CA is missing, invalid or expired at `now`. A CA that is not valid yet is
    /// accepted: the local clock is behind, which is no reason to replace the CA.
    pub fn read(secret: &Secret, now: Timestamp) -> Result<Self, TlsError> {
        let text = |key: &str| {
            let data = secret.data.as_ref().and_then(|data| data.get(key));
            data.and_then(|bytes| std::str::from_utf8(&bytes.0).ok())
                .unwrap_or_default()
        };
        let what = "the certificate authority";
        let authority = Self::parse(what, text(CERTIFICATE), text(KEY))?;
        if now >= authority.not_after {
            let why = format!(
                "ca.crt expired at {} (the current time is {now})",
                authority.not_after
            );
            return Err(unusable(what, why));
        }
        Ok(authority)
    }

    /// The CA as Secret data.
    pub fn data(&self) -> BTreeMap<String, ByteString> {
        [(CERTIFICATE, &self.certificate), (KEY, &self.key)]
            .map(|(key, text)| (key.to_owned(), ByteString(text.as_bytes().to_vec())))
            .into()
    }

    /// Issues a leaf certificate for `server_name` with a new key, and returns the chain and key as
    /// PEM. The certificate never outlives the CA.
    pub fn leaf(
        &self,
        server_name: &str,
        now: Timestamp,
        lifetime: Duration,
    ) -> Result<(String, String), TlsError> {
        let failed = |e: rcgen::Error| unusable("a new serving certificate", e);
        if now < self.not_before {
            return Err(unusable(
                "the certificate authority",
                format!(
                    "ca.crt is not valid before {}, but the current time is {now}. Check this node's clock",
                    self.not_before
                ),
            ));
        }
        let signing = KeyPair::from_pem(&self.key).map_err(failed)?;
        let issuer = Issuer::from_ca_cert_pem(&self.certificate, signing).map_err(failed)?;
        let key = KeyPair::generate().map_err(failed)?;
        let mut params = CertificateParams::new(vec![
            server_name.to_owned(),
            format!("{server_name}.cluster.local"),
        ])
        .map_err(failed)?;
        let left = Duration::try_from(self.not_after.duration_since(now)).unwrap_or_default();
        set_validity(&mut params, now, lifetime.min(left));
        params
            .distinguished_name
            .push(DnType::CommonName, "ichor-webhook");
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.use_authority_key_identifier_extension = true;
        let leaf = params.signed_by(&key, &issuer).map_err(failed)?;
        Ok((leaf.pem(), key.serialize_pem()))
    }
}
