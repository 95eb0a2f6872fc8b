//! The histories and the start markers in a saved cluster.

use ichor_api::history::TalosHistoryStatus;
use ichor_api::names::START;
use ichor_api::start::Start;
use serde::Deserialize as _;
use serde_json::{Value, json};

use crate::api::resources::HISTORY;
use crate::api::{items, text};
use crate::world::World;

fn saved_history(cluster: &Value) -> Option<&Value> {
    let mut objects = items(&cluster["objects"]).iter();
    objects.find(|o| o["kind"] == HISTORY.kind)?.get("status")
}

/// Checks that the current types keep every stored field and value.
pub fn assert_lossless(cluster: &Value) {
    if let Some(stored) = saved_history(cluster) {
        let decoded = TalosHistoryStatus::deserialize(stored).unwrap();
        assert_eq!(json!(decoded), *stored);
    }
    for object in items(&cluster["objects"]) {
        if let Some(marker) = object["metadata"]["annotations"][START].as_str() {
            let stored: Value = serde_json::from_str(marker).unwrap();
            assert_eq!(json!(Start::deserialize(&stored).unwrap()), stored);
        }
    }
}

/// Checks that the agent has completed the last saved change, and has neither edited nor repeated
/// the others.
pub async fn assert_history_continues(world: &World, cluster: &Value) {
    let saved = items(&saved_history(cluster).unwrap()["changes"]);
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
