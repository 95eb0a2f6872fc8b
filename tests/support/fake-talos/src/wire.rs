//! The transport of a simulated machine: TLS, ping limits, network partitions and power loss.

use std::collections::HashMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::Mutex;
use std::sync::atomic::AtomicUsize;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::BoxStream;
use ichor_test_host::error::{BedError, Result};
use ichor_test_host::wait;
use rustls::ServerConfig;
use tokio::io::DuplexStream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_stream::Stream;
use tokio_stream::wrappers::{ReceiverStream, WatchStream};
use tokio_stream::wrappers::{TcpListenerStream, UnboundedReceiverStream};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tonic::transport::server::Connected;

use super::pings::Pings;

/// A TCP stream that stalls during a network partition, and is reset when the machine's API stops.
pub(super) struct Wire {
    tcp: Box<dyn ichor_talos::Stream>,
    cut: watch::Receiver<bool>,
    // Wakes a waiting reader or writer when a partition starts or ends.
    changes_read: WatchStream<bool>,
    changes_write: WatchStream<bool>,
    gone: Pin<Box<WaitForCancellationFutureOwned>>,
    gone_token: CancellationToken,
}

impl Wire {
    fn new(
        tcp: Box<dyn ichor_talos::Stream>,
        cut: &watch::Receiver<bool>,
        gone: &CancellationToken,
    ) -> Self {
        Self {
            tcp,
            changes_read: WatchStream::from_changes(cut.clone()),
            changes_write: WatchStream::from_changes(cut.clone()),
            cut: cut.clone(),
            gone: Box::pin(gone.clone().cancelled_owned()),
            gone_token: gone.clone(),
        }
    }

    /// Ready when traffic can pass.
    fn passable(&mut self, cx: &mut Context<'_>, write: bool) -> Poll<io::Result<()>> {
        let broken = || Err(io::Error::from(io::ErrorKind::ConnectionReset));
        if self.gone_token.is_cancelled() {
            return Poll::Ready(broken());
        }
        if !write {
            // A reader is always waiting, so the reader is the one to wake on shutdown.
            use std::future::Future as _;
            if self.gone.as_mut().poll(cx).is_ready() {
                return Poll::Ready(broken());
            }
        }
        let changes = if write {
            &mut self.changes_write
        } else {
            &mut self.changes_read
        };
        // Poll until pending, so that the next change wakes this task.
        while let Poll::Ready(change) = Pin::new(&mut *changes).poll_next(cx) {
            if change.is_none() {
                return Poll::Ready(broken());
            }
        }
        if *self.cut.borrow() {
            Poll::Pending
        } else {
            Poll::Ready(Ok(()))
        }
    }
}

impl AsyncRead for Wire {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.passable(cx, false))?;
        Pin::new(&mut self.tcp).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Wire {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.passable(cx, true))?;
        Pin::new(&mut self.tcp).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.passable(cx, true))?;
        Pin::new(&mut self.tcp).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.passable(cx, true))?;
        Pin::new(&mut self.tcp).poll_shutdown(cx)
    }
}

/// A TLS connection whose handshake is done.
pub(super) struct Connection {
    tls: TlsStream<Wire>,
    pings: Pings,
}

/// The client's identity: the roles in its certificate, or none without a certificate.
#[derive(Clone, Debug, Default)]
pub(super) struct Peer {
    pub(super) roles: Arc<Vec<String>>,
}

impl Connected for Connection {
    type ConnectInfo = Peer;

    fn connect_info(&self) -> Peer {
        Peer::of(self.tls.get_ref().1)
    }
}

impl Peer {
    pub(super) fn of(connection: &rustls::ServerConnection) -> Self {
        let certificates = connection.peer_certificates().unwrap_or_default();
        let roles = certificates
            .first()
            .map(|leaf| roles(leaf))
            .unwrap_or_default();
        Peer {
            roles: Arc::new(roles),
        }
    }
}

/// The organizations in a client certificate. Empty unless it is only for client authentication.
fn roles(certificate: &[u8]) -> Vec<String> {
    let Ok((_, certificate)) = x509_parser::parse_x509_certificate(certificate) else {
        return Vec::new();
    };
    match certificate.extended_key_usage() {
        Ok(Some(usage))
            if usage.value.client_auth && !usage.value.server_auth && !usage.value.any => {}
        _ => return Vec::new(),
    }
    certificate
        .subject()
        .iter_organization()
        .filter_map(|organization| organization.as_str().ok().map(str::to_owned))
        .collect()
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.tls).poll_read(cx, buffer))?;
        if self.pings.received(&buffer.filled()[before..]) {
            let why = "too_many_pings";
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::ConnectionAborted, why)));
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let sent = ready!(Pin::new(&mut self.tls).poll_write(cx, bytes))?;
        self.pings.sent(&bytes[..sent]);
        Poll::Ready(Ok(sent))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tls).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tls).poll_shutdown(cx)
    }
}

/// Listens on a machine's address and yields the connections that complete the TLS handshake.
/// Canceling `gone` closes the listener and all connections.
pub(super) async fn listen(
    switch: Option<&Switch>,
    address: Ipv4Addr,
    port: u16,
    tls: Arc<ServerConfig>,
    cut: &watch::Receiver<bool>,
    pings: &Arc<AtomicUsize>,
    gone: &CancellationToken,
) -> Result<ReceiverStream<io::Result<Connection>>> {
    let mut incoming = match switch {
        Some(switch) => switch.listen(address),
        None => accept(address, port).await?,
    };
    let (sender, receiver) = mpsc::channel(16);
    let (cut, pings, gone) = (cut.clone(), Arc::clone(pings), gone.clone());
    let acceptor = TlsAcceptor::from(tls);
    tokio::spawn(async move {
        loop {
            let tcp = tokio::select! {
                Some(stream) = incoming.next() => stream,
                () = gone.cancelled() => return,
            };
            let wire = Wire::new(tcp, &cut, &gone);
            let (acceptor, sender) = (acceptor.clone(), sender.clone());
            let pings = Pings::new(Arc::clone(&pings));
            // One task per handshake, so that a stalled client does not block the others.
            tokio::spawn(async move {
                if let Ok(tls) = acceptor.accept(wire).await {
                    let _ = sender.send(Ok(Connection { tls, pings })).await;
                }
            });
        }
    });
    Ok(ReceiverStream::new(receiver))
}

type Incoming = BoxStream<'static, Box<dyn ichor_talos::Stream>>;

async fn accept(address: Ipv4Addr, port: u16) -> Result<Incoming> {
    // The previous listener may still be closing.
    let listener = wait::until(
        Duration::from_secs(5),
        "the address to be free",
        async || bind(address, port, 128).map_err(|e| e.to_string()),
    )
    .await?;
    let accepted = TcpListenerStream::new(listener).filter_map(async |tcp| {
        let tcp = tcp.ok()?;
        let _ = tcp.set_nodelay(true);
        Some(Box::new(tcp) as Box<dyn ichor_talos::Stream>)
    });
    Ok(accepted.boxed())
}

/// An in-memory network between clients and the machines' Talos APIs.
#[derive(Debug, Default)]
pub(super) struct Switch(Mutex<HashMap<Ipv4Addr, mpsc::UnboundedSender<DuplexStream>>>);

impl Switch {
    fn listen(&self, address: Ipv4Addr) -> Incoming {
        let (sender, receiver) = mpsc::unbounded_channel();
        super::lock(&self.0).insert(address, sender);
        let streams = UnboundedReceiverStream::new(receiver);
        streams.map(|stream| Box::new(stream) as _).boxed()
    }

    pub(super) fn dial(&self, host: &str) -> io::Result<DuplexStream> {
        let (client, server) = tokio::io::duplex(1 << 16);
        let listeners = super::lock(&self.0);
        let listener = host
            .parse()
            .ok()
            .and_then(|host: Ipv4Addr| listeners.get(&host));
        let accepted = listener.and_then(|listener| listener.send(server).ok());
        accepted.ok_or(io::ErrorKind::ConnectionRefused)?;
        Ok(client)
    }
}

fn bind(address: Ipv4Addr, port: u16, queue: u32) -> io::Result<TcpListener> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind(SocketAddr::from((address, port)))?;
    socket.listen(queue)
}

/// A listener with a full backlog, so that connections are neither accepted nor refused.
#[derive(Debug)]
pub(super) struct Hole {
    _listener: TcpListener,
    _waiting: Vec<TcpStream>,
}

/// Makes the kernel drop connection attempts to this address.
pub(super) async fn swallow(address: Ipv4Addr, port: u16) -> Result<Hole> {
    let here = SocketAddr::from((address, port));
    let listener = wait::until(
        Duration::from_secs(5),
        "the address to be free",
        async || bind(address, port, 0).map_err(|e| e.to_string()),
    )
    .await?;
    let mut waiting = Vec::new();
    while let Ok(connected) = timeout(Duration::from_millis(300), TcpStream::connect(here)).await {
        waiting.push(connected.map_err(|e| BedError::io(format!("{here}"), e))?);
    }
    Ok(Hole {
        _listener: listener,
        _waiting: waiting,
    })
}

/// Whether all these ports are free at `address`.
pub(super) fn free(address: Ipv4Addr, ports: &[u16]) -> bool {
    ports
        .iter()
        .all(|port| std::net::TcpListener::bind((address, *port)).is_ok())
}
