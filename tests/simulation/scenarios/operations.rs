//! Requests operations, and waits for their results.

use std::collections::BTreeSet;

use serde_json::json;

use super::steps::unlocked;
use crate::api::resources::{NODE, OPERATION};
use crate::api::{Stored, items, text};
use crate::clock;
use crate::world::World;

/// Creates the operation `name`, which reboots these machines in order.
pub fn reboot_all(world: &World, name: &str, machines: &[&str]) {
    world.create(
        OPERATION,
        name,
        json!({"reboot": {"target": {"machines": machines}}}),
    );
}

/// Waits until the operation's message contains `part`.
pub async fn until_message(world: &World, name: &str, part: &str) -> Stored {
    let operation = || world.object(OPERATION, name).unwrap();
    world
        .until(30, part, || {
            text(&operation()["status"]["message"]).contains(part)
        })
        .await;
    operation()
}

/// Every message that the operation has had.
pub fn messages(world: &World, name: &str) -> Vec<String> {
    let versions = world
        .versions(OPERATION)
        .into_iter()
        .filter(|o| o.name() == name);
    versions
        .map(|o| text(&o["status"]["message"]).to_owned())
        .collect()
}

/// Waits for an unfinished operation, and returns its name.
pub async fn next_operation(world: &World) -> String {
    world
        .until(30, "an operation exists", || {
            !world.unfinished_operations().is_empty()
        })
        .await;
    world.unfinished_operations()[0].name().to_owned()
}

/// Waits until exactly these machines have been rebooted once each, and checks that none follows.
pub async fn stops_after(world: &World, machines: &[&str]) {
    world
        .until(30, "the machines are rebooted", || {
            rebooted(world).len() >= machines.len()
        })
        .await;
    clock::seconds(65).await;
    assert_eq!(rebooted(world), machines);
}

/// The largest number of Nodes that were cordoned at the same time.
pub fn most_cordoned(world: &World) -> usize {
    let mut cordoned = BTreeSet::new();
    let counts = world.versions(NODE).into_iter().map(|node| {
        if node["spec"]["unschedulable"] == true {
            cordoned.insert(node.name().to_owned());
        } else {
            cordoned.remove(node.name());
        }
        cordoned.len()
    });
    counts.max().unwrap()
}

/// Waits until any condition of the operation has `reason`.
pub async fn until_reason(world: &World, name: &str, reason: &str) -> Stored {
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
pub async fn until_complete(world: &World, name: &str) -> Vec<String> {
    let end = world.end_of(name).await;
    assert!(end.starts_with("Complete"), "{end}");
    unlocked(world).await;
    let operation = world.object(OPERATION, name).unwrap();
    let machines = items(&operation["status"]["machines"]).iter();
    let skipped = machines.filter(|entry| entry["skipped"] == true);
    skipped
        .map(|entry| text(&entry["name"]).to_owned())
        .collect()
}

pub async fn cancel(world: &World, name: &str) {
    world.types(&format!("kubectl delete top {name}")).await;
    world.gone(OPERATION, name).await;
}

/// The machine of each Reboot call, sorted.
pub fn rebooted(world: &World) -> Vec<String> {
    let mut names = world.calls("Reboot");
    names.sort();
    names
}

#[test]
fn why_groups_equal_failures() {
    super::steps::on_workers(0, async |world| {
        for number in 0..40 {
            world.create(
                OPERATION,
                &format!("failed-{number}"),
                json!({"reboot": {"target": {"role": "worker"}}}),
            );
        }
        crate::clock::minutes(1).await;
        let output = world.run_command("kubectl ichor why").await.text();
        assert!(output.lines().count() < 20 && output.contains("and 17 more"));
        assert_eq!(world.why().await.1.len(), 40);
    });
}
