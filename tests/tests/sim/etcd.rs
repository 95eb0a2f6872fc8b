//! Tests how etcd responses, errors and timeouts are reported.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ichor_talos::CallError;
use ichor_tests::wait::until;

use crate::support::{CALL, SOON, Sim};

#[tokio::test(flavor = "multi_thread")]
async fn etcd_refuses_to_lose_a_healthy_member_while_another_is_down() {
    let mut sim = Sim::start(|_| {}).await;
    sim.until_removals_pass().await;
    let (healthy, down) = (sim.member_id("cp-2").await, sim.member_id("cp-3").await);
    sim.node("cp-3").etcd_stop();
    let client = sim.client("cp-1");
    // The loss is noticed by the next heartbeat, not before.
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
async fn a_frozen_member_is_not_healthy_and_comes_back_when_thawed() {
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
async fn a_node_whose_etcd_is_down_answers_all_but_etcds_own_calls() {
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
async fn without_a_leader_no_members_are_listed_and_a_leave_fails_at_once() {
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
async fn a_learner_stays_one_until_it_is_promoted() {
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
            .filter(|member| member.learner && member.started())
            .count(),
        1
    );
    spare.hold_learner(false);
    joining.await.unwrap().unwrap();
    sim.until_voters(2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn etcd_waits_for_a_bootstrap_and_the_others_join_the_one_that_had_it() {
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
