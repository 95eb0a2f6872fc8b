//! Admission of TalosConfigPatches and TalosOperations.

use serde_json::{Value, json};

use crate::support::*;

const PATCH: &str = "talosconfigpatches";
const OPERATION: &str = "talosoperations";

async fn create(api: &FakeApi, resource: &str, user: &str, new: &Value) -> Value {
    api.ask(&review("CREATE", resource, user, None, Some(new)))
        .await
}

async fn update(api: &FakeApi, resource: &str, old: &Value, new: &Value) -> Value {
    api.ask(&review("UPDATE", resource, EVE, Some(old), Some(new)))
        .await
}

fn saying(patch: &str) -> Value {
    let mut object = config_patch("p1");
    object["spec"]["patch"] = json!(patch);
    object
}

fn meant_for(target: &Value) -> Value {
    let mut object = config_patch("p1");
    object["spec"]["target"] = target.clone();
    object
}

#[tokio::test]
async fn invalid_patch_is_denied_with_the_error_location() {
    let api = FakeApi::demo();
    assert_allowed("good", &create(&api, PATCH, EVE, &config_patch("p1")).await);
    assert_eq!(api.paths(), [""; 0], "nothing need be read for it");
    for (patch, part) in [
        ("machine:\n  a: 1\n  a: 2\n", "line 3:"),
        ("machine: {}\n---\nnonsense\n", "line 3:"),
        (
            "[{\"op\": \"remove\", \"path\": \"/machine/a\"}, {\"op\": \"add\", \"path\": \"/machine/b\"}]",
            "6902",
        ),
        ("machine:\n  type: controlplane\n", "machine.type"),
    ] {
        let bad = saying(patch);
        for response in [
            create(&api, PATCH, EVE, &bad).await,
            create(&api, PATCH, OTTO, &bad).await,
            update(&api, PATCH, &config_patch("p1"), &bad).await,
        ] {
            assert_refused(
                patch,
                &response,
                403,
                &["spec.patch of TalosConfigPatch p1", part, "[rule: patch]"],
            );
        }
    }
}

#[tokio::test]
async fn stored_invalid_patch_can_be_labeled_fixed_and_deleted() {
    let api = FakeApi::demo();
    let bad = saying("nonsense");
    let labelled = labelled(bad.clone(), &[("a", "b")]);
    assert_allowed("labelled", &update(&api, PATCH, &bad, &labelled).await);
    let mut prioritised = bad.clone();
    prioritised["spec"]["priority"] = json!(7);
    assert_allowed("priority", &update(&api, PATCH, &bad, &prioritised).await);
    assert_allowed(
        "mended",
        &update(&api, PATCH, &bad, &config_patch("p1")).await,
    );
    let gone = review("DELETE", "talosconfigpatches", EVE, Some(&bad), None);
    assert_allowed("deleted", &api.ask(&gone).await);
}

#[tokio::test]
async fn patch_targets_must_belong_to_its_cluster() {
    let api = FakeApi::demo();
    let mut stray = worker("stray", 41);
    stray["spec"]["clusterRef"]["name"] = json!("other");
    api.put(stray);
    let response = create(
        &api,
        PATCH,
        EVE,
        &meant_for(&json!({"machines": ["cp-1", "worker-1"]})),
    )
    .await;
    assert_allowed("its own", &response);
    assert_eq!(response["warnings"], Value::Null);
    let response = create(
        &api,
        PATCH,
        EVE,
        &meant_for(&json!({"machines": ["cp-1", "later"]})),
    )
    .await;
    assert_allowed("one that comes later", &response);
    assert_warns(&response, &["spec.target", ": later"]);
    let strays = meant_for(&json!({"machines": ["cp-1", "stray"]}));
    for response in [
        create(&api, PATCH, OTTO, &strays).await,
        update(&api, PATCH, &config_patch("p1"), &strays).await,
    ] {
        assert_refused(
            "another's",
            &response,
            403,
            &[
                "TalosMachine stray",
                "TalosCluster other",
                "TalosCluster demo",
                "[rule: target]",
            ],
        );
    }
    for target in [json!({}), json!({"role": "worker", "machines": ["cp-1"]})] {
        let response = create(&api, PATCH, EVE, &meant_for(&target)).await;
        assert_refused("not one", &response, 403, &["selector", "[rule: target]"]);
    }
    api.fail("talosmachines", Fault::Status(500));
    let response = create(&api, PATCH, EVE, &strays).await;
    assert_refused(
        "cannot tell",
        &response,
        503,
        &["failed to read TalosMachine default/cp-1"],
    );
}

#[tokio::test]
async fn component_images_are_refused_only_while_the_cluster_sets_the_version() {
    let api = FakeApi::demo();
    let pinned = saying("machine: {kubelet: {image: 'example.com/kubelet:v1.36.0'}}");
    assert_allowed("no version", &create(&api, PATCH, EVE, &pinned).await);
    api.change_cluster(|cluster| cluster["spec"]["kubernetes"] = json!({"version": "v1.36.3"}));
    let response = create(&api, PATCH, OTTO, &pinned).await;
    assert_refused(
        "version",
        &response,
        403,
        &["machine.kubelet.image", "[rule: patch]"],
    );
    api.fail("talosclusters", Fault::Status(500));
    assert_refused(
        "unknown",
        &create(&api, PATCH, EVE, &pinned).await,
        503,
        &[],
    );
}

#[tokio::test]
async fn a_label_that_a_workers_kubelet_cannot_set_is_admitted() {
    let api = FakeApi::demo();
    let mut old = saying("machine: {nodeLabels: {node-role.kubernetes.io/storage: ''}}");
    old["spec"]["target"] = json!({"role": "controlplane"});
    assert_allowed("control planes", &create(&api, PATCH, EVE, &old).await);
    old["spec"]["target"] = json!({"role": "worker"});
    assert_allowed("workers", &create(&api, PATCH, EVE, &old).await);
}

#[tokio::test]
async fn deleting_or_retargeting_warns_that_adopted_values_stay() {
    let api = FakeApi::demo();
    let mut old = config_patch("p1");
    old["spec"]["adopt"] = json!(true);
    let retargeted = meant_for(&json!({"machines": ["cp-1"]}));
    assert_warns(
        &update(&api, PATCH, &old, &retargeted).await,
        &["spec.adopt"],
    );
    assert_warns(
        &api.ask(&review("DELETE", PATCH, EVE, Some(&old), None))
            .await,
        &["spec.adopt"],
    );
}

fn node(action: &str, machine: &str, more: &Value) -> Value {
    let node =
        json!({"machineRef": {"name": machine, "uid": format!("uid-{machine}")}, "action": action});
    operation("o1", json!({"node": patched(node, more.clone())}))
}

#[tokio::test]
async fn a_restore_is_refused_even_with_override() {
    let restore = json!({"machineRef": {"name": "cp-1"}, "source": {"file": "a.db"}});
    let wanted = operation("o1", json!({"etcdRestore": restore}));
    let response = create(&FakeApi::demo(), OPERATION, OTTO, &wanted).await;
    let parts = ["kubectl ichor restore", "[rule: restore-gate]"];
    assert_refused("restore", &response, 403, &parts);
}

#[tokio::test]
async fn override_must_be_granted_on_the_target_object() {
    let cases: [(&str, Value, &str, &str, &str); 9] = [
        (
            "override",
            node("Reboot", "worker-1", &json!({"override": true})),
            "talosmachines",
            "worker-1",
            "override-gate",
        ),
        (
            "shutdown",
            node("Shutdown", "worker-1", &json!({"override": true})),
            "talosmachines",
            "worker-1",
            "override-gate",
        ),
        (
            "reason",
            node("Reboot", "worker-1", &json!({"overrideReason": "disk"})),
            "talosmachines",
            "worker-1",
            "override-gate",
        ),
        (
            "empty reason",
            node("Reboot", "worker-1", &json!({"overrideReason": ""})),
            "talosmachines",
            "worker-1",
            "override-gate",
        ),
        (
            "old reason",
            node(
                "Reboot",
                "worker-1",
                &json!({"breakGlassReason": "", "override": false}),
            ),
            "talosmachines",
            "worker-1",
            "override-gate",
        ),
        (
            "reset",
            node("Reset", "worker-1", &json!({})),
            "talosmachines",
            "worker-1",
            "reset-gate",
        ),
        (
            "reset of what is not there",
            node("Reset", "gone", &json!({})),
            "talosmachines",
            "gone",
            "reset-gate",
        ),
        (
            "upgrade",
            operation("o1", json!({"upgrade": {"image": "x:1"}})),
            "talosclusters",
            "demo",
            "upgrade-gate",
        ),
        (
            "rollback",
            operation("o1", json!({"rollback": {"target": {"role": "worker"}}})),
            "talosclusters",
            "demo",
            "upgrade-gate",
        ),
    ];
    for (case, wanted, resource, name, gate) in cases {
        let api = FakeApi::demo();
        let text = format!("override on {resource} {name} in namespace default");
        let rule = format!("[rule: {gate}]");
        assert_refused(
            case,
            &create(&api, OPERATION, EVE, &wanted).await,
            403,
            &[&text, " eve ", &rule],
        );
        // A grant on another object, or on the operation itself, does not count.
        api.grant(EVE, "talosmachines", "cp-3");
        api.grant(EVE, "talosclusters", "other");
        api.grant(EVE, "talosoperations", "o1");
        assert_refused(
            case,
            &create(&api, OPERATION, EVE, &wanted).await,
            403,
            &[&rule],
        );
        api.grant(EVE, resource, name);
        let response = create(&api, OPERATION, EVE, &wanted).await;
        assert_allowed(case, &response);
        assert_eq!(
            response["auditAnnotations"]["rule"],
            format!("override of {gate}")
        );
        // GitOps service accounts are not exempt from these rules.
        assert_refused(
            case,
            &create(&api, OPERATION, ARGOCD, &wanted).await,
            403,
            &[&rule],
        );
        assert_allowed("agent", &create(&api, OPERATION, AGENT, &wanted).await);
        api.fail("subjectaccessreviews", Fault::Status(500));
        let response = create(&api, OPERATION, OTTO, &wanted).await;
        let text = format!("override on {resource} {name}");
        assert_refused(case, &response, 503, &["SubjectAccessReview", OTTO, &text]);
    }
}

#[tokio::test]
async fn ordinary_operations_need_no_access_review() {
    for wanted in [
        node("Reboot", "worker-1", &json!({})),
        node("Shutdown", "cp-1", &json!({"override": false})),
        operation(
            "o1",
            json!({"etcdSnapshot": {"destination": {"file": "a.db"}}}),
        ),
    ] {
        let api = FakeApi::demo();
        assert_allowed("plain", &create(&api, OPERATION, EVE, &wanted).await);
        assert!(api.paths().iter().all(|path| path != REVIEWS), "{wanted}");
    }
}

#[tokio::test]
async fn override_cannot_reset_a_control_plane_below_quorum() {
    let api = FakeApi::demo();
    let reset = node("Reset", "cp-1", &json!({"override": true}));
    assert_allowed("three", &create(&api, OPERATION, OTTO, &reset).await);
    api.remove_machine("cp-3");
    let response = create(&api, OPERATION, OTTO, &reset).await;
    assert_refused("two", &response, 403, &["1 of 2", "[rule: quorum]"]);
    // If the cluster no longer exists, the agent does not act on the node.
    api.remove_cluster();
    assert_allowed("no cluster", &create(&api, OPERATION, OTTO, &reset).await);
    let api = FakeApi::demo();
    for path in ["talosmachines/cp-1", "talosclusters", "talosmachines"] {
        api.heal();
        api.fail(path, Fault::Status(500));
        let response = create(&api, OPERATION, OTTO, &reset).await;
        assert_refused(path, &response, 503, &["(500 InternalError)"]);
    }
}

#[tokio::test]
async fn operation_machine_must_belong_to_its_cluster() {
    let api = FakeApi::demo();
    let mut stray = worker("stray", 41);
    stray["spec"]["clusterRef"]["name"] = json!("other");
    api.put(stray);
    let machine = json!({"name": "stray"});
    for what in [
        json!({"node": {"machineRef": machine, "action": "Reboot"}}),
        json!({"etcdSnapshot": {"machineRef": machine, "destination": {"file": "a.db"}}}),
    ] {
        let response = create(&api, OPERATION, OTTO, &operation("o1", what)).await;
        assert_refused(
            "another's",
            &response,
            403,
            &[
                "TalosMachine stray",
                "TalosCluster other",
                "[rule: cluster-mismatch]",
            ],
        );
    }
    for what in [
        json!({}),
        json!({"upgrade": {"image": "x:1"}, "rollback": {"target": {"role": "worker"}}}),
    ] {
        let response = create(&api, OPERATION, OTTO, &operation("o1", what)).await;
        assert_refused("not one", &response, 403, &["[rule: one-operation]"]);
    }
}
