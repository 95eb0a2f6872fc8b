//! Each command that waits survives outages of the API server.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::json;

use super::steps::{
    assert_mentions, crash_agents, end_request_faults, free, remove_blocked, voters, with_workers,
};
use crate::api::{RequestFault, User, text};
use crate::clock;
use crate::world::World;

async fn outage(world: &World) {
    for is_down in [true, false] {
        world.faults().is_api_down = is_down;
        world.refresh_api();
        clock::seconds(if is_down { 20 } else { 0 }).await;
    }
}

fn has_recent_status(world: &World) -> bool {
    let observed_at = text(&world.cluster()["status"]["etcd"]["observedAt"]).parse();
    clock::now() - Duration::from_mins(1) < observed_at.unwrap()
}

/// Runs a command that must succeed and print `result`. After its first write, the API server is
/// down for 20 seconds at each request that the command has not sent since its last write.
async fn survives(world: &World, arguments: &str, result: &str) {
    let (sender, mut requests) = tokio::sync::watch::channel(());
    let (mut writes, mut seen) = (BTreeSet::new(), BTreeSet::new());
    let (catching_up, is_catching_up) = tokio::sync::watch::channel(false);
    world.api.intercept(move |request| {
        let (method, uri) = (request.method(), request.uri());
        if !matches!(request.extensions().get(), Some(User::Admin)) {
            return None;
        }
        if *is_catching_up.borrow() {
            // Concurrent requests share one outage. One for each would add up to minutes.
            seen.insert((writes.len(), uri.path().to_owned()));
            return Some(RequestFault::Status(503));
        }
        if method == "GET" && !writes.is_empty() {
            if seen.insert((writes.len(), uri.path().to_owned())) {
                sender.send_replace(());
            }
        } else if method != "GET"
            && uri.path().contains("/talos")
            && !uri.to_string().contains("dryRun")
        {
            writes.insert(format!("{method} {uri}"));
        }
        None
    });
    let mut outages = 0;
    let command = async {
        let line = format!("kubectl ichor {arguments}");
        let output = world.run_for(&line, Some(Duration::from_hours(3))).await;
        end_request_faults(world);
        output
    };
    let (output, ()) = tokio::join!(command, async {
        while requests.changed().await.is_ok() {
            outages += 1;
            outage(world).await;
            // Without a gap, the outages would add up to a stale status, which stops a command.
            catching_up.send_replace(true);
            clock::seconds(2).await;
            world.within(1, || has_recent_status(world)).await;
            catching_up.send_replace(false);
        }
    });
    assert!(output.code == 0 && outages > 0, "{arguments}: {output:?}");
    assert_mentions(&output.text(), &[result]);
    clock::minutes(2).await;
}

#[test]
fn replacements() {
    with_workers(async |world| {
        world.declare("cp-4", false);
        clock::seconds(10).await;
        survives(world, "replace cp-2 --with cp-4", "cp-2 was removed").await;
        assert_eq!(voters(world), ["cp-1", "cp-3", "cp-4"]);
        survives(world, "replace worker-1", "worker-1 has joined").await;
        assert_eq!(world.calls("Reset"), ["cp-2", "worker-1"]);
    });
}

#[test]
fn joins_and_removals() {
    with_workers(async |world| {
        let add = "add NAME --address ADDRESS --role controlplane";
        survives(world, add, "cp-4 has joined").await;
        survives(world, "remove cp-1 -w", "cp-1 was removed").await;
        survives(world, "reset worker-1 -w", "reset done").await;
        survives(world, "approve worker-1", "worker-1 has joined").await;
    });
}

#[test]
fn operations() {
    with_workers(async |world| {
        survives(world, "backup create -w", "backup done").await;
        survives(world, "reboot --role worker -w", "reboot done").await;
        survives(world, "upgrade --talos v1.14.2 -w", "upgrade done").await;
        survives(world, "rollback worker-1 -w", "rollback done").await;
    });
}

#[test]
fn views() {
    with_workers(async |world| {
        world.create_patch(
            "tune",
            "worker",
            &json!({"machine": {"sysctls": {"user.a": "1"}}}),
        );
        remove_blocked(world, "worker-1").await;
        let views = [
            ("drain worker-1 -w", 0, "worker-1"),
            ("status worker-1 -w", 0, "was removed"),
            ("status tcp/tune -w", 130, "tune: Applied"),
            ("status -w", 130, "healthy, 3 control planes, 1 worker"),
        ];
        let each = views.map(async |(view, code, result)| {
            let line = format!("kubectl ichor {view}");
            let output = world.run_for(&line, Some(Duration::from_mins(15))).await;
            assert_eq!(output.code, code, "{view}: {output:?}");
            assert_mentions(&output.text(), &[result, "watch interrupted"]);
        });
        tokio::join!(futures::future::join_all(each), async {
            clock::seconds(5).await;
            outage(world).await;
            free(world, "worker-1");
        });
    });
}

#[test]
fn doctor() {
    with_workers(async |world| {
        crash_agents(world);
        let (output, ()) = tokio::join!(world.run_command("kubectl ichor doctor"), async {
            clock::seconds(1).await;
            outage(world).await;
        });
        assert_mentions(&output.stderr, &["Waiting for"]);
        assert_mentions(&output.stdout, &["etcd"]);
    });
}
