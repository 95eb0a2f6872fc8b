//! The connections from an agent to the machines.

use std::io::ErrorKind;
use std::net::Ipv4Addr;
use std::sync::Arc;

use ichor_talos::{CallError, Network, Stream};

use super::World;

/// Maps the host that an agent dials to the address that receives the connection.
pub type Router = Box<dyn FnMut(&World, &str) -> Option<Ipv4Addr> + Send>;

impl World {
    /// Redirects each new connection of an agent for which `router` returns an address. From then
    /// on, the agents use their own TLS and HTTP/2 transport.
    pub fn route(&self, router: impl FnMut(&Self, &str) -> Option<Ipv4Addr> + Send + 'static) {
        *self.router.lock().unwrap() = Some(Box::new(router));
    }

    pub(super) fn network(&self, is_online: Arc<dyn Fn() -> bool + Send + Sync>) -> Network {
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
            if world.router.lock().unwrap().is_some() {
                return wire.channel(address, tls, timeout);
            }
            Ok(world
                .sim
                .channel(&address.host, tls, timeout, is_online.clone()))
        })
    }
}
