//! The cost of the periodic health check of a machine.

use std::sync::{Arc, Mutex};

use ichor_fake_talos::TalosVersion::V1_13;
use serde_json::json;

use super::configuration::fixture::on_cluster;
use super::operations::until_complete;
use super::steps::with_workers;
use crate::api::resources::OPERATION;
use crate::clock;
use crate::world::{Topology, World};

/// Asserts that each check of `worker-1` makes this many Talos calls, and writes nothing.
async fn assert_each_check_makes(world: &World, calls: usize) {
    // Start halfway between two checks.
    clock::seconds(120).await;
    let before = world.calls_to("worker-1");
    let is_checked = || world.calls_to("worker-1") > before;
    world.until(2, "worker-1 is checked", is_checked).await;
    clock::seconds(30).await;

    let requests = Arc::new(Mutex::new(Vec::new()));
    let log = requests.clone();
    world.api.intercept(move |request| {
        if request.uri().path().contains("/talosmachines/worker-1") {
            log.lock().unwrap().push(request.method().clone());
        }
        None
    });
    let before = world.calls_to("worker-1");
    clock::seconds(5 * 60).await;
    // One check in five also lists the directories, in four calls.
    assert_eq!(world.calls_to("worker-1") - before, 5 * calls + 4);
    assert_eq!(*requests.lock().unwrap(), [http::Method::GET; 5]);
}

#[test]
fn health_check_of_a_worker_makes_nine_talos_calls_and_no_write() {
    with_workers(async |world| assert_each_check_makes(world, 9).await);
}

/// Talos 1.13 has no resource for the boot ID, by which the agent recognizes an unchanged image.
#[test]
fn an_unchanged_machine_is_not_asked_for_its_image_again() {
    on_cluster(Topology::Single, 1, V1_13, async |world| {
        let upgrade = json!({"talos": "v1.13.10", "target": {"machines": ["worker-1"]}});
        world.create(OPERATION, "up", json!({"upgrade": upgrade}));
        until_complete(world, "up").await;
        clock::minutes(10).await;
        // The tenth call reads the boot ID from a file.
        assert_each_check_makes(world, 10).await;
    });
}
