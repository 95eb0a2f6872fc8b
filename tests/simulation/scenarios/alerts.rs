//! The gauge behind the alert `IchorNeedsAction` reports the same findings as `why`.

use std::collections::BTreeSet;

use serde_json::json;

use super::steps::{delete, free, on_workers, protect, put_secret};
use crate::api::resources::PATCH;
use crate::api::text;
use crate::clock;
use crate::world::World;

fn series(world: &World) -> BTreeSet<String> {
    let scrape = world.agents.scrape();
    let lines = scrape
        .lines()
        .filter_map(|line| line.strip_prefix("ichor_needs_action"));
    lines.map(str::to_owned).collect()
}

/// Checks that the gauge reports `reason` without a gap until the alert fires, and agrees with `why`.
async fn alerts(world: &World, reason: &str) {
    let is_reported = || series(world).iter().any(|line| line.contains(reason));
    world
        .until(30, "the gauge has the reason", is_reported)
        .await;
    for _ in 0..180 {
        clock::seconds(5).await;
        assert!(is_reported(), "the gauge has a gap");
    }
    let (code, items) = world.why().await;
    let needed = items.iter().filter(|item| item["needsAttention"] == true);
    let expected = needed.map(|item| {
        let labels = ["namespace", "cluster", "kind", "name", "reason"]
            .map(|label| format!("{label}={:?}", text(&item[label])));
        format!("{{{}}} 1", labels.join(","))
    });
    assert_eq!((code, series(world)), (4, expected.collect()));
}

async fn clears(world: &World) {
    world
        .until(5, "the gauge is absent", || series(world).is_empty())
        .await;
    assert_eq!(world.why().await.0, 0);
}

#[test]
fn a_blocked_automatic_reboot_alerts() {
    on_workers(2, async |world| {
        protect(world, "worker-1").await;
        world.edit_cluster(json!({"configuration": {"reboots": "Automatic"}}));
        world.create_patch(
            "env",
            "worker",
            &json!({"machine": {"env": {"BOOT_ID": "a"}}}),
        );
        alerts(world, "DrainFailed").await;
        free(world, "worker-1");
        world.settle().await;
        clears(world).await;
    });
}

#[test]
fn an_unusable_patch_alerts_until_it_is_fixed_or_deleted() {
    on_workers(0, async |world| {
        for name in ["fixed", "deleted"] {
            let source = json!({"secretKeyRef": {"name": name, "key": "patch"}});
            world.create(
                PATCH,
                name,
                json!({"target": {"role": "controlplane"}, "patchFrom": source}),
            );
        }
        alerts(world, "Unusable").await;
        assert_eq!(series(world).len(), 2);
        delete(world, PATCH, "deleted");
        let patch = "machine: {sysctls: {vm.swappiness: '10'}}";
        put_secret(world, "fixed", "configuration", "patch", patch);
        clears(world).await;
    });
}
