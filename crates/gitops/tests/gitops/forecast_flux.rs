//! Tests revert forecasts for Kustomizations, HelmReleases and ResourceSets.

use std::time::Duration;

use ichor_gitops::forecast::{Caveat, Change, Hold, InGit, Outcome, StaysUntil, agrees};
use ichor_gitops::tracking::{FluxKind, Subject};
use serde_json::{Value, json};

use crate::forecasts::*;

#[test]
fn flux_revert_time_follows_the_interval_and_history() {
    let forecast = kustomization(&[]);
    let within = Duration::from_secs(600);
    assert_eq!(
        forecast.outcome,
        Outcome::AtNextInterval { within, at: None }
    );
    says(
        &forecast,
        &[
            "Flux (Kustomization flux-system/infra)",
            "10m",
            "kubectl -n flux-system patch kustomizations.kustomize.toolkit.fluxcd.io infra ",
        ],
    );
    let history =
        |last: &str| json!([{"lastReconciled": "2026-06-17T01:00:00Z"}, {"lastReconciled": last}]);
    for (last, expected) in [
        ("2026-06-17T09:55:00Z", "2026-06-17T10:05:00Z"),
        ("2026-06-17T09:00:00Z", "2026-06-17T10:00:00Z"),
    ] {
        let forecast = kustomization(&[("/status/history", history(last))]);
        assert_eq!(
            forecast.outcome,
            Outcome::AtNextInterval {
                within,
                at: Some(at(expected))
            }
        );
        says(&forecast, &[expected]);
    }
}

#[test]
fn unready_owner_uses_the_retry_interval_and_adds_a_caveat() {
    let not_ready = (
        "/status/conditions",
        json!([{"type": "Ready", "status": "False", "reason": "BuildFailed"}]),
    );
    let retry = ("/spec/retryInterval", json!("1m30s"));
    let forecast = kustomization(&[not_ready.clone(), retry.clone()]);
    let within = Duration::from_secs(90);
    assert_eq!(
        forecast.outcome,
        Outcome::AtNextInterval { within, at: None }
    );
    says(&forecast, &["1m30s", "BuildFailed"]);
    assert!(
        forecast
            .caveats
            .contains(&Caveat::NotReady("BuildFailed".into()))
    );
    let Outcome::AtNextInterval { within, .. } = kustomization(&[not_ready]).outcome else {
        panic!();
    };
    assert_eq!(within.as_secs(), 600);
    let Outcome::AtNextInterval { within, .. } = kustomization(&[retry]).outcome else {
        panic!();
    };
    assert_eq!(within.as_secs(), 600);
}

#[test]
fn suspended_owner_reverts_neither_edits_nor_deletions() {
    for kind in [FluxKind::Kustomization, FluxKind::HelmRelease] {
        for change in [approved(InGit::Yes), Change::Deletion] {
            let forecast = flux_with(kind, &machine(), &change, &[("/spec/suspend", json!(true))]);
            assert_eq!(forecast.outcome, held(Hold::Suspended));
        }
    }
}

#[test]
fn object_annotations_preserve_edits_but_not_deletions() {
    for (key, value) in [
        ("kustomize.toolkit.fluxcd.io/reconcile", "disabled"),
        ("kustomize.toolkit.fluxcd.io/ssa", "Ignore"),
        ("kustomize.toolkit.fluxcd.io/ssa", "ignore"),
    ] {
        let subject = annotated(key, value);
        let forecast = flux_with(
            FluxKind::Kustomization,
            &subject,
            &approved(InGit::Yes),
            &[],
        );
        assert!(
            matches!(&forecast.outcome, Outcome::Held { hold: Hold::ObjectAnnotation { annotation } } if annotation.starts_with(key)),
            "{forecast:?}"
        );
        let deleted = flux_with(FluxKind::Kustomization, &subject, &Change::Deletion, &[]);
        assert!(matches!(deleted.outcome, Outcome::AtNextInterval { .. }));
        assert!(matches!(
            deleted.caveats[..],
            [Caveat::ManifestAnnotation(_)]
        ));
        says(&deleted, &[key]);
    }
    for (key, value) in [
        ("kustomize.toolkit.fluxcd.io/ssa", "Merge"),
        ("kustomize.toolkit.fluxcd.io/ssa", "IfNotPresent"),
        ("kustomize.toolkit.fluxcd.io/prune", "disabled"),
    ] {
        let forecast = flux_with(
            FluxKind::Kustomization,
            &annotated(key, value),
            &approved(InGit::Yes),
            &[],
        );
        assert!(
            matches!(forecast.outcome, Outcome::AtNextInterval { .. }),
            "{value}"
        );
        assert_eq!(
            matches!(forecast.caveats[..], [Caveat::ManifestAnnotation(_)]),
            value == "IfNotPresent"
        );
    }
}

#[test]
fn flux_keeps_fields_absent_from_git() {
    let forecast = flux_with(
        FluxKind::Kustomization,
        &machine(),
        &approved(InGit::No),
        &[],
    );
    assert_eq!(forecast.outcome, stays(StaysUntil::GitSetsIt));
    assert_eq!(kustomization(&[]).caveats, [Caveat::ManifestUnread]);
}

#[test]
fn ignore_rules_apply_only_to_selected_objects() {
    let rule = |target: Value| json!([{"paths": ["/spec/approved"], "target": target}]);
    let ignored = |target: Value| {
        let release = [
            ("/spec/driftDetection/mode", json!("enabled")),
            ("/spec/driftDetection/ignore", rule(target.clone())),
        ];
        let helm = flux_with(
            FluxKind::HelmRelease,
            &machine(),
            &approved(InGit::Yes),
            &release,
        );
        let forecast = kustomization(&[("/spec/ignore", rule(target))]);
        let stays = matches!(forecast.outcome, Outcome::Stays { .. });
        assert_eq!(matches!(helm.outcome, Outcome::Stays { .. }), stays);
        (stays, forecast)
    };
    assert!(ignored(Value::Null).0);
    assert!(ignored(json!({"kind": "TalosMachine", "name": "m1"})).0);
    assert!(!ignored(json!({"kind": "TalosCluster"})).0);
    let (stays, forecast) = ignored(json!({"labelSelector": "a=b"}));
    assert!(!stays);
    assert!(forecast.caveats.contains(&Caveat::IgnoreSelector));
}

#[test]
fn helm_release_keeps_edits_until_an_upgrade_unless_it_corrects_drift() {
    let with = |subject: &Subject, change: &Change, mode: Value| {
        let mode = [("/spec/driftDetection", json!({"mode": mode}))];
        flux_with(FluxKind::HelmRelease, subject, change, &mode)
    };
    for change in [approved(InGit::Yes), Change::Deletion] {
        for mode in [Value::Null, json!("warn"), json!("disabled")] {
            let forecast = with(&machine(), &change, mode);
            assert_eq!(forecast.outcome, stays(StaysUntil::HelmUpgrade));
            assert!(crate::forecasts::commands(&forecast)[0].contains(r#""suspend":true"#));
        }
        let enabled = with(&machine(), &change, json!("enabled"));
        assert!(matches!(enabled.outcome, Outcome::AtNextInterval { .. }));
        says(
            &enabled,
            &["kubectl -n flux-system patch helmreleases.helm.toolkit.fluxcd.io infra "],
        );
        let subject = annotated("helm.toolkit.fluxcd.io/driftDetection", "disabled");
        let excepted = with(&subject, &change, json!("enabled"));
        assert_eq!(excepted.outcome, stays(StaysUntil::HelmUpgrade));
    }
}

#[test]
fn invalid_interval_makes_the_outcome_unknown() {
    for interval in [json!("soon"), json!("5"), json!(""), Value::Null] {
        let forecast = kustomization(&[("/spec/interval", interval)]);
        assert!(
            matches!(forecast.outcome, Outcome::CannotTell { .. }),
            "{forecast:?}"
        );
    }
    for (interval, seconds) in [("1h", 3600), ("1h30m", 5400), ("1.5h", 5400), ("90s", 90)] {
        let Outcome::AtNextInterval { within, .. } =
            kustomization(&[("/spec/interval", json!(interval))]).outcome
        else {
            panic!();
        };
        assert_eq!(within.as_secs(), seconds);
    }
}

#[test]
fn notice_names_the_kustomization_that_would_revert_a_suspend() {
    let label = |key: &str| format!("/metadata/labels/kustomize.toolkit.fluxcd.io~1{key}");
    let forecast = kustomization(&[
        (&label("name"), json!("root")),
        (&label("namespace"), json!("flux-system")),
    ]);
    says(&forecast, &["Kustomization flux-system/root"]);
}

#[test]
fn a_resource_set_is_scheduled_and_suspended_by_annotations() {
    let annotation = |key: &str, value: &str| {
        (
            "/metadata/annotations",
            json!({format!("fluxcd.controlplane.io/{key}"): value}),
        )
    };
    let with = |key, value| {
        let changes = [annotation(key, value)];
        flux_with(
            FluxKind::ResourceSet,
            &machine(),
            &approved(InGit::Unknown),
            &changes,
        )
    };
    for (key, value, minutes) in [
        ("reconcile", "enabled", 60),
        ("reconcileEvery", "5m", 5),
        ("reconcileEvery", "soon", 60),
    ] {
        let forecast = with(key, value);
        let within = Duration::from_mins(minutes);
        assert_eq!(
            forecast.outcome,
            Outcome::AtNextInterval { within, at: None }
        );
        assert_eq!(
            crate::forecasts::commands(&forecast)[0],
            "kubectl -n flux-system annotate resourcesets.fluxcd.controlplane.io infra fluxcd.controlplane.io/reconcile=disabled --overwrite --field-manager flux"
        );
    }
    assert_eq!(with("reconcile", "Disabled").outcome, held(Hold::Suspended));
    for (value, settled) in [("enabled", true), ("disabled", false)] {
        let status = json!({"conditions": [{"type": "Ready", "status": "True"}],
            "history": [{"lastReconciled": "2026-06-17T10:01:00Z"}]});
        let changes = [annotation("reconcile", value), ("/status", status)];
        let owner = flux_owner(FluxKind::ResourceSet, &changes);
        assert_eq!(agrees(&machine(), &owner, now()), settled, "{value}");
    }
}

#[test]
fn the_json_form_of_a_forecast_is_stable() {
    let status = json!({"history": [{"lastReconciled": "2026-06-17T09:55:00Z"}],
        "conditions": [{"type": "Ready", "status": "False", "reason": "BuildFailed"}]});
    assert_eq!(
        json!(kustomization(&[("/status", status)])),
        json!({"when": "atNextInterval", "within": "10m", "at": "2026-06-17T10:05:00Z",
            "caveats": [{"reason": "manifestUnread"}, {"reason": "notReady", "detail": "BuildFailed"}]})
    );
    assert_eq!(
        json!(AT_ONCE),
        json!({"when": "revertedNow", "notBefore": null})
    );
    assert_eq!(
        json!(held(Hold::Suspended)),
        json!({"when": "held", "hold": {"cause": "suspended"}})
    );
    assert_eq!(
        json!(stays(StaysUntil::ManualSync)),
        json!({"when": "stays", "until": "manualSync"})
    );
}
