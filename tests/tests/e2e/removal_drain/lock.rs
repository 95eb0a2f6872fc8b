//! Tests removals whose Lease is edited, deleted or unwritable.

use ichor_api::conditions::HEALTHY;
use ichor_api::{ConditionStatus, names};
use ichor_tests::bed::objects::{CLUSTER, NAMESPACE};
use ichor_tests::proxy::faults::{Fault, Matcher};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use kube::Api;
use kube::api::{DeleteParams, Patch, PatchParams};
use serde_json::json;

use super::BED;
use crate::common::{Stage, on_stage};

fn leases(stage: &Stage) -> Api<Lease> {
    Api::namespaced(stage.admin.clone(), NAMESPACE)
}

#[test]
fn deleted_lease_is_recreated_before_any_talos_call() {
    on_stage(&BED, async |stage| {
        stage.blocked_pod("worker-1").await;
        stage.delete("worker-1").await;
        stage.stands("worker-1", "DrainFailed").await;
        let uid = stage.machine("worker-1").await.metadata.uid.unwrap();
        let name = names::lease_name(CLUSTER);
        let before = leases(stage).get(&name).await.unwrap();
        leases(stage)
            .delete(&name, &DeleteParams::default())
            .await
            .unwrap();
        stage
            .wait("another Lease of the same removal", async || {
                let lease = leases(stage).get_opt(&name).await.unwrap();
                let lease = lease.ok_or("there is none")?;
                let holder = lease.spec.and_then(|s| s.holder_identity);
                let held = holder.as_ref().is_some_and(|h| h.contains(&uid));
                if held && lease.metadata.uid != before.metadata.uid {
                    Ok(())
                } else {
                    Err(format!("held by {holder:?}"))
                }
            })
            .await;
        assert_eq!(stage.changing_calls(), [""; 0]);
        stage.free("worker-1").await;
        stage.gone("worker-1").await;
        assert_eq!(stage.changing_calls(), ["Reset of worker-1"]);
        stage.until_unlocked().await;
    });
}

#[test]
#[ignore = "make proof: additional scenario"]
fn external_lease_is_waited_out_regardless_of_its_timestamps() {
    on_stage(&BED, async |stage| {
        // By wall clock, one Lease has expired and the other never will. Both are treated alike.
        for (target, ahead) in [("worker-1", -1), ("worker-2", 24 * 365 * 900)] {
            let then = Timestamp::now() + SignedDuration::from_hours(ahead);
            let lease = json!({
                "apiVersion": "coordination.k8s.io/v1",
                "kind": "Lease",
                "spec": {
                    "holderIdentity": "a person",
                    "leaseDurationSeconds": 10,
                    "leaseTransitions": i32::MAX,
                    "acquireTime": MicroTime(then),
                    "renewTime": MicroTime(then),
                },
            });
            let params = PatchParams::apply("a-person").force();
            leases(stage)
                .patch(&names::lease_name(CLUSTER), &params, &Patch::Apply(&lease))
                .await
                .unwrap();
            stage.delete(target).await;
            let message = stage.stands(target, "ClusterLockHeld").await;
            assert!(message.contains("a person"), "{message}");
            assert_eq!(stage.calls_of("Reset").len(), usize::from(ahead > 0));
            stage.gone(target).await;
            assert_eq!(stage.calls_of("Reset").len(), 1 + usize::from(ahead > 0));
            stage.until_unlocked().await;
        }
    });
}

/// Makes every write to the cluster's Lease fail with 500. Reads still succeed.
fn no_lease_can_be_written(stage: &Stage) {
    let matcher = format!("PATCH /leases/{}", names::lease_name(CLUSTER));
    let fault = Fault::Status {
        code: 500,
        after: false,
    };
    let faults = stage.bed.proxy().faults();
    faults.set(fault, Matcher::parse(&matcher).unwrap(), None);
}

#[test]
#[ignore = "make proof: additional scenario"]
fn failed_lease_renewal_prevents_talos_calls_and_records_no_intent() {
    on_stage(&BED, async |stage| {
        stage.blocked_pod("worker-1").await;
        stage.delete("worker-1").await;
        stage.stands("worker-1", "DrainFailed").await;
        no_lease_can_be_written(stage);
        stage.free("worker-1").await;
        let message = stage.stands("worker-1", "ClusterLockHeld").await;
        assert!(message.contains(&names::lease_name(CLUSTER)), "{message}");
        assert!(message.contains("500"), "{message}");

        // While blocked, the status is not rewritten and records no reset. Polled, because the
        // watch history reports only changes.
        let seen = std::cell::RefCell::new((String::new(), 0));
        let is_unchanged = async || {
            let machine = stage.machine("worker-1").await;
            let version = machine.metadata.resource_version.clone().unwrap();
            let mut seen = seen.borrow_mut();
            let times = if seen.0 == version { seen.1 + 1 } else { 0 };
            *seen = (version, times);
            (times >= 20)
                .then_some(machine)
                .ok_or(format!("seen unchanged {times} times"))
        };
        let stood = stage.wait("worker-1 to stay unchanged", is_unchanged).await;
        let status = stood.status.clone().unwrap();
        assert_eq!(status.intent, None);
        let removal = status.removal.unwrap();
        assert_eq!(removal.wiped, [""; 0]);
        assert!(
            removal.steps.iter().all(|s| s.name != "Confirm"),
            "{removal:?}"
        );
        assert_eq!(stage.changing_calls(), [""; 0]);

        // Nothing was sent, so the removal can still be canceled.
        let cancelled = stage
            .kubectl(&["ichor", "remove", "worker-1", "--cancel"])
            .await;
        assert_eq!(cancelled.code, 0, "{cancelled:?}");
        stage.bed.proxy().faults().clear();
        stage.managed_again(&stood).await;
        stage.until_unlocked().await;
        stage.until_cordoned("worker-1", false).await;
        assert_eq!(stage.changing_calls(), [""; 0]);
    });
}

#[test]
#[ignore = "make proof: additional scenario"]
fn cancellation_waits_for_the_lock_release_and_is_not_reported_as_abandoned() {
    on_stage(&BED, async |stage| {
        let before = stage.machine("worker-1").await;
        stage.blocked_pod("worker-1").await;
        stage.delete("worker-1").await;
        stage.stands("worker-1", "DrainFailed").await;
        no_lease_can_be_written(stage);
        stage
            .annotate("worker-1", names::CANCEL_REMOVAL, Some("true"))
            .await;
        let message = stage.stands("worker-1", "ClusterLockHeld").await;
        assert!(message.contains("cancel"), "{message}");
        stage.until_cordoned("worker-1", false).await;

        stage.bed.proxy().faults().clear();
        stage.managed_again(&before).await;
        stage.until_unlocked().await;
        stage
            .until_cluster(HEALTHY, ConditionStatus::True, "AllHealthy")
            .await;
        let status = stage.cluster().await.status.unwrap();
        assert_eq!(status.abandoned, []);
        assert_eq!(stage.changing_calls(), [""; 0]);
    });
}

/// Keeps the removal of worker-1 in its last step by failing the deletion of the Node.
fn hold_before_finishing(stage: &Stage) {
    let matcher = Matcher::parse("DELETE /nodes/worker-1").unwrap();
    let fault = Fault::Status {
        code: 500,
        after: false,
    };
    stage.bed.proxy().faults().set(fault, matcher, None);
}

async fn finish_without_lease_writes(stage: &Stage) {
    stage.moves("worker-1", "Finish").await;
    let agents = stage.bed.agents().unwrap();
    agents.freeze(None, true).await.unwrap();
    stage.bed.proxy().faults().clear();
    no_lease_can_be_written(stage);
    agents.freeze(None, false).await.unwrap();
}

#[test]
#[ignore = "make proof: additional scenario"]
fn removal_completes_even_if_the_lock_cannot_be_released() {
    on_stage(&BED, async |stage| {
        hold_before_finishing(stage);
        stage.delete("worker-1").await;
        finish_without_lease_writes(stage).await;
        stage.gone("worker-1").await;
        assert!(stage.lock_holder().await.is_some());
        // The Lease is now held for an object that no longer exists.
        stage
            .until_cluster(HEALTHY, ConditionStatus::True, "AllHealthy")
            .await;
        stage.bed.proxy().faults().clear();
        stage.until_unlocked().await;
        let status = stage.cluster().await.status.unwrap();
        assert_eq!(status.abandoned, []);
    });
}

#[test]
#[ignore = "make proof: additional scenario"]
fn unreleased_lock_of_an_unreachable_machine_is_not_reported_as_abandoned() {
    on_stage(&BED, async |stage| {
        let node = stage.machine_of("worker-1");
        node.power_off().await;
        stage.delete("worker-1").await;
        stage.stands("worker-1", "SkipResetNeeded").await;
        hold_before_finishing(stage);
        stage
            .annotate("worker-1", names::SKIP_RESET, Some("true"))
            .await;
        finish_without_lease_writes(stage).await;
        stage.gone("worker-1").await;
        assert!(stage.lock_holder().await.is_some());
        stage
            .wait("the machine to be on record", async || {
                let status = stage.cluster().await.status.unwrap();
                assert_eq!(status.abandoned, []);
                let left = status.not_wiped.iter().map(|n| &n.machine);
                left.eq(["worker-1"])
                    .then_some(())
                    .ok_or("not yet".to_owned())
            })
            .await;
        // Trigger a cluster reconcile before the Lease can be released.
        stage
            .patch_cluster(json!({"metadata": {"annotations": {"look": "again"}}}))
            .await;
        stage.bed.proxy().faults().clear();
        stage.until_unlocked().await;
        assert_eq!(stage.cluster().await.status.unwrap().abandoned, []);
        node.power_on().await;
    });
}
