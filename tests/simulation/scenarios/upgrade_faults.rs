//! Talos and Kubernetes upgrades that fail or are interrupted.

mod extensions;
mod holds;
mod kubernetes;
mod talos;

use std::sync::Mutex;
use std::time::Duration;

use ichor_talos::{ClientOptions, Network, Stream, TalosClient, TalosConfig};

use super::configuration::fixture::until_unlocked;
use crate::api::resources::OPERATION;
use crate::api::{Stored, items, text};
use crate::clock;
use crate::world::World;

/// Waits until any condition of the operation has `reason`.
async fn until_reason(world: &World, name: &str, reason: &str) -> Stored {
    let operation = || world.object(OPERATION, name).unwrap();
    let has_reason = || {
        let operation = operation();
        let conditions = items(&operation["status"]["conditions"]);
        conditions.iter().any(|found| found["reason"] == reason)
    };
    world
        .until(30, &format!("{name} is {reason}"), has_reason)
        .await;
    operation()
}

/// Waits until the operation is complete, and returns the machines that it skipped.
async fn until_complete(world: &World, name: &str) -> Vec<String> {
    let end = world.end_of(name).await;
    assert!(end.starts_with("Complete"), "{end}");
    until_unlocked(world).await;
    let operation = world.object(OPERATION, name).unwrap();
    let machines = items(&operation["status"]["machines"]).iter();
    let skipped = machines.filter(|entry| entry["skipped"] == true);
    skipped
        .map(|entry| text(&entry["name"]).to_owned())
        .collect()
}

async fn cancel(world: &World, name: &str) {
    world.types(&format!("kubectl delete top {name}")).await;
    world.gone(OPERATION, name).await;
}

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
