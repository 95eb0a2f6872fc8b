//! The certificates and keys of a rotation. No type here implements `Debug`, so that none can be printed.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ichor_talos::{ConfigError, TalosConfig};
use jiff::Timestamp;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, KeyPair, KeyUsagePurpose,
};
use ring::rand::SystemRandom;
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use serde::{Deserialize, Serialize};
use serde_json::json;

const YEAR: Duration = Duration::from_hours(365 * 24);
/// The start of an Ed25519 key in version 1 of PKCS #8, which Talos writes. rcgen generates version 2.
const PKCS8: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

/// A certificate and its key as base64-encoded PEM, as in Talos' files.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Pair {
    pub crt: String,
    #[serde(default)]
    pub key: String,
}

impl Pair {
    fn of(certificate: &str, key: &str) -> Self {
        Self {
            crt: STANDARD.encode(certificate),
            key: STANDARD.encode(key),
        }
    }

    fn labeled(certificate: &str, key: &KeyPair) -> Self {
        Self::of(
            certificate,
            &key.serialize_pem()
                .replace("PRIVATE KEY", "ED25519 PRIVATE KEY"),
        )
    }
}

/// Which servers a talosconfig trusts.
#[derive(Clone, Copy)]
pub(super) enum Trust {
    Previous,
    New,
    Both,
}

/// Everything that is needed to reach a machine in any pass.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Keys {
    pub previous: Pair,
    pub new: Pair,
    pub previous_admin: Pair,
    pub new_admin: Pair,
    pub agent: Pair,
    /// Absent if the agent had no usable talosconfig, or an earlier release started the rotation.
    #[serde(default)]
    pub previous_agent: Option<Pair>,
    /// The CA text of the talosconfig that started the rotation, and of the new ones.
    previous_pem: String,
    new_pem: String,
    endpoints: Vec<String>,
    #[serde(default)]
    nodes: Vec<String>,
}

impl Keys {
    pub(super) fn generate(
        previous: Pair,
        admin: &TalosConfig,
        agent: Option<&TalosConfig>,
        agent_roles: &[&str],
    ) -> Result<Self, rcgen::Error> {
        let mut authority = parameters(&["talos"], 10);
        authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        authority.key_usages.push(KeyUsagePurpose::KeyCertSign);
        authority
            .extended_key_usages
            .push(ExtendedKeyUsagePurpose::ServerAuth);
        let issuer = CertifiedIssuer::self_signed(authority, key()?)?;
        let issue = |roles, years| -> Result<Pair, rcgen::Error> {
            let key = key()?;
            let certificate = parameters(roles, years).signed_by(&key, &issuer)?;
            Ok(Pair::labeled(&certificate.pem(), &key))
        };
        Ok(Self {
            previous,
            new: Pair::labeled(&issuer.pem(), issuer.key()),
            previous_admin: Pair::of(&admin.cert_pem, &admin.key_pem),
            new_admin: issue(&["os:admin"], 1)?,
            agent: issue(agent_roles, 5)?,
            previous_agent: agent.map(|agent| Pair::of(&agent.cert_pem, &agent.key_pem)),
            previous_pem: admin.ca_pem.clone(),
            new_pem: issuer.pem(),
            endpoints: admin.endpoints.clone(),
            nodes: admin.nodes.clone(),
        })
    }

    /// The text of a talosconfig whose first context is the current one.
    pub(super) fn talosconfig(&self, contexts: &[(&str, &Pair)], trust: Trust) -> String {
        let ca = STANDARD.encode(match trust {
            Trust::Previous => self.previous_pem.clone(),
            Trust::New => self.new_pem.clone(),
            Trust::Both => [self.new_pem.as_str(), &self.previous_pem].concat(),
        });
        let mut file = json!({"context": contexts.first().map(|(name, _)| name)});
        for (name, Pair { crt, key }) in contexts {
            file["contexts"][name] = json!({"endpoints": self.endpoints, "nodes": self.nodes, "ca": ca, "crt": crt, "key": key});
        }
        ichor_yaml_edit::manifest(&file)
    }

    /// Whether `config` trusts only the new CA, and has a certificate from it.
    pub(super) fn has_issued(&self, config: &TalosConfig) -> bool {
        let verify = || {
            let [ca, client] = [&self.new_pem, &config.cert_pem]
                .map(|pem| CertificateDer::from_pem_slice(pem.as_bytes()).ok());
            let mut roots = RootCertStore::empty();
            roots.add(ca?).ok()?;
            let verifier = WebPkiClientVerifier::builder(roots.into()).build().ok()?;
            verifier
                .verify_client_cert(&client?, &[], UnixTime::now())
                .ok()
        };
        config
            .ca_pem
            .split_whitespace()
            .eq(self.new_pem.split_whitespace())
            && verify().is_some()
    }

    /// Whether the previous certificate outlasts a run.
    pub(super) fn previous_is_valid(&self) -> bool {
        let end = Timestamp::now() + Duration::from_hours(1);
        self.credentials(&self.previous_admin, Trust::Previous)
            .is_ok_and(|config| config.check(end).is_ok())
    }

    /// The previous certificate can expire during a rotation, so only the machines check its date.
    pub(super) fn credentials(
        &self,
        client: &Pair,
        trust: Trust,
    ) -> Result<TalosConfig, ConfigError> {
        let text = self.talosconfig(&[("rotation", client)], trust);
        TalosConfig::parse(&text, Timestamp::UNIX_EPOCH)
    }
}

/// Whether two values encode one certificate, whatever their line endings.
pub(super) fn is_same(left: &str, right: &str) -> bool {
    let [left, right] = [left, right].map(|text| {
        let mut pem = STANDARD
            .decode(text.split_whitespace().collect::<String>())
            .ok()?;
        pem.retain(|byte| !byte.is_ascii_whitespace());
        Some(pem)
    });
    left.is_some() && left == right
}

fn key() -> Result<KeyPair, rcgen::Error> {
    let seed: [u8; 32] = ring::rand::generate(&SystemRandom::new())
        .map_err(|_| rcgen::Error::RingUnspecified)?
        .expose();
    KeyPair::try_from([PKCS8, &seed].concat())
}

/// The parameters of a client certificate with one or two organizations, which Talos reads as roles.
fn parameters(organizations: &[&str], years: u32) -> CertificateParams {
    let mut parameters = CertificateParams::default();
    parameters.distinguished_name = DistinguishedName::new();
    // rcgen keeps one value for each type, so a second organization needs the same OID by another name.
    let types = [
        DnType::OrganizationName,
        DnType::CustomDnType(vec![2, 5, 4, 10]),
    ];
    for (kind, name) in types.into_iter().zip(organizations) {
        parameters.distinguished_name.push(kind, *name);
    }
    parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    let now = rcgen::date_time_ymd(1970, 1, 1)
        + Duration::from_secs(Timestamp::now().as_second().unsigned_abs());
    // The workstation's clock can be ahead of the machines'.
    parameters.not_before = now - Duration::from_hours(24);
    parameters.not_after = now + YEAR * years;
    parameters
}
