//! Maintenance windows and `paused` hold only the rollouts that the agent starts.

use ichor_api::conditions::CONFIG_APPLIED;
use ichor_api::{ConditionStatus, TalosOperation};
use jiff::{SignedDuration, Timestamp};
use kube::ResourceExt as _;
use serde_json::json;

use super::{BED, apply, configure, is_held, reboot_of_workers, rebooted, succeeds, until};
use crate::common::{on_stage, patches};

#[test]
fn an_automatic_reboot_waits_for_its_window_and_a_requested_one_does_not() {
    on_stage(&BED, async |stage| {
        let opening = (Timestamp::now() + SignedDuration::from_hours(12))
            .in_tz("Asia/Tokyo")
            .unwrap();
        let closed = json!({"schedule": format!("0 {} * * *", opening.hour()), "duration": "1h", "timeZone": "Asia/Tokyo"});
        let open = json!({"schedule": "* * * * *", "duration": "1h"});
        let reboots = |who| json!({"spec": {"configuration": {"reboots": who}}});
        configure(stage, json!({"windows": [closed]})).await;
        let text = "apiVersion: v1alpha1\nkind: EnvironmentConfig\nvariables: {GRPC_GO_LOG_SEVERITY_LEVEL: info}\n";
        patches::apply(stage, &patches::from_secret(stage, "logging", text).await).await;
        // An automatic operation names only the workers that have reported the change by then.
        for worker in ["worker-1", "worker-2"] {
            stage
                .until_condition(
                    worker,
                    CONFIG_APPLIED,
                    ConditionStatus::False,
                    "RebootPending",
                )
                .await;
        }
        stage.patch_cluster(reboots("Automatic")).await;
        let is_new = |o: &TalosOperation| o.is_automatic() && !o.phase().is_over();
        let created = async || {
            let found = stage.history.operations.versions().into_iter().find(is_new);
            found.ok_or_else(|| "none exists".to_owned())
        };
        let operation = stage.wait("an automatic operation", created).await;
        let name = operation.name_any();
        let time = opening.strftime("%Y-%m-%d at %H:00 Asia/Tokyo").to_string();
        is_held(stage, &name, "WindowClosed", &time, &[]).await;

        configure(stage, json!({"windows": [closed, open], "paused": true})).await;
        is_held(stage, &name, "RolloutPaused", "spec.rollout.paused", &[]).await;
        configure(stage, json!({"paused": false})).await;
        patches::until(stage, "logging", "Applied").await;
        until(stage, &name, "Complete", "").await;
        // The worker on which the change was staged goes first, and that can be either.
        let order = operation.spec.reboot.unwrap().target.machines.unwrap();
        assert_eq!((order.len(), rebooted(stage)), (2, order));

        stage.patch_cluster(reboots("Manual")).await;
        configure(stage, json!({"windows": [closed], "paused": true})).await;
        patches::delete(stage, "logging").await;
        for worker in ["worker-1", "worker-2"] {
            stage
                .until_machine(worker, "need a reboot", |m| {
                    m.waits_for_boot().then_some(()).ok_or_else(String::new)
                })
                .await;
        }
        apply(stage, reboot_of_workers("requested")).await;
        until(stage, "requested", "Complete", "").await;
        assert_eq!(rebooted(stage).len(), 4);
        let has_notice = |o: &TalosOperation| {
            o.name_any() == "requested" && o.status.as_ref().is_some_and(|s| !s.notice.is_empty())
        };
        assert!(stage.history.operations.versions().iter().any(has_notice));
        patches::until_unpatched(stage).await;
        succeeds(stage, "delete top requested", &[]).await;
    });
}
