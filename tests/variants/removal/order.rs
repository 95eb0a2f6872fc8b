//! Tests the order of a removal's steps and the machine's final state.

use ichor_api::cluster::RemovalOutcome;
use ichor_api::names;
use ichor_test_env::{BED, with_env};
use k8s_openapi::api::events::v1::Event;
use kube::Api;
use kube::api::ListParams;
use serde_json::json;

#[test]
fn leader_forfeits_leadership_before_leaving() {
    with_env(&BED, async |env| {
        env.join_spare().await;
        let leader = env.leader().await;
        env.delete(&leader).await;
        env.gone(&leader).await;
        let of = |method: &str| format!("{method} of {leader}");
        assert_eq!(
            env.changing_calls(),
            [
                of("EtcdForfeitLeadership"),
                of("EtcdLeaveCluster"),
                of("Reset")
            ]
        );
    });
}

#[test]
fn each_step_is_recorded_with_its_times_and_the_wipe_is_confirmed() {
    with_env(&BED, async |env| {
        // A second finalizer keeps the object readable after the removal.
        let target = "worker-1";
        env.patch(
            target,
            json!({"metadata": {"finalizers": [names::MACHINE_FINALIZER, "example.org/reader"]}}),
        )
        .await;
        env.delete(target).await;
        let machine = env
            .until_machine(target, "lose our finalizer", |machine| {
                if machine.has_finalizer() {
                    Err("it has it".to_owned())
                } else {
                    Ok(machine.clone())
                }
            })
            .await;
        assert_eq!(
            machine.metadata.finalizers.as_deref(),
            Some(["example.org/reader".to_owned()].as_slice())
        );
        let removal = machine.status.unwrap().removal.unwrap();
        let finished: Vec<&str> = removal
            .steps
            .iter()
            .filter(|s| s.finished_at.is_some())
            .map(|s| s.name.as_str())
            .collect();
        assert_eq!(finished, ["Lock", "Check", "Drain", "Reset", "Confirm"]);
        assert_eq!(removal.confirmed, Some(true));
        assert_eq!(removal.wiped, ["STATE", "EPHEMERAL"]);
        assert!(!removal.not_wiped);
        assert_eq!(removal.requested_by.as_deref(), Some("admin"));

        // The cluster status and the Events outlive the object.
        let cluster = env.cluster().await.status.unwrap();
        let ended = cluster.removals.last().unwrap();
        assert_eq!(ended.machine, target);
        assert_eq!(ended.outcome, RemovalOutcome::Wiped);
        assert_eq!(ended.requested_by, removal.requested_by);
        let events: Api<Event> = Api::all(env.admin.clone());
        env.wait("the Events of the removal", async || {
            let all = events.list(&ListParams::default()).await.unwrap();
            let of_removal = |e: &&Event| e.metadata.name.iter().any(|n| n.ends_with(&ended.uid));
            let reasons = all
                .iter()
                .filter(of_removal)
                .filter_map(|e| e.reason.as_deref());
            let mut reasons: Vec<&str> = reasons.collect();
            reasons.sort_unstable();
            if reasons == ["RemovalFinished", "RemovalStarted", "Wiped"] {
                Ok(())
            } else {
                Err(format!("{reasons:?}"))
            }
        })
        .await;
        env.patch(target, json!({"metadata": {"finalizers": null}}))
            .await;
        env.gone(target).await;
    });
}
