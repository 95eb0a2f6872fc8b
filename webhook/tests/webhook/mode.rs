//! Admission in `Observe` mode.

use serde_json::{Value, json};

use crate::support::*;

const REFUSED: [&str; 2] = ["[rule: observe-mode]", "kubectl patch tcl demo"];

fn observed() -> Value {
    patched(cluster("demo"), json!({"spec": {"mode": "Observe"}}))
}

fn observed_api() -> FakeApi {
    let api = FakeApi::demo();
    api.change_cluster(|stored| *stored = observed());
    api
}

#[tokio::test]
async fn only_a_backup_can_be_requested() {
    let api = observed_api();
    let create = |spec: &Value| {
        review(
            "CREATE",
            "talosoperations",
            OTTO,
            None,
            Some(&operation("new", spec.clone())),
        )
    };
    for spec in [
        json!({"node": {"machineRef": {"name": "cp-1"}, "action": "Shutdown", "override": true}}),
        json!({"reboot": {"target": {"role": "worker"}}}),
        json!({"upgrade": {"talos": "v1.14.1"}}),
        json!({"rollback": {"target": {"role": "worker"}}}),
    ] {
        assert_refused(
            &spec.to_string(),
            &api.ask(&create(&spec)).await,
            403,
            &REFUSED,
        );
    }
    let backup = create(&json!({"etcdSnapshot": {}}));
    assert_allowed("a backup", &api.ask(&backup).await);
}

#[tokio::test]
async fn a_removal_a_join_and_a_teardown_with_reset_are_refused() {
    let api = observed_api();
    let identity = json!({"status": {"identity": {"nodeID": "id"}}});
    let member = deletable(patched(control_plane("cp-1", 1), identity));
    let removal = review("DELETE", "talosmachines", OTTO, Some(&member), None);
    assert_refused("a removal", &api.ask(&removal).await, 403, &REFUSED);

    let new = patched(worker("w-9", 99), json!({"spec": {"join": "Any"}}));
    let join = |user| review("CREATE", "talosmachines", user, None, Some(&new));
    assert_refused("a join", &api.ask(&join(OTTO)).await, 403, &REFUSED);
    assert_allowed("a join from Git", &api.ask(&join(ARGOCD)).await);

    let wiped = deletable(patched(
        observed(),
        json!({"spec": {"deletionPolicy": "Reset"}}),
    ));
    let teardown = review("DELETE", "talosclusters", OTTO, Some(&wiped), None);
    assert_refused("a teardown", &api.ask(&teardown).await, 403, &REFUSED);
}

#[tokio::test]
async fn leaving_the_mode_requires_git_or_override_and_names_the_pending_work() {
    let api = observed_api();
    api.put(config_patch("tuning"));
    let ready = json!({"type": "Ready", "status": "False", "reason": "Refused", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"});
    let refused = json!({"metadata": {"generation": 1}, "status": {"observedGeneration": 1, "conditions": [ready]}});
    api.put(patched(config_patch("jumbo"), refused));
    let (observed, managed) = (observed(), cluster("demo"));
    let update = |user, old, new| review("UPDATE", "talosclusters", user, Some(old), Some(new));
    assert_allowed(
        "entering",
        &api.ask(&update(EVE, &managed, &observed)).await,
    );
    let refused = api.ask(&update(EVE, &observed, &managed)).await;
    assert_refused(EVE, &refused, 403, &["[rule: mode-gate]"]);
    for user in [OTTO, ARGOCD] {
        let answer = api.ask(&update(user, &observed, &managed)).await;
        assert_allowed(user, &answer);
        let warnings = [
            "Manage mode applies these TalosConfigPatches: tuning",
            "Manage mode cannot apply these TalosConfigPatches, which need action: jumbo",
        ];
        assert_eq!(answer["warnings"], json!(warnings));
    }
}

#[tokio::test]
async fn entering_the_mode_names_the_requested_operations_that_fail() {
    let api = FakeApi::demo();
    let reboot = json!({"reboot": {"target": {"role": "worker"}}});
    let done = json!({"status": {"phase": "Complete"}});
    api.put(operation("backup", json!({"etcdSnapshot": {}})));
    api.put(patched(operation("done", reboot.clone()), done));
    api.put(operation("rolling", reboot));
    let (old, new) = (cluster("demo"), observed());
    let update = review("UPDATE", "talosclusters", EVE, Some(&old), Some(&new));
    let answer = api.ask(&update).await;
    assert_allowed("entering", &answer);
    assert_warns(&answer, &["does not restart it: rolling"]);
}
