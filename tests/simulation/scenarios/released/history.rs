//! The history in a saved cluster.

use serde_json::Value;

use crate::api::resources::HISTORY;
use crate::api::{items, text};
use crate::world::World;

/// Checks that the agent has completed the last saved change, and has neither edited nor repeated
/// the others.
pub async fn assert_history_continues(world: &World, cluster: &Value) {
    let mut objects = items(&cluster["objects"]).iter();
    let saved = objects.find(|o| o["kind"] == HISTORY.kind).unwrap();
    let saved = items(&saved["status"]["changes"]);
    let history = world.object(HISTORY, "demo").unwrap();
    let changes = items(&history["status"]["changes"]);
    let (unfinished, finished) = saved.split_last().unwrap();
    let (last, earlier) = changes.split_last().unwrap();
    assert_eq!(earlier, finished);
    assert_eq!(text(&unfinished["result"]), "");
    assert_eq!(last["result"], "Complete");
    for field in ["id", "startedAt", "user"] {
        assert_eq!(last[field], unfinished[field]);
    }
    assert!(items(&last["actions"]).starts_with(items(&unfinished["actions"])));

    let output = world.run_command("kubectl ichor history -o json").await;
    let listed: Vec<Value> = serde_json::from_str(&output.stdout).unwrap();
    for change in changes {
        let entries = listed.iter().filter(|entry| entry["change"] == *change);
        assert_eq!(entries.count(), 1, "{change}");
    }
}

/// Undoes the upgrade whose operation was deleted, so that only the saved history describes it.
pub async fn undo_the_recorded_upgrade(world: &World) {
    let history = world.object(HISTORY, "demo").unwrap();
    let mut changes = items(&history["status"]["changes"]).iter();
    let upgrade = changes
        .find(|change| change["type"] == "TalosUpgrade")
        .unwrap();
    let name = text(&upgrade["name"]);
    world.types(&format!("kubectl ichor undo {name}")).await;
    world.settle().await;
    for machine in world.sim.nodes() {
        assert_eq!(
            machine.system().version,
            text(&upgrade["from"]),
            "{}",
            machine.name
        );
    }
    assert_eq!(world.cluster().reason("UpToDate"), "VersionsMatch");
}
