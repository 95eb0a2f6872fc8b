//! One agent process, and its connections to the outside. A simulation supplies its own.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use futures::future::BoxFuture;
use ichor_backup::store::{self, Store};
use ichor_k8s::connect::ConnectError;
use ichor_lock::Clock;
use ichor_talos::Network;
use kube::{Client, Config};
use tokio::net::{TcpStream, UdpSocket};
use tokio::runtime::Handle;

use super::instance::Instance;
use super::metrics::Metrics;
use super::settings::Settings;

/// Creates a client for the API server and credentials in a configuration.
pub type Connect = Arc<dyn Fn(Config) -> Result<Client, ConnectError> + Send + Sync>;

/// Creates a client for a backup bucket.
pub type OpenBucket = Arc<dyn Fn(&store::Config) -> Result<Store, store::Error> + Send + Sync>;

/// Opens a TCP connection, and closes it again.
pub type OpenTcp = Arc<dyn Fn(SocketAddr) -> BoxFuture<'static, std::io::Result<()>> + Send + Sync>;

/// The [`OpenTcp`] of a real network.
pub fn open_tcp() -> OpenTcp {
    Arc::new(|address| Box::pin(async move { TcpStream::connect(address).await.map(drop) }))
}

/// Sends a UDP datagram, and waits for any response from the same address.
pub type AskUdp =
    Arc<dyn Fn(SocketAddr, Vec<u8>) -> BoxFuture<'static, std::io::Result<()>> + Send + Sync>;

/// The [`AskUdp`] of a real network.
pub fn ask_udp() -> AskUdp {
    Arc::new(|address, request| {
        Box::pin(async move {
            let any: IpAddr = match address {
                SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
                SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
            };
            let socket = UdpSocket::bind((any, 0)).await?;
            socket.connect(address).await?;
            socket.send(&request).await?;
            socket.recv(&mut [0; 512]).await.map(drop)
        })
    })
}

/// The parts of an agent that outlive a term of leadership.
#[derive(Clone)]
pub struct Replica {
    /// The agent's pod.
    pub instance: Instance,
    /// The timeouts and intervals.
    pub settings: Settings,
    /// The cluster that the agent runs in. Writes are never retried: see `ichor_k8s::connect`.
    pub client: Client,
    /// The same cluster, for leader election. The runtime that opens a connection also drives it,
    /// so the controllers must never use this client.
    pub election_client: Client,
    /// The runtime of the controllers. Leader election runs on the runtime that calls `lead`.
    pub controllers: Handle,
    /// The address and authority of that cluster's API server.
    pub api: Arc<Config>,
    /// Connects with other credentials than the agent's own.
    pub connect: Connect,
    /// The way to the machines' Talos API.
    pub network: Network,
    /// The way to other pods.
    pub open_tcp: OpenTcp,
    /// The way to the cluster's DNS servers.
    pub ask_udp: AskUdp,
    /// Connects to the bucket for backups.
    pub open_bucket: OpenBucket,
    /// Monotonic, and counts suspended time.
    pub clock: Arc<dyn Clock>,
    /// The metrics that this process serves.
    pub metrics: Arc<Metrics>,
    /// When this process started.
    pub started_at: jiff::Timestamp,
}
