//! Many patches, and caches that fall behind.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use http::Method;
use serde_json::json;

use super::{having, until};
use crate::api::resources::{MACHINE, PATCH, Resource};
use crate::api::{items, text};
use crate::clock;
use crate::scenarios::scenario;
use crate::world::Topology::Dedicated;
use crate::world::World;

fn create_sysctl(world: &World, name: &str) {
    let patch = json!({"machine": {"sysctls": {format!("test.{name}"): "1"}}});
    world.create_patch(name, "worker", &patch);
}

/// Also lengthens the monitoring of the canary to one minute.
fn settle_slowly(world: &World) {
    world.edit_cluster(json!({"configuration": {"settle": "2m"}}));
}

/// Stalls a new watch, so that it does not time out during the test.
async fn stall(world: &World, resource: Resource) {
    world.api.close_watches();
    clock::seconds(10).await;
    world.api.stall_watches(resource);
}

#[test]
fn results_are_written_once_and_progress_at_a_limited_rate() {
    const PATCHES: usize = 40;
    scenario(Dedicated, async |world| {
        settle_slowly(world);
        let writes = Arc::new(Mutex::new(Vec::new()));
        let recorded = Arc::clone(&writes);
        world.api.intercept(move |request| {
            let body = request.body();
            if request.method() == Method::PUT && request.uri().path().contains(PATCH.plural) {
                let reason = text(&items(&body["status"]["conditions"])[0]["reason"]).to_owned();
                let name = text(&body["metadata"]["name"]).to_owned();
                recorded
                    .lock()
                    .unwrap()
                    .push((clock::now().as_second(), name, reason));
            }
            None
        });
        let names: Vec<_> = (0..PATCHES).map(|number| format!("p{number}")).collect();
        for name in &names {
            create_sysctl(world, name);
        }
        for name in &names {
            until(world, name, "Applied").await;
        }
        clock::minutes(2).await;

        let writes = writes.lock().unwrap().clone();
        let applied = writes.iter().filter(|(.., reason)| reason == "Applied");
        assert_eq!(applied.count(), PATCHES);
        let (mut results, mut progress) = (BTreeSet::new(), BTreeMap::<_, usize>::new());
        for (second, name, reason) in &writes {
            if !results.insert((name, reason)) {
                *progress.entry(second).or_default() += 1;
            }
        }
        // Two rounds of eight writes can fall into the same second.
        assert!(progress.values().all(|count| *count <= 16), "{progress:?}");
    });
}

#[test]
fn canary_stays_alone_while_the_machine_cache_is_stale() {
    scenario(Dedicated, async |world| {
        settle_slowly(world);
        stall(world, MACHINE).await;
        create_sysctl(world, "new");
        let count = || having(world, "test.new").len();
        world
            .until(4, "the canary has the patch", || count() > 0)
            .await;
        clock::seconds(45).await;
        assert_eq!(count(), 1);
        world.api.close_watches();
        until(world, "new", "Applied").await;
    });
}

#[test]
fn deleted_patch_is_not_sent_from_a_stale_cache() {
    scenario(Dedicated, async |world| {
        settle_slowly(world);
        create_sysctl(world, "old");
        stall(world, PATCH).await;
        super::delete(world, "old");
        clock::minutes(3).await;
        assert_eq!(having(world, "test.old"), [""; 0]);
        world.api.close_watches();
    });
}
