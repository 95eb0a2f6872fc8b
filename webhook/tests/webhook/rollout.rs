//! Admission of `spec.rollout` and of the annotations that steer a rollout.

use ichor_api::names;
use serde_json::{Value, json};

use crate::support::*;

fn with(rollout: Value) -> Value {
    patched(cluster("demo"), json!({"spec": {"rollout": rollout}}))
}

fn with_check(fields: Value) -> Value {
    let check =
        json!({"apiVersion": "v1", "kind": "Pod", "namespace": "shop", "expression": "true"});
    with(json!({"healthChecks": [patched(check, fields)]}))
}

fn with_window(fields: Value) -> Value {
    with(
        json!({"windows": [patched(json!({"schedule": "0 2 * * SUN", "duration": "4h"}), fields)]}),
    )
}

fn write(user: &str, old: Option<&Value>, new: &Value) -> Value {
    review(
        old.map_or("CREATE", |_| "UPDATE"),
        "talosclusters",
        user,
        old,
        Some(new),
    )
}

#[tokio::test]
async fn invalid_entries_are_refused_for_everyone_but_stored_ones_allow_a_pause() {
    let (api, mut messages) = (FakeApi::demo(), Vec::new());
    for invalid in [
        with_window(json!({"schedule": "@reboot"})),
        with_window(json!({"schedule": "0 25 * * *"})),
        with_window(json!({"schedule": "0 2 30 2 *"})),
        with_window(json!({"duration": "1d"})),
        with_window(json!({"timeZone": "Berlin"})),
        with_check(json!({"kind": "Secret"})),
        with_check(json!({"apiVersion": "/v1"})),
        with_check(json!({"namespace": "shop/web"})),
        with_check(json!({"selector": "app in web"})),
        with_check(json!({"expression": "status.phase = 'Running'"})),
        with_check(json!({"expression": "status.phase == Running"})),
        with_check(json!({"expression": "status.phase.matches('R')"})),
    ] {
        for (user, old) in [(EVE, None), (OTTO, None), (ARGOCD, Some(cluster("demo")))] {
            let response = api.ask(&write(user, old.as_ref(), &invalid)).await;
            assert_refused(user, &response, 403, &[]);
            messages.push(response["status"]["message"].as_str().unwrap().to_owned());
        }
        let paused = patched(
            invalid.clone(),
            json!({"spec": {"rollout": {"paused": true}}}),
        );
        assert_allowed(
            "pause",
            &api.ask(&write(EVE, Some(&invalid), &paused)).await,
        );
    }
    messages.dedup();
    insta::assert_snapshot!("invalid_entries", messages.join("\n"));
}

#[tokio::test]
async fn a_check_of_the_agents_own_cluster_requires_permission_to_list() {
    let api = FakeApi::demo();
    api.fail("/apis/down.example", Fault::Status(503));
    for (fields, expected) in [
        (
            json!({}),
            json!({"group": "", "resource": "pods", "namespace": "shop"}),
        ),
        (
            json!({"kind": "Node"}),
            json!({"group": "", "resource": "nodes"}),
        ),
        (
            json!({"kind": "Missing"}),
            json!({"group": "", "resource": "*"}),
        ),
        (
            json!({"apiVersion": "down.example/v1"}),
            json!({"group": "down.example", "resource": "*"}),
        ),
    ] {
        let local = with_check(fields);
        let kubeconfig =
            json!({"spec": {"kubernetes": {"credentialsSecretRef": {"name": "other"}}}});
        let remote = patched(local.clone(), kubeconfig);
        assert_allowed("remote", &api.ask(&write(EVE, None, &remote)).await);
        for (user, old) in [(EVE, None), (ARGOCD, None), (OTTO, Some(&remote))] {
            let response = api.ask(&write(user, old, &local)).await;
            assert_refused(user, &response, 403, &["[rule: needs-list]"]);
            assert_eq!(
                api.last_access_review()["resourceAttributes"],
                patched(json!({"verb": "list"}), expected.clone())
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn enabling_downtime_requires_git_or_a_recorded_override() {
    let (off, on) = (cluster("demo"), with(json!({"allowDowntime": true})));
    for (user, old, new, is_allowed, is_recorded) in [
        (EVE, None, &on, false, false),
        (EVE, Some(&off), &on, false, false),
        (EVE, Some(&on), &off, true, false),
        (ARGOCD, Some(&off), &on, true, false),
        (OTTO, Some(&off), &on, true, true),
        (OTTO, None, &on, true, true),
    ] {
        let api = FakeApi::demo();
        let judge = api.judge();
        let response = ask(&judge, &write(user, old, new)).await;
        assert_eq!(response["allowed"], is_allowed, "{user}: {response}");
        api.change_cluster(|stored| stored.clone_from(new));
        judge.settled().await;
        assert_eq!(
            api.get_cluster()["status"]["overrides"][0]["user"] == user,
            is_recorded,
            "{user}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn only_skipping_a_machine_that_the_rollout_broke_is_recorded() {
    let mut old = operation("all", json!({"reboot": {"target": {"role": "worker"}}}));
    old["status"] = json!({"machines": [
        {"name": "done", "phase": "Complete", "bootID": "1"},
        {"name": "broken", "phase": "Paused", "bootID": "2"},
        {"name": "unconfirmed", "phase": "Paused", "reason": "ComingBack"},
        {"name": "retried", "phase": "Pending", "retried": true},
        {"name": "next", "phase": "Pending"},
    ]});
    for (skip, events) in [
        ("done,next", 0),
        ("next, broken", 1),
        ("unconfirmed", 1),
        ("retried", 1),
    ] {
        let api = FakeApi::demo();
        let (judge, new) = (api.judge(), annotated(old.clone(), &[("skip", skip)]));
        ask(
            &judge,
            &review("UPDATE", "talosoperations", OTTO, Some(&old), Some(&new)),
        )
        .await;
        api.put(new);
        judge.settled().await;
        assert_eq!(api.events().len(), events, "{skip}");
    }
}

#[tokio::test]
async fn restarting_a_canceled_rollout_does_not_go_through_git() {
    let api = FakeApi::demo();
    api.kustomization(
        "fleet",
        Some(&["default_demo_ichor.maesh.dev_TalosCluster"]),
    );
    let old = tracked_by_flux(cluster("demo"), "fleet");
    let mut new = annotated(old.clone(), &[("resume-rollout", "token")]);
    assert_allowed("token", &api.ask(&write(EVE, Some(&old), &new)).await);
    new["spec"]["rollout"] = json!({"delay": "1s"});
    assert_refused(
        "spec",
        &api.ask(&write(EVE, Some(&old), &new)).await,
        403,
        &["[rule: tracked]"],
    );
}

#[test]
fn a_sync_does_not_reset_the_aggregated_role() {
    let role = crate::deploy::one("ClusterRole", "ichor-agent-health-checks");
    assert_eq!(role.get("rules"), None);
    assert_eq!(
        role["aggregationRule"]["clusterRoleSelectors"],
        json!([{"matchLabels": {names::AGGREGATE_TO_HEALTH_CHECKS: "true"}}])
    );
}
