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
