//! Talos and Kubernetes upgrades that fail or are interrupted.

mod daemon_sets;
mod extension_services;
mod extensions;
mod holds;
mod kubernetes;
mod talos;

use std::sync::Mutex;
use std::time::Duration;

use ichor_talos::{ClientOptions, Network, Stream, TalosClient, TalosConfig};

use super::operations::{cancel, until_complete, until_reason};
use crate::clock;
use crate::world::World;

/// A client with one in-memory connection to the machine.
fn talos_client(world: &World, machine: &str) -> TalosClient {
    let address = world.machine(machine).address().to_string();
    let connection = Mutex::new(world.sim.dial(&address).ok());
    let network = Network::new(move |_| {
        let stream = connection.lock().unwrap().take();
        let stream = stream.ok_or(std::io::ErrorKind::NotConnected);
        Box::pin(async move { Ok(Box::new(stream?) as Box<dyn Stream>) })
    });
    let expiry = clock::now() + Duration::from_hours(24);
    let config = world.sim.talosconfig_for("os:admin", expiry).unwrap();
    let config = TalosConfig::parse(&config, clock::now()).unwrap();
    TalosClient::connect_via(&network, &config, &address, ClientOptions::default()).unwrap()
}
