//! Tests the client against a server at a TalosMachine's address that is not part of the cluster.

use std::sync::Arc;

use ichor_talos::{CallError, TalosClient, maintenance};
use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, ServerConfig, SignatureScheme};
use tokio::io::AsyncReadExt as _;

use ichor_test_env::talos_api::Sim;

/// Requests a client certificate and accepts any.
#[derive(Debug)]
struct Greedy;

impl ClientCertVerifier for Greedy {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        rustls::crypto::ring::default_provider()
            .signature_verification_algorithms
            .supported_schemes()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn impostor_at_a_machine_address_receives_no_certificate_or_data() {
    let sim = Sim::start(|options| options.control_planes = 0).await;
    let key = rcgen::KeyPair::generate().unwrap();
    let own = rcgen::CertificateParams::new(vec!["127.0.0.1".to_owned()])
        .unwrap()
        .self_signed(&key)
        .unwrap();
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let mut tls = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(Arc::new(Greedy))
        .with_single_cert(
            vec![own.der().clone()],
            PrivateKeyDer::Pkcs8(key.serialize_der().into()),
        )
        .unwrap();
    tls.alpn_protocols = vec![b"h2".to_vec()];
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(tls));
    let (tell, mut told) = tokio::sync::mpsc::unbounded_channel();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let Ok(mut stream) = acceptor.accept(stream).await else {
                let _ = tell.send(None);
                continue;
            };
            let mut read = vec![0; 4096];
            let count = stream.read(&mut read).await.unwrap_or(0);
            let shown = stream.get_ref().1.peer_certificates().is_some();
            let _ = tell.send(Some((shown, read[..count].to_vec())));
        }
    });

    let client = TalosClient::connect(&sim.config, &address).unwrap();
    let refused = client.snapshot().await.unwrap_err();
    assert!(matches!(refused, CallError::Credentials(_)), "{refused:?}");
    assert_eq!(told.recv().await, Some(None), "the handshake ended");

    // The maintenance probe cannot verify the server, so it sends no certificate or secret.
    assert!(maintenance::probe(&address).await.is_err());
    while let Some(heard) = told.recv().await {
        let Some((shown, sent)) = heard else { continue };
        assert!(!shown, "a certificate was shown");
        assert!(sent.starts_with(b"PRI * HTTP/2.0"), "{sent:?}");
        break;
    }
}
