//! Annotations that need no change in Git, and requests that lack an object.

use serde_json::Value;

use crate::support::*;

async fn update(api: &FakeApi, resource: &str, user: &str, old: &Value, new: &Value) -> Value {
    api.ask(&review("UPDATE", resource, user, Some(old), Some(new)))
        .await
}

#[tokio::test]
async fn consent_annotations_are_admitted_during_deletion() {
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
async fn write_without_its_old_or_new_object_is_denied() {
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
