//! Detects and identifies a machine in maintenance mode.
//!
//! Such a machine serves its API to any client with a self-signed certificate. The probe therefore
//! verifies no certificate and sends no credentials, and the response is unauthenticated. Addresses
//! can change after a wipe, so callers must compare the hardware UUID.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, SignatureScheme};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use sha2::{Digest as _, Sha256};
use tokio::time::timeout;

use crate::client::{ClientOptions, TalosClient};
use crate::config::tls_builder;
use crate::error::CallError;
use crate::model::Stage;
use crate::transport::Network;

/// The deadline of [`probe`], including connecting.
pub const DEADLINE: Duration = Duration::from_secs(5);

/// A machine that reports that it is in maintenance mode.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Maintenance {
    /// The hardware UUID in lower case; `None` if the firmware reports none.
    pub hardware_uuid: Option<String>,
    /// Such as `v1.14.1`; empty if not reported.
    pub talos_version: String,
    /// [`Stage::Maintenance`].
    pub stage: Stage,
    /// The server certificate's fingerprint, in the format of the Talos console and talosctl. The
    /// certificate changes at each boot, and when the machine's address, host name or clock change.
    pub fingerprint: String,
}

/// Why a probe found no machine in maintenance mode.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProbeError {
    /// The server is not in maintenance mode. A configured machine requires a client certificate.
    #[error("the machine is not in maintenance mode: {0}")]
    NotMaintenance(String),
    /// Nothing responds at the address.
    #[error("the machine is unreachable: {0}")]
    Unreachable(String),
}

/// Probes `address` (`host[:port]`) for a machine in maintenance mode, within [`DEADLINE`].
pub async fn probe(address: &str) -> Result<Maintenance, ProbeError> {
    let (found, _) = meet(&Network::default(), address, DEADLINE).await?;
    Ok(found)
}

/// Like [`probe`], but also returns the connection. Requests on it reach only the machine
/// that presented this fingerprint.
pub async fn meet(
    network: &Network,
    address: &str,
    deadline: Duration,
) -> Result<(Maintenance, TalosClient), ProbeError> {
    let shown = Arc::new(OnceLock::new());
    let mut tls = tls_builder()
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Anyone(Arc::clone(&shown))))
        .with_no_client_auth();
    tls.alpn_protocols = vec![b"h2".to_vec()];
    let options = ClientOptions {
        connect_timeout: deadline,
        read_deadline: deadline,
    };
    let client = TalosClient::over(network, tls, address, options)?;
    let found = async {
        let stage = client.machine_status().await?.stage;
        if stage != Stage::Maintenance {
            return Err(ProbeError::NotMaintenance(format!(
                "{address} reports the stage {stage}"
            )));
        }
        Ok(Maintenance {
            hardware_uuid: client.hardware_uuid().await?,
            talos_version: client.release().await?,
            stage,
            fingerprint: shown.get().cloned().unwrap_or_default(),
        })
    };
    match timeout(deadline, found).await {
        Ok(found) => Ok((found?, client)),
        Err(_) => Err(ProbeError::Unreachable(format!(
            "{address}: timed out after {deadline:?}"
        ))),
    }
}

impl From<CallError> for ProbeError {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Credentials(why) => Self::NotMaintenance(format!(
                "{why} (the machine is already configured and requires a client certificate)"
            )),
            CallError::Unreachable(why) => Self::Unreachable(why),
            other => Self::NotMaintenance(other.to_string()),
        }
    }
}

/// Accepts any server certificate whose key signed the handshake, and records its fingerprint.
#[derive(Debug)]
struct Anyone(Arc<OnceLock<String>>);

impl ServerCertVerifier for Anyone {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let (_, certificate) = x509_parser::parse_x509_certificate(end_entity)
            .map_err(|_| CertificateError::BadEncoding)?;
        let fingerprint = STANDARD.encode(Sha256::digest(certificate.public_key().raw));
        if *self.0.get_or_init(|| fingerprint.clone()) != fingerprint {
            return Err(CertificateError::ApplicationVerificationFailure.into());
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        rustls::crypto::verify_tls12_signature(message, certificate, signature, &algorithms())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        rustls::crypto::verify_tls13_signature(message, certificate, signature, &algorithms())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        algorithms().supported_schemes()
    }
}

fn algorithms() -> rustls::crypto::WebPkiSupportedAlgorithms {
    rustls::crypto::ring::default_provider().signature_verification_algorithms
}
