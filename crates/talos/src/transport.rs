//! Opens the TCP and TLS connection to one machine.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::AsyncBufReadExt as _;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tonic::transport::{Endpoint, Uri};
use tower::ServiceExt as _;
use tower::util::BoxCloneSyncService;

use crate::address::NodeAddress;
use crate::error::CallError;

/// Talos' maximum message size, in both directions.
pub(crate) const MAX_MESSAGE: usize = 32 * 1024 * 1024;

/// The idle time before TCP keepalive probes start, and their interval. They detect the half-open
/// connections that a rebooting node leaves. HTTP/2 pings cannot be used, because the Talos API
/// responds to them by closing the connection and its calls.
const KEEPALIVE_AFTER: Duration = Duration::from_secs(10);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);

/// How long sent data may remain unacknowledged.
#[cfg(target_os = "linux")]
const USER_TIMEOUT: Duration = Duration::from_secs(20);

/// How long to wait for the node's first byte after the handshake.
const FIRST_WORD: Duration = Duration::from_secs(1);

/// Why connecting failed. No call was sent.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "each message describes its variant")]
pub enum DialError {
    #[error("cannot connect")]
    Tcp(#[source] io::Error),
    #[error("the TLS handshake failed")]
    Tls(#[source] io::Error),
    #[error("the server does not support gRPC, so it is not a Talos API")]
    NotTalos,
    #[error("the connection timed out after {0:?}")]
    Late(Duration),
    #[error("the connection was lost")]
    Lost,
}

impl DialError {
    fn of_handshake(error: io::Error) -> Self {
        use rustls::{AlertDescription::NoApplicationProtocol, Error::AlertReceived};
        let tls = error.get_ref().and_then(|inner| inner.downcast_ref());
        match tls {
            Some(AlertReceived(NoApplicationProtocol)) => Self::NotTalos,
            _ => Self::Tls(error),
        }
    }

    /// Whether either side rejected a certificate, as opposed to a connection failure.
    pub(crate) fn is_credentials(&self) -> bool {
        let Self::Tls(error) = self else { return false };
        matches!(
            error
                .get_ref()
                .and_then(|inner| inner.downcast_ref::<rustls::Error>()),
            Some(
                rustls::Error::InvalidCertificate(_)
                    | rustls::Error::AlertReceived(_)
                    | rustls::Error::NoCertificatesPresented
            )
        )
    }
}

/// A byte stream to a machine.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// An attempt to open a [`Stream`].
pub type Dialing = Pin<Box<dyn Future<Output = io::Result<Box<dyn Stream>>> + Send>>;

/// Carries gRPC calls to one machine. It connects at its first call and never reconnects, because
/// the address may belong to a different machine by then.
pub type Channel = BoxCloneSyncService<Request<Body>, Response<Body>, Status>;

type Dial = dyn Fn(NodeAddress) -> Dialing + Send + Sync;
type Open =
    dyn Fn(&NodeAddress, ClientConfig, Duration) -> Result<Channel, CallError> + Send + Sync;

/// How machines are reached: over TCP by default, or in memory in a simulation.
#[derive(Clone)]
pub struct Network(Arc<Open>);

impl Network {
    /// A network in which `dial` opens each connection, which then carries TLS and HTTP/2.
    pub fn new(dial: impl Fn(NodeAddress) -> Dialing + Send + Sync + 'static) -> Self {
        let dial: Arc<Dial> = Arc::new(dial);
        Self::of_channels(move |address, tls, limit| channel(&dial, address, tls, limit))
    }

    /// A network with its own implementation of [`Self::channel`].
    pub fn of_channels(
        open: impl Fn(&NodeAddress, ClientConfig, Duration) -> Result<Channel, CallError>
        + Send
        + Sync
        + 'static,
    ) -> Self {
        Self(Arc::new(open))
    }

    /// Creates a channel to `address`, without connecting.
    pub fn channel(
        &self,
        address: &NodeAddress,
        tls: ClientConfig,
        connect_timeout: Duration,
    ) -> Result<Channel, CallError> {
        self.0(address, tls, connect_timeout)
    }
}

impl Default for Network {
    fn default() -> Self {
        Self::new(|address| Box::pin(open_tcp(address)))
    }
}

impl std::fmt::Debug for Network {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Network")
    }
}

fn channel(
    network: &Arc<Dial>,
    address: &NodeAddress,
    tls: ClientConfig,
    connect_timeout: Duration,
) -> Result<Channel, CallError> {
    let bad = |why: String| CallError::Unreachable(format!("{address}: {why}"));
    let name = address
        .server_name()
        .ok_or_else(|| bad("the host is neither a DNS name nor an IP address".to_owned()))?;
    // The connector handles TLS itself, so that handshake errors stay typed and the unverified
    // maintenance probe can share the code. tonic therefore dials "http" but sends "https".
    let endpoint = Endpoint::from_shared(format!("http://{address}"))
        .map_err(|error| bad(error.to_string()))?
        .origin(
            Uri::try_from(format!("https://{address}")).map_err(|error| bad(error.to_string()))?,
        );
    let target = (network.clone(), address.clone());
    let tls = Arc::new(tls);
    let connected = Arc::new(AtomicBool::new(false));
    let channel = endpoint.connect_with_connector_lazy(tower::service_fn(move |_: Uri| {
        let (target, name, tls) = (target.clone(), name.clone(), Arc::clone(&tls));
        let connected = Arc::clone(&connected);
        async move {
            if connected.load(Ordering::Acquire) {
                return Err(DialError::Lost);
            }
            let stream = timeout(connect_timeout, dial(target, name, tls))
                .await
                .unwrap_or(Err(DialError::Late(connect_timeout)))?;
            connected.store(true, Ordering::Release);
            Ok(stream)
        }
    }));
    Ok(Channel::new(
        channel.map_err(|error| Status::from_error(error.into())),
    ))
}

async fn open_tcp(address: NodeAddress) -> io::Result<Box<dyn Stream>> {
    let tcp = TcpStream::connect((address.host, address.port)).await?;
    tcp.set_nodelay(true)?;
    // Discard unsent bytes on close. Otherwise the kernel could still deliver a call whose outcome
    // was already recorded as unknown.
    tcp.set_zero_linger()?;
    notice_a_lost_peer(&tcp)?;
    Ok(Box::new(tcp))
}

async fn dial(
    (network, address): (Arc<Dial>, NodeAddress),
    name: ServerName<'static>,
    tls: Arc<ClientConfig>,
) -> Result<TokioIo<tokio_rustls::client::TlsStream<Box<dyn Stream>>>, DialError> {
    let plain = network(address).await.map_err(DialError::Tcp)?;
    let mut stream = TlsConnector::from(tls)
        .connect(name, plain)
        .await
        .map_err(DialError::of_handshake)?;
    // In TLS 1.3, the client finishes before the server has verified its certificate. An HTTP/2
    // server sends first, so its first byte confirms acceptance, and a rejection is read here
    // before any call instead of being lost in a failed write. If it sends nothing, continue
    // anyway.
    match timeout(FIRST_WORD, stream.fill_buf()).await {
        Ok(Ok([])) => Err(DialError::Tls(io::ErrorKind::UnexpectedEof.into())),
        Ok(Err(error)) => Err(DialError::Tls(error)),
        Ok(Ok(_)) | Err(_) => Ok(TokioIo::new(stream)),
    }
}

/// Makes the kernel close the connection if the peer disappears.
fn notice_a_lost_peer(tcp: &TcpStream) -> io::Result<()> {
    let socket = SockRef::from(tcp);
    let keepalive = TcpKeepalive::new()
        .with_time(KEEPALIVE_AFTER)
        .with_interval(KEEPALIVE_INTERVAL);
    #[cfg(target_os = "linux")]
    socket.set_tcp_user_timeout(Some(USER_TIMEOUT))?;
    socket.set_tcp_keepalive(&keepalive)
}
