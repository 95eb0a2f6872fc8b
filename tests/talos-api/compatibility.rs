//! Keeps the upgrade planner's compatibility table equal to Talos' library.

use serde_json::Value;

use crate::conformance::conformance;

const TABLE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../crates/upgrade/src/compatibility.jsonl"
);

#[tokio::test]
async fn the_compatibility_table_is_current() {
    let rows: Vec<Value> = conformance(&["compatibility"]).await;
    let expected: String = rows.iter().map(|row| row.to_string() + "\n").collect();
    let stored = std::fs::read_to_string(TABLE).unwrap();
    if stored != expected && std::env::var_os("UPDATE").is_some() {
        return std::fs::write(TABLE, expected).unwrap();
    }
    assert_eq!(stored, expected, "run make generate");
    assert_eq!(ichor_upgrade::compatibility::releases().len(), rows.len());
}
