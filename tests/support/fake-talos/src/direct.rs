//! Passes gRPC calls to an in-memory machine without HTTP/2 and TLS records, which would take half
//! of a simulation's time. Certificates, partitions and power loss have the same effects as in `wire`.

use std::collections::HashMap;
use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use http::{Request, Response};
use http_body_util::{BodyExt as _, StreamBody};
use ichor_talos::{Channel, DialError};
use rustls::{ClientConfig, ServerConfig, SignatureScheme};
use rustls_pki_types::ServerName;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::{OnceCell, watch};
use tokio::time::timeout;
use tokio_rustls::{TlsAcceptor, TlsConnector};
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::body::Body;

use super::apid::Apid;
use super::wire::Peer;
use super::{SimCluster, lock};

type Handshake = Result<Peer, rustls::Error>;

/// One run of a machine's API server.
pub(super) struct Server {
    pub apid: Apid,
    pub tls: Arc<ServerConfig>,
    pub cut: watch::Receiver<bool>,
    pub gone: CancellationToken,
    /// The result of the first handshake with each client certificate. Later ones are skipped.
    pub handshakes: Mutex<HashMap<Option<Vec<u8>>, Handshake>>,
}

impl SimCluster {
    /// A channel to `host` in an in-memory cluster. Calls are sent only while `is_online` holds.
    pub fn channel(
        &self,
        host: &str,
        tls: ClientConfig,
        connect_timeout: Duration,
        is_online: Arc<dyn Fn() -> bool + Send + Sync>,
    ) -> Channel {
        let client = Arc::new((
            Arc::downgrade(&self.shared),
            host.to_owned(),
            tls,
            OnceCell::new(),
        ));
        Channel::new(tower::service_fn(move |mut request: Request<Body>| {
            let (client, is_online) = (client.clone(), is_online());
            async move {
                let (cluster, host, tls, connection) = &*client;
                let failed = |error: DialError| Status::from_error(error.into());
                if !is_online {
                    return Err(failed(DialError::Tcp(ErrorKind::NetworkUnreachable.into())));
                }
                let connect = async || {
                    let server = cluster
                        .upgrade()
                        .and_then(|cluster| lock(&cluster.servers).get(host).cloned());
                    let server = server.filter(|server| !server.gone.is_cancelled());
                    let server =
                        server.ok_or(DialError::Tcp(ErrorKind::ConnectionRefused.into()))?;
                    let peer = timeout(connect_timeout, server.handshake(host, tls)).await;
                    let peer = peer.map_err(|_| DialError::Late(connect_timeout))?;
                    Ok((server, peer.map_err(DialError::Tls)?))
                };
                let (server, peer) = connection.get_or_try_init(connect).await.map_err(failed)?;
                if server.gone.is_cancelled() {
                    return Err(failed(DialError::Lost));
                }
                request.extensions_mut().insert(peer.clone());
                server.clone().call(request).await
            }
        }))
    }
}

impl Server {
    /// Delivers the result of `work` once there is no partition, unless the server stops first.
    async fn deliver<T>(&self, work: impl Future<Output = T>) -> io::Result<T> {
        let delivered = async {
            let result = work.await;
            if *self.cut.borrow() {
                let _ = self.cut.clone().wait_for(|is_cut| !is_cut).await;
            }
            result
        };
        tokio::select! {
            biased;
            result = delivered => Ok(result),
            () = self.gone.cancelled() => Err(ErrorKind::ConnectionReset.into()),
        }
    }

    async fn handshake(&self, host: &str, tls: &ClientConfig) -> io::Result<Peer> {
        self.deliver(async {}).await?;
        let key = tls
            .client_auth_cert_resolver
            .resolve(&[], &[SignatureScheme::ED25519]);
        let certificate = key.and_then(|key| Some(key.cert.first()?.to_vec()));
        if let Some(known) = lock(&self.handshakes).get(&certificate) {
            return known.clone().map_err(io::Error::other);
        }
        let result = self.negotiate(host, tls).await;
        let repeatable = match &result {
            // A client without a certificate needs the handshake to learn the server's fingerprint.
            Ok(peer) => certificate.is_some().then(|| Ok(peer.clone())),
            Err(error) => error
                .get_ref()
                .and_then(|inner| inner.downcast_ref().cloned())
                .map(Err),
        };
        lock(&self.handshakes).extend(repeatable.map(|result| (certificate, result)));
        result
    }

    async fn negotiate(&self, host: &str, tls: &ClientConfig) -> io::Result<Peer> {
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let (near, far) = tokio::io::duplex(1 << 16);
        let connect = Box::pin(async {
            let mut stream = TlsConnector::from(Arc::new(tls.clone()))
                .connect(name, near)
                .await?;
            // In TLS 1.3, the rejection of a client certificate arrives after the handshake.
            stream.read_u8().await
        });
        let accept = Box::pin(async {
            let mut stream = TlsAcceptor::from(self.tls.clone()).accept(far).await?;
            stream.write_u8(0).await?;
            Ok(Peer::of(stream.get_ref().1))
        });
        let (connected, accepted) = tokio::join!(connect, accept);
        connected.and(accepted)
    }

    async fn call(self: Arc<Self>, request: Request<Body>) -> Result<Response<Body>, Status> {
        let reset = |error: io::Error| Status::from_error(error.into());
        self.deliver(async {}).await.map_err(reset)?;
        let Ok(response) = self
            .deliver(self.apid.clone().dispatch(request))
            .await
            .map_err(reset)?;
        Ok(response.map(|body| {
            let frames =
                futures::stream::try_unfold((self, body), move |(server, mut body)| async move {
                    let frame = server.deliver(body.frame()).await.map_err(reset)?;
                    Ok::<_, Status>(frame.transpose()?.map(|frame| (frame, (server, body))))
                });
            Body::new(StreamBody::new(frames))
        }))
    }
}
