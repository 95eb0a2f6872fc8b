//! Admission of upgrade targets, installers and operations.

use serde_json::{Value, json};

use crate::support::*;

fn with_installer() -> Value {
    let entry = json!({"target": {"selector": {"matchLabels": {"gpu": "yes"}}}, "repository": "example.com/gpu"});
    patched(
        cluster("demo"),
        json!({"spec": {"upgrades": {"installers": [entry]}}}),
    )
}

fn write(resource: &str, user: &str, old: Option<&Value>, new: &Value) -> Value {
    review(
        old.map_or("CREATE", |_| "UPDATE"),
        resource,
        user,
        old,
        Some(new),
    )
}

#[tokio::test]
async fn changing_the_installers_requires_git_or_override() {
    let (api, without, with) = (FakeApi::demo(), cluster("demo"), with_installer());
    for (old, new) in [
        (None, &with),
        (Some(&without), &with),
        (Some(&with), &without),
    ] {
        assert_refused(
            EVE,
            &api.ask(&write("talosclusters", EVE, old, new)).await,
            403,
            &["[rule: upgrade-gate]"],
        );
        for user in [OTTO, ARGOCD] {
            assert_allowed(
                user,
                &api.ask(&write("talosclusters", user, old, new)).await,
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_blocked_version_is_stored_with_a_warning() {
    let (api, old) = (FakeApi::demo(), with_installer());
    let new = patched(
        old.clone(),
        json!({"spec": {"talos": {"version": "v1.14.1"}}}),
    );
    let request = write("talosclusters", EVE, Some(&old), &new);
    assert_warns(&api.ask(&request).await, &["kubectl ichor why cp-1"]);
    api.fail("talosmachines", Fault::Status(500));
    assert_allowed("no machines", &api.ask(&request).await);
}

#[tokio::test]
async fn labels_that_choose_an_installer_require_override_on_the_cluster() {
    let api = FakeApi::demo();
    api.change_cluster(|stored| *stored = with_installer());
    let plain = worker("w-9", 99);
    let (gpu, other) = (
        labelled(plain.clone(), &[("gpu", "yes")]),
        labelled(plain.clone(), &[("rack", "7")]),
    );
    assert_allowed(
        "unrelated",
        &api.ask(&write("talosmachines", EVE, Some(&plain), &other))
            .await,
    );
    for (old, new) in [(None, &gpu), (Some(&plain), &gpu), (Some(&gpu), &plain)] {
        assert_refused(
            EVE,
            &api.ask(&write("talosmachines", EVE, old, new)).await,
            403,
            &["[rule: selected]"],
        );
        for user in [OTTO, ARGOCD] {
            assert_allowed(
                user,
                &api.ask(&write("talosmachines", user, old, new)).await,
            );
        }
    }
}

#[tokio::test]
async fn every_kind_of_upgrade_operation_requires_override_even_from_git() {
    let api = FakeApi::demo();
    for spec in [
        json!({"upgrade": {"talos": "v1.14.1"}}),
        json!({"upgrade": {"kubernetes": "v1.37.0"}}),
        json!({"upgrade": {"image": "example.com/i:v1.14.1"}}),
        json!({"rollback": {"target": {"role": "worker"}}}),
    ] {
        let new = operation("new", spec);
        for user in [EVE, ARGOCD] {
            assert_refused(
                user,
                &api.ask(&write("talosoperations", user, None, &new)).await,
                403,
                &["[rule: upgrade-gate]"],
            );
        }
        assert_allowed(
            OTTO,
            &api.ask(&write("talosoperations", OTTO, None, &new)).await,
        );
    }
}

#[tokio::test]
async fn resuming_upgrades_does_not_go_through_git() {
    let api = FakeApi::demo();
    api.kustomization(
        "fleet",
        Some(&["default_demo_ichor.maesh.dev_TalosCluster"]),
    );
    let old = tracked_by_flux(cluster("demo"), "fleet");
    let mut new = annotated(old.clone(), &[("resume-upgrade", "token")]);
    assert_allowed(
        "token",
        &api.ask(&write("talosclusters", EVE, Some(&old), &new))
            .await,
    );
    new["spec"]["talos"]["version"] = json!("v1.14.1");
    assert_refused(
        "version",
        &api.ask(&write("talosclusters", EVE, Some(&old), &new))
            .await,
        403,
        &["[rule: tracked]"],
    );
}

#[tokio::test]
async fn labels_that_choose_a_pin_require_permission_to_update_the_cluster() {
    let api = FakeApi::demo();
    let pin =
        json!({"target": {"selector": {"matchLabels": {"gpu": "yes"}}}, "version": "v1.13.9"});
    api.change_cluster(|stored| stored["spec"]["talos"]["pins"] = json!([pin]));
    let plain = worker("w-9", 99);
    let gpu = labelled(plain.clone(), &[("gpu", "yes")]);
    let rule = json!({"apiGroups": ["ichor.maesh.dev"], "verbs": ["update"], "resources": ["talosclusters"]});
    (*api).grant("editor", rule);
    for (old, new) in [(None, &gpu), (Some(&plain), &gpu), (Some(&gpu), &plain)] {
        let refused = api.ask(&write("talosmachines", EVE, old, new)).await;
        assert_refused(EVE, &refused, 403, &["spec.talos.pins"]);
        for user in ["editor", ARGOCD] {
            assert_allowed(
                user,
                &api.ask(&write("talosmachines", user, old, new)).await,
            );
        }
    }
}
