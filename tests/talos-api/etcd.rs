//! Tests how etcd responses, errors and timeouts are reported.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ichor_bed::wait::until;
use ichor_talos::CallError;

use ichor_test_env::talos_api::{CALL, SOON, Sim};

#[tokio::test(flavor = "multi_thread")]
async fn etcd_refuses_to_remove_a_healthy_member_while_another_is_down() {
    let mut sim = Sim::start(|_| {}).await;
    sim.until_removals_pass().await;
    let (healthy, down) = (sim.member_id("cp-2").await, sim.member_id("cp-3").await);
    sim.node("cp-3").etcd_stop();
    let client = sim.client("cp-1");
    // etcd detects the failure only at the next heartbeat.
    tokio::time::sleep(Duration::from_secs(3)).await;
    let refused = client
        .remove_member(sim.gate.permit().await, healthy, CALL)
        .await
        .unwrap_err();
    assert!(
        matches!(&refused, CallError::Refused { message, .. } if message.contains("unhealthy cluster")),
        "{refused:?}"
    );
    client
        .remove_member(sim.gate.permit().await, down, CALL)
        .await
        .unwrap();
    let again = client
        .remove_member(sim.gate.permit().await, down, CALL)
        .await
        .unwrap_err();
    assert!(
        again.is_member_not_found() && again.nothing_done(),
        "{again:?}"
    );
    sim.until_voters(2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn frozen_member_is_unhealthy_until_thawed() {
    let sim = Sim::start(|_| {}).await;
    let client = sim.client("cp-3");
    assert!(client.etcd_member_id_local().await.unwrap().is_some());
    sim.node("cp-3").etcd_freeze();
    until(SOON, "cp-3's etcd to be unhealthy", async || {
        match client.etcd_member_id_local().await {
            Ok(None) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await
    .unwrap();
    assert!(client.etcd_status().await.is_err());
    sim.node("cp-3").etcd_thaw();
    until(SOON, "cp-3's etcd to be healthy", async || {
        match client.etcd_status().await {
            Ok(status) if status.leader.is_some() => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await
    .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn only_etcd_calls_fail_while_etcd_is_down() {
    let sim = Sim::start(|_| {}).await;
    sim.node("cp-3").etcd_stop();
    let client = sim.client("cp-3");
    until(SOON, "the others' list", async || {
        match client.etcd_members(false).await {
            Ok(members) if members.len() == 3 => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await
    .unwrap();
    client.snapshot().await.unwrap();
    let asked = Instant::now();
    let (status, alarms, own) = tokio::join!(
        client.etcd_status(),
        client.etcd_alarms(),
        client.etcd_members(true)
    );
    for error in [status.err(), alarms.err(), own.err()] {
        assert!(
            matches!(error, Some(CallError::Unreachable(_))),
            "{error:?}"
        );
    }
    assert!(asked.elapsed() > Duration::from_secs(5), "they hang");
}

#[tokio::test(flavor = "multi_thread")]
async fn member_list_and_leave_fail_immediately_without_a_leader() {
    let mut sim = Sim::start(|options| options.control_planes = 2).await;
    let client = sim.client("cp-1");
    sim.node("cp-2").etcd_stop();
    until(SOON, "cp-1 to have no leader", async || {
        match client.etcd_status().await {
            Ok(status) if status.leader.is_none() => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await
    .unwrap();
    for own in [false, true] {
        let refused = client.etcd_members(own).await.unwrap_err();
        assert!(
            matches!(&refused, CallError::Refused { message, .. } if message.contains("no leader")),
            "{refused:?}"
        );
    }
    let left = client
        .leave_etcd(sim.gate.permit().await, CALL)
        .await
        .unwrap_err();
    assert!(left.nothing_done(), "{left:?}");
    // If the node retried for `leave_retry_for`, the call would time out without an answer.
    assert!(matches!(left, CallError::Refused { .. }), "{left:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn learner_stays_a_learner_until_promoted() {
    let sim = Sim::start(|options| {
        options.control_planes = 1;
        options.spare = true;
    })
    .await;
    let spare = sim.node("cp-2");
    spare.hold_learner(true);
    let joining = tokio::spawn({
        let spare = Arc::clone(spare);
        async move { spare.join().await }
    });
    let client = sim.client("cp-2");
    until(SOON, "cp-2 to be a learner", async || {
        match client.etcd_status().await {
            Ok(status) if status.learner => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await
    .unwrap();
    let members = sim.client("cp-1").etcd_members(false).await.unwrap();
    assert_eq!(
        members
            .iter()
            .filter(|member| member.learner && !member.name.is_empty())
            .count(),
        1
    );
    spare.hold_learner(false);
    joining.await.unwrap().unwrap();
    sim.until_voters(2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn etcd_waits_for_a_bootstrap_and_other_nodes_then_join() {
    let mut sim = Sim::start(|options| {
        options.control_planes = 2;
        options.bootstrapped = false;
    })
    .await;
    let client = sim.client("cp-1");
    until(SOON, "cp-1 to wait", async || {
        match client.service("etcd").await {
            Ok(Some(etcd)) if etcd.message.contains("bootstrap") => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await
    .unwrap();
    assert!(client.etcd_members(false).await.is_err());
    client
        .bootstrap(sim.gate.permit().await, CALL)
        .await
        .unwrap();
    sim.until_voters(2).await;
    let again = client
        .bootstrap(sim.gate.permit().await, CALL)
        .await
        .unwrap_err();
    assert!(
        matches!(&again, CallError::Refused { code, .. } if *code == tonic::Code::AlreadyExists),
        "{again:?}"
    );
}
