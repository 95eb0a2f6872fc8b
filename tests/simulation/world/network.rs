//! The connections from an agent to the machines.

use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use futures::future::BoxFuture;
use ichor_talos::{CallError, Network, Stream};

use super::{Partial, World};
use crate::api::resources::POD;
use crate::api::text;

/// Maps the host that an agent dials to the address that receives the connection.
pub type Router = Box<dyn FnMut(&World, &str) -> Option<Ipv4Addr> + Send>;

/// The cluster has two DNS Services. Nothing responds at any other address.
pub(super) fn ask_cluster_dns(
    address: SocketAddr,
    _: Vec<u8>,
) -> BoxFuture<'static, std::io::Result<()>> {
    match address.to_string().as_str() {
        "10.96.0.10:53" | "10.96.0.53:53" => Box::pin(async { Ok(()) }),
        _ => Box::pin(std::future::pending()),
    }
}

impl World {
    /// Redirects each new connection of an agent for which `router` returns an address. From then
    /// on, the agents use their own TLS and HTTP/2 transport.
    pub fn route(&self, router: impl FnMut(&Self, &str) -> Option<Ipv4Addr> + Send + 'static) {
        *self.router.lock().unwrap() = Some(Box::new(router));
    }

    /// Whether pod traffic can enter and leave a Node.
    pub(super) fn has_tunnel(&self, node: &str) -> bool {
        let setting = self.faults().tunnel_fails_with;
        setting.is_none_or(|part| !self.machine(node).active_config().contains(part))
    }

    /// Connects from a pod on `node` to another pod. Only the agents listen.
    pub(super) fn pod_network(
        &self,
        node: String,
    ) -> impl Fn(SocketAddr) -> BoxFuture<'static, std::io::Result<()>> + use<> {
        let world = self.this.clone();
        move |address| {
            let world = world.upgrade().unwrap();
            let is_up = |node: &str| world.has_tunnel(node) && world.machine(node).now().in_cluster;
            let is_reached = world.api.list(POD).iter().any(|pod| {
                let other = text(&pod["spec"]["nodeName"]);
                pod["status"]["podIP"] == address.ip().to_string()
                    && (other == node || (is_up(other) && is_up(&node)))
            });
            Box::pin(async move {
                match address.port() {
                    _ if !is_reached => std::future::pending().await,
                    8080 => Ok(()),
                    _ => Err(ErrorKind::ConnectionRefused.into()),
                }
            })
        }
    }

    /// The network of an agent on `node`.
    pub(super) fn network(
        &self,
        node: String,
        is_online: Arc<dyn Fn() -> bool + Send + Sync>,
    ) -> Network {
        let (world, can_dial) = (self.this.clone(), is_online.clone());
        let wire = Network::new(move |address| {
            let world = world
                .upgrade()
                .filter(|_| can_dial())
                .ok_or(ErrorKind::NetworkUnreachable.into());
            let stream = world.and_then(|world| {
                let routed = world.router.lock().unwrap().as_mut().unwrap()(&world, &address.host);
                world
                    .sim
                    .dial(&routed.map_or(address.host, |to| to.to_string()))
            });
            Box::pin(async { Ok(Box::new(stream?) as Box<dyn Stream>) })
        });
        let world = self.this.clone();
        Network::of_channels(move |address, tls, timeout| {
            let world = world
                .upgrade()
                .ok_or_else(|| CallError::Unreachable("the simulation has ended".to_owned()))?;
            if world.has_fault(Partial::BlockedTalosPort, &node)
                && world.machine(&node).address().to_string() != address.host
            {
                return Ok(world
                    .sim
                    .channel(&address.host, tls, timeout, Arc::new(|| false)));
            }
            if world.router.lock().unwrap().is_some() {
                return wire.channel(address, tls, timeout);
            }
            Ok(world
                .sim
                .channel(&address.host, tls, timeout, is_online.clone()))
        })
    }
}
