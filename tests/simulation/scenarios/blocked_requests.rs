//! A request that only the agent finds blocked is canceled, unless the user wants it queued.

use std::sync::Arc;

use serde_json::{Value, json};
use tokio::sync::Notify;

use super::operations::{cancel, next_operation, until_complete, until_reason};
use super::steps::{
    assert_unchanged, end_request_faults, fail_requests, on_workers, prints, without_workers,
};
use crate::api::resources::OPERATION;
use crate::api::{RequestFault, User};
use crate::clock;
use crate::world::World;

const REBOOT: &str = "kubectl ichor reboot --role worker";
const DELETION: &str = "DELETE .*/talosoperations/";

/// The number of operations that have ever been created.
fn created(world: &World) -> usize {
    let versions = world.versions(OPERATION);
    let uids: std::collections::BTreeSet<_> = versions.iter().map(|o| o.uid()).collect();
    uids.len()
}

async fn assert_canceled(world: &World) {
    let is_gone = || world.unfinished_operations().is_empty();
    world.until(1, "the operation is gone", is_gone).await;
}

#[test]
fn a_shutdown_is_canceled_even_if_a_response_is_lost() {
    without_workers(async |world| {
        world.cut_power("cp-3").await;
        clock::minutes(3).await;
        for lost in ["", "POST", "DELETE"] {
            world.api.intercept(move |request| {
                let path = request.uri().path();
                if request.extensions().get() != Some(&User::Admin) {
                    None
                } else if path.contains("/talosclusters") {
                    // The user cannot make a plan, which would find the cause.
                    Some(RequestFault::Status(403))
                } else {
                    let is_lost = request.method() == lost && path.contains("/talosoperations");
                    is_lost.then_some(RequestFault::StatusAfterEffect(504))
                }
            });
            let before = created(world);
            let parts = [
                "error: the shutdown of cp-2 is blocked and was canceled:",
                "cp-3",
                "Use talosctl shutdown for that",
                "once it is safe: kubectl ichor shutdown cp-2 --queue",
            ];
            prints(world, "kubectl ichor shutdown cp-2", 4, &parts).await;
            assert_canceled(world).await;
            assert_eq!(created(world), before + 1, "{lost}");
        }
        end_request_faults(world);
        for (flag, code) in [("--queue", 0), ("-w", 130)] {
            let line = format!("kubectl ichor shutdown cp-2 {flag}");
            let limit = Some(std::time::Duration::from_mins(1));
            assert_eq!(world.run_for(&line, limit).await.code, code, "{flag}");
            let name = next_operation(world).await;
            assert!(
                !until_reason(world, &name, "EtcdUnhealthy")
                    .await
                    .is_deleted()
            );
            cancel(world, &name).await;
        }
        assert_unchanged(world);
    });
}

#[test]
fn a_cancellation_is_evaluated_again_after_a_status_update_and_exits_4_only_if_it_succeeds() {
    on_workers(2, async |world| {
        // The agent may not list ConfigMaps.
        let check = json!({"apiVersion": "v1", "kind": "ConfigMap", "expression": "true"});
        world.edit_cluster(json!({"rollout": {"healthChecks": [check]}}));
        clock::seconds(5).await;
        let conflicts = fail_requests(world, &[DELETION], RequestFault::Status(409), 1);
        let output = world.run_command(&format!("{REBOOT} -o json")).await;
        let result: Value = serde_json::from_str(&output.stdout).unwrap();
        assert_eq!((output.code, conflicts()), (4, 1));
        assert_eq!(result["reasons"], json!(["HealthCheckForbidden"]));
        assert_canceled(world).await;

        let denials = fail_requests(world, &[DELETION], RequestFault::Status(403), usize::MAX);
        prints(world, REBOOT, 1, &["kubectl ichor cancel reboot-"]).await;
        // A later command does not cancel an operation that it did not create.
        world.types(REBOOT).await;
        assert_eq!((denials(), created(world)), (1, 2));
        end_request_faults(world);
        cancel(world, &next_operation(world).await).await;
        assert_unchanged(world);

        let arrival = Arc::new(Notify::new());
        let held = fail_requests(world, &[DELETION], RequestFault::Until(arrival.clone()), 1);
        let (_, name) = tokio::join!(world.types(REBOOT), async {
            world.until(1, "the deletion is sent", || held() == 1).await;
            let name = next_operation(world).await;
            world.edit_cluster(json!({"rollout": {"healthChecks": null}}));
            let runs = || world.object(OPERATION, &name).unwrap()["status"]["phase"] == "Running";
            world.until(1, "the reboot starts", runs).await;
            arrival.notify_one();
            name
        });
        until_complete(world, &name).await;
    });
}
