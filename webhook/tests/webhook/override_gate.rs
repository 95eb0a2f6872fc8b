//! Annotations that need no change in Git, and requests that lack an object.

use serde_json::Value;

use crate::support::*;

async fn update(api: &FakeApi, resource: &str, user: &str, old: &Value, new: &Value) -> Value {
    api.ask(&review("UPDATE", resource, user, Some(old), Some(new)))
        .await
}

#[tokio::test]
async fn consent_on_an_object_being_deleted_is_no_write_that_git_could_have_made() {
    let api = FakeApi::demo();
    let old = being_deleted(control_plane("cp-1", 1));
    for annotation in [
        "allow-delete",
        "cancel-removal",
        "skip-reset",
        "continue-removal",
        "accept-rejoin",
        "accept-data-loss",
    ] {
        let response = update(
            &api,
            "talosmachines",
            EVE,
            &old,
            &annotated(old.clone(), &[(annotation, "true")]),
        )
        .await;
        assert_allowed(annotation, &response);
        assert_eq!(
            response["auditAnnotations"]["rule"], "consent",
            "{annotation}"
        );
    }
}

#[tokio::test]
async fn a_write_without_the_stored_object_is_not_judged_and_so_not_admitted() {
    let api = FakeApi::demo();
    let machine = control_plane("cp-1", 1);
    for (operation, old, new) in [
        ("UPDATE", None, Some(&machine)),
        ("UPDATE", Some(&machine), None),
        ("DELETE", None, Some(&machine)),
    ] {
        let request = review(operation, "talosmachines", OTTO, old, new);
        assert_refused(
            operation,
            &api.ask(&request).await,
            400,
            &[if old.is_none() {
                "request.oldObject"
            } else {
                "request.object"
            }],
        );
    }
}

#[tokio::test]
async fn an_editor_can_resume_a_managed_machine_but_change_nothing_else_with_it() {
    let api = FakeApi::demo();
    let old = tracked_by_argocd(worker("m1", 31), "infra");
    let resumed = annotated(old.clone(), &[("resume", "boot-1")]);
    assert_allowed(
        "resume",
        &update(&api, "talosmachines", EVE, &old, &resumed).await,
    );
    let more = labelled(resumed, &[("a", "b")]);
    let response = update(&api, "talosmachines", EVE, &old, &more).await;
    assert_refused("and a label", &response, 403, &["[rule: tracked]"]);
}
