//! Tests revert forecasts for Argo CD, unmanaged objects and unknown owners.

use ichor_gitops::forecast::{
    Caveat, Change, Hold, InGit, Outcome, Owner, StaysUntil, agrees, forecast,
};
use ichor_gitops::tracking::{Answer, FluxKind};
use serde_json::{Value, json};

use crate::forecasts::*;

#[test]
fn self_heal_reverts_immediately_and_the_notice_suggests_a_pause() {
    let forecast = argocd(&[(SELF_HEAL, json!(true))]);
    assert_eq!(forecast.outcome, AT_ONCE);
    says(
        &forecast,
        &[
            "Argo CD (Application argocd/infra)",
            "kubectl -n argocd patch applications.argoproj.io infra",
            r#""enabled":false"#,
        ],
    );
}

#[test]
fn self_heal_backs_off_between_attempts() {
    let count = "/status/operationState/operation/sync/autoHealAttemptsCount";
    let finished = "/status/operationState/finishedAt";
    for (attempts, ended, expected) in [
        (1, "2026-06-17T09:59:59Z", Some("2026-06-17T10:00:01Z")),
        (3, "2026-06-17T09:59:50Z", Some("2026-06-17T10:00:08Z")),
        (9, "2026-06-17T09:59:00Z", Some("2026-06-17T10:04:00Z")),
        (64, "2026-06-17T09:59:00Z", Some("2026-06-17T10:04:00Z")),
        (3, "2026-06-17T09:59:00Z", None),
        (0, "2026-06-17T09:59:59Z", None),
    ] {
        let forecast = argocd(&[
            (SELF_HEAL, json!(true)),
            (count, json!(attempts)),
            (finished, json!(ended)),
        ]);
        let not_before = expected.map(at);
        assert_eq!(
            forecast.outcome,
            Outcome::RevertedNow { not_before },
            "{attempts}"
        );
    }
}

#[test]
fn without_self_heal_any_commit_reverts() {
    // Field report R1.
    let forecast = argocd(&[]);
    assert_eq!(forecast.outcome, next_commit());
    says(
        &forecast,
        &[
            "https://git.example.com/ops/fleet.git@main",
            "3 minutes",
            r#""enabled":false"#,
        ],
    );
}

#[test]
fn unsynced_commit_reverts_immediately() {
    let forecast = argocd(&[("/status/sync/revision", json!("beef"))]);
    assert_eq!(forecast.outcome, AT_ONCE);
    let never = argocd(&[("/status/operationState", Value::Null)]);
    assert_eq!(never.outcome, AT_ONCE);
    let several = [
        ("/status/sync/revisions", json!(["a", "b"])),
        (
            "/status/operationState/syncResult/revisions",
            json!(["a", "b"]),
        ),
    ];
    assert_eq!(argocd(&several).outcome, next_commit());
    let one_is_new = [
        several[0].clone(),
        (
            "/status/operationState/syncResult/revisions",
            json!(["a", "c"]),
        ),
    ];
    assert_eq!(argocd(&one_is_new).outcome, AT_ONCE);
}

#[test]
fn generate_paths_limit_which_commits_revert() {
    let paths = "/metadata/annotations/argocd.argoproj.io~1manifest-generate-paths";
    let forecast = argocd(&[
        (paths, json!(".")),
        ("/status/sync/revision", json!("beef")),
    ]);
    let Outcome::AtNextCommit { paths, .. } = &forecast.outcome else {
        panic!("{forecast:?}");
    };
    assert_eq!(paths.as_deref(), Some("."));
    says(&forecast, &["\".\""]);
}

#[test]
fn self_heal_waits_for_a_commit_after_a_failed_sync() {
    // Field report R10.
    for phase in ["Failed", "Error"] {
        let forecast = argocd(&[
            (SELF_HEAL, json!(true)),
            ("/status/operationState/phase", json!(phase)),
        ]);
        assert_eq!(forecast.outcome, next_commit());
        assert_eq!(forecast.caveats, [Caveat::LastSyncFailed]);
    }
}

#[test]
fn disabled_automation_overrides_self_heal() {
    // Field report R11.
    let forecast = argocd(&[
        (SELF_HEAL, json!(true)),
        ("/spec/syncPolicy/automated/enabled", json!(false)),
    ]);
    assert_eq!(forecast.outcome, held(Hold::AutomationOff));
    says(&forecast, &["enabled: false"]);
    assert!(
        matches!(crate::forecasts::commands(&forecast)[..], [ref resume] if resume.contains(r#""enabled":true"#))
    );
    let on = argocd(&[
        (SELF_HEAL, json!(true)),
        ("/spec/syncPolicy/automated/enabled", json!(true)),
    ]);
    assert_eq!(on.outcome, AT_ONCE);
}

#[test]
fn without_automation_changes_persist_until_a_manual_sync() {
    for policy in [Value::Null, json!({}), json!({"automated": null})] {
        let forecast = argocd(&[("/spec/syncPolicy", policy)]);
        assert_eq!(forecast.outcome, stays(StaysUntil::ManualSync));
        assert!(crate::forecasts::commands(&forecast).is_empty());
    }
}

#[test]
fn skip_reconcile_pauses_self_heal() {
    let skip = "/metadata/annotations/argocd.argoproj.io~1skip-reconcile";
    let with = |value: &str| argocd(&[(SELF_HEAL, json!(true)), (skip, json!(value))]);
    // Argo CD parses the value with Go's `strconv.ParseBool`.
    for value in ["1", "t", "T", "true", "TRUE", "True"] {
        assert_eq!(with(value).outcome, held(Hold::SkipReconcile), "{value}");
    }
    for value in ["false", "0", "tRUE", "yes", ""] {
        assert_eq!(with(value).outcome, AT_ONCE, "{value}");
    }
}

#[test]
fn running_manual_sync_makes_the_outcome_unknown() {
    for running in [
        ("/operation", json!({"sync": {}})),
        ("/status/operationState/phase", json!("Running")),
    ] {
        let manual = argocd(&[("/spec/syncPolicy/automated", Value::Null), running.clone()]);
        assert!(
            matches!(manual.outcome, Outcome::CannotTell { .. }),
            "{manual:?}"
        );
        let automated = argocd(&[running]);
        assert_eq!(automated.outcome, next_commit());
        assert_eq!(automated.caveats, [Caveat::SyncRunning]);
    }
}

#[test]
fn terminating_application_makes_the_outcome_unknown() {
    let forecast = argocd(&[
        (SELF_HEAL, json!(true)),
        ("/metadata/deletionTimestamp", json!("2026-06-17T09:00:00Z")),
    ]);
    assert!(matches!(forecast.outcome, Outcome::CannotTell { .. }));
}

#[test]
fn notice_names_the_application_set_that_would_revert_a_pause() {
    let forecast = argocd(&[
        (SELF_HEAL, json!(true)),
        (
            "/metadata/ownerReferences",
            json!([{"kind": "ApplicationSet", "name": "fleet"}]),
        ),
    ]);
    says(&forecast, &["ApplicationSet argocd/fleet"]);
}

#[test]
fn ignored_differences_persist_only_if_the_sync_respects_them() {
    let respect = (
        "/spec/syncPolicy/syncOptions",
        json!(["RespectIgnoreDifferences=true"]),
    );
    let covering = [
        json!({"group": "ichor.maesh.dev", "kind": "TalosMachine", "jsonPointers": ["/spec/approved"]}),
        json!({"group": "*", "kind": "*", "jsonPointers": ["/spec"]}),
        json!({"group": "ichor.maesh.dev", "kind": "Talos*", "jqPathExpressions": [".spec.approved"]}),
        json!({"group": "ichor.maesh.dev", "kind": "TalosMachine", "name": "m1", "managedFieldsManagers": ["ichor"]}),
    ];
    for entry in covering {
        let ignore = ("/spec/ignoreDifferences", json!([entry]));
        let heal = (SELF_HEAL, json!(true));
        let forecast = argocd(&[heal.clone(), ignore.clone(), respect.clone()]);
        assert_eq!(
            forecast.outcome,
            stays(StaysUntil::NoLongerIgnored),
            "{ignore:?}"
        );
        // Without the option, self-heal skips the field but any sync overwrites it.
        assert_eq!(
            argocd(&[heal.clone(), ignore.clone()]).outcome,
            next_commit()
        );
        // An ignored difference does not trigger a sync of a new revision either.
        let seen = ("/status/sync/revision", json!("beef"));
        assert_eq!(argocd(&[ignore.clone(), seen]).outcome, next_commit());
        // A deletion is never ignored.
        let deletion = argocd_with(
            &machine(),
            &Change::Deletion,
            &[heal, ignore, respect.clone()],
        );
        assert_eq!(deletion.outcome, AT_ONCE);
    }
    for entry in [
        json!({"kind": "TalosMachine", "jsonPointers": ["/spec/approved"]}),
        json!({"group": "ichor.maesh.dev", "kind": "TalosCluster", "jsonPointers": ["/spec/approved"]}),
        json!({"group": "ichor.maesh.dev", "kind": "TalosMachine", "name": "m2", "jsonPointers": ["/spec"]}),
        json!({"group": "ichor.maesh.dev", "kind": "TalosMachine", "namespace": "other", "jsonPointers": ["/spec"]}),
        json!({"group": "ichor.maesh.dev", "kind": "TalosMachine", "jsonPointers": ["/spec/app"]}),
        json!({"group": "ichor.maesh.dev", "kind": "TalosMachine", "managedFieldsManagers": ["kubectl"]}),
    ] {
        let ignore = ("/spec/ignoreDifferences", json!([entry]));
        let forecast = argocd(&[(SELF_HEAL, json!(true)), ignore, respect.clone()]);
        assert_eq!(forecast.outcome, AT_ONCE, "{entry}");
    }
}

#[test]
fn complex_jq_expression_adds_a_caveat() {
    let entry = json!({"group": "*", "kind": "*", "jqPathExpressions": [".spec | .approved"]});
    let forecast = argocd(&[
        (SELF_HEAL, json!(true)),
        ("/spec/ignoreDifferences", json!([entry])),
    ]);
    assert_eq!(forecast.outcome, AT_ONCE);
    says(&forecast, &[".spec | .approved"]);
    assert!(matches!(
        forecast.caveats[..],
        [Caveat::IgnoreExpression(_)]
    ));
}

#[test]
fn fields_absent_from_git_persist_unless_objects_are_replaced() {
    let change = approved(InGit::No);
    let heal = (SELF_HEAL, json!(true));
    let forecast = argocd_with(&machine(), &change, std::slice::from_ref(&heal));
    assert_eq!(forecast.outcome, stays(StaysUntil::GitSetsIt));
    let replace = ("/spec/syncPolicy/syncOptions", json!(["Replace=true"]));
    let forecast = argocd_with(&machine(), &change, &[heal.clone(), replace]);
    assert_eq!(forecast.outcome, next_commit());
    let both = (
        "/spec/syncPolicy/syncOptions",
        json!(["Replace=true", "RespectIgnoreDifferences=true"]),
    );
    let forecast = argocd_with(&machine(), &change, &[heal.clone(), both]);
    assert_eq!(forecast.outcome, next_commit(), "nothing is ignored here");
    let subject = annotated(
        "argocd.argoproj.io/sync-options",
        "Prune=false, Replace=true",
    );
    assert_eq!(
        argocd_with(&subject, &change, &[heal]).outcome,
        next_commit()
    );
}

#[test]
fn deleted_object_is_recreated_from_git() {
    let change = Change::Deletion;
    let forecast = argocd_with(&machine(), &change, &[(SELF_HEAL, json!(true))]);
    assert_eq!(forecast.outcome, AT_ONCE);
    assert_ne!(
        forecast.instructions(),
        argocd(&[(SELF_HEAL, json!(true))]).instructions()
    );
    let forecast = argocd_with(&machine(), &change, &[]);
    assert_eq!(forecast.outcome, next_commit());
    let forecast = argocd_with(
        &machine(),
        &change,
        &[("/spec/syncPolicy/automated", Value::Null)],
    );
    assert_eq!(forecast.outcome, stays(StaysUntil::ManualSync));
    let flux = flux_with(FluxKind::Kustomization, &machine(), &change, &[]);
    assert_eq!(flux.outcome, kustomization(&[]).outcome);
}

#[test]
fn all_sources_count_and_a_hydrated_application_follows_its_dry_source() {
    let other = "https://git.example.com/ops/values";
    let sources = json!([
        {"repoURL": REPOSITORY, "path": "a"},
        {"repoURL": other, "targetRevision": "v1", "ref": "values"},
    ]);
    let Outcome::AtNextCommit { sources, .. } = argocd(&[("/spec/sources", sources)]).outcome
    else {
        panic!();
    };
    let named: Vec<_> = sources
        .iter()
        .map(|s| (s.repository.as_str(), s.revision.as_str()))
        .collect();
    assert_eq!(named, [(REPOSITORY, "HEAD"), (other, "v1")]);

    let dry = json!({"drySource": {"repoURL": other, "targetRevision": "main"}});
    let Outcome::AtNextCommit { sources, .. } = argocd(&[("/spec/sourceHydrator", dry)]).outcome
    else {
        panic!();
    };
    assert_eq!(sources[0].repository, other);
}

#[test]
fn a_hydrator_takes_precedence_over_several_sources() {
    let dry = "https://git.example.com/ops/dry";
    let forecast = argocd(&[
        ("/spec/sources", json!([{"repoURL": REPOSITORY}])),
        (
            "/spec/sourceHydrator",
            json!({"drySource": {"repoURL": dry}}),
        ),
    ]);
    let Outcome::AtNextCommit { sources, .. } = forecast.outcome else {
        panic!();
    };
    let named: Vec<_> = sources.iter().map(|s| s.repository.as_str()).collect();
    assert_eq!(named, [dry]);
}

#[test]
fn credentials_in_a_source_do_not_reach_the_notice() {
    let url = json!("https://otto:s3cret@git.example.com/ops/fleet");
    let forecast = argocd(&[("/spec/source/repoURL", url)]);
    says(&forecast, &["https://git.example.com/ops/fleet@main"]);
    assert!(!format!("{forecast:?}").contains("s3cret"));
}

#[test]
fn unreadable_owner_makes_the_outcome_unknown() {
    for answer in [Answer::Absent, Answer::Failed("no (403 Forbidden)".into())] {
        let owner = argocd_owner(answer.clone(), Answer::Absent);
        let forecast = forecast(&machine(), &approved(InGit::Unknown), &owner, now());
        assert!(matches!(forecast.outcome, Outcome::CannotTell { .. }));
        says(
            &forecast,
            &[
                "Application argocd/infra",
                "patch applications.argoproj.io infra",
            ],
        );
    }
    let owner = Owner::CannotTell("failed to read ConfigMap argocd/argocd-cm: no".into());
    let told = forecast(&machine(), &approved(InGit::Unknown), &owner, now());
    assert!(matches!(told.outcome, Outcome::CannotTell { .. }));
    says(&told, &["argocd-cm"]);
}

#[test]
fn changes_to_untracked_objects_persist() {
    let told = forecast(&machine(), &approved(InGit::Unknown), &Owner::Nobody, now());
    assert_eq!(told.outcome, stays(StaysUntil::NothingTracks));
    assert!(crate::forecasts::commands(&told).is_empty());
}

#[test]
fn change_is_settled_once_the_object_is_in_sync() {
    let argocd = |compared: &str, status: &str| {
        let resource = json!([{"kind": "TalosMachine", "namespace": "default", "name": "m1", "status": status}]);
        let found = application(&[
            ("/status/reconciledAt", json!(compared)),
            ("/status/resources", resource),
        ]);
        argocd_owner(Answer::Found(found), Answer::Absent)
    };
    let flux = |ended: &str, suspend: bool| {
        let changes = [
            ("/spec/suspend", json!(suspend)),
            (
                "/status/conditions",
                json!([{"type": "Ready", "status": "True"}]),
            ),
            ("/status/history", json!([{"lastReconciled": ended}])),
        ];
        flux_owner(FluxKind::Kustomization, &changes)
    };
    let (before, after) = ("2026-06-17T09:59:00Z", "2026-06-17T10:01:00Z");
    for (case, owner, settled) in [
        ("alike", argocd(after, "Synced"), true),
        ("different", argocd(after, "OutOfSync"), false),
        ("not compared since", argocd(before, "Synced"), false),
        ("applied", flux(after, false), true),
        ("suspended", flux(after, true), false),
        ("no round since", flux(before, false), false),
        ("nobody tracks it", Owner::Nobody, true),
        ("cannot tell", Owner::CannotTell("why".into()), false),
        (
            "owner unread",
            argocd_owner(Answer::Failed("why".into()), Answer::Absent),
            false,
        ),
    ] {
        assert_eq!(agrees(&machine(), &owner, now()), settled, "{case}");
    }
    let skipped = annotated("kustomize.toolkit.fluxcd.io/reconcile", "disabled");
    assert!(!agrees(&skipped, &flux(after, false), now()));
}

#[test]
fn sync_windows_only_add_a_caveat() {
    assert_eq!(
        windowed(json!([{"kind": "deny"}])).caveats,
        [Caveat::SyncWindows]
    );
    assert_eq!(windowed(json!([])).caveats, []);
}

#[test]
fn text_from_the_application_cannot_add_lines_to_the_notice() {
    let forecast = argocd(&[(
        "/spec/source/targetRevision",
        json!("a\n  kubectl b\u{1b}[2J"),
    )]);
    assert_eq!(
        forecast.instructions().lines().count(),
        argocd(&[]).instructions().lines().count()
    );
    assert!(!forecast.instructions().contains('\u{1b}'));
}

#[test]
fn a_revert_that_the_api_server_refuses_is_not_forecast() {
    let healed = argocd(&[(SELF_HEAL, json!(true))]);
    let machine =
        |role: &str, approved: bool| json!({"spec": {"role": role, "approved": approved}});
    let cluster = |count: u8| json!({"spec": {"controlPlane": {"count": count}}});
    for (old, new, fails) in [
        (
            machine("controlplane", false),
            machine("controlplane", true),
            true,
        ),
        (machine("worker", false), machine("worker", true), false),
        (cluster(1), cluster(3), true),
        (cluster(3), cluster(5), false),
    ] {
        let outcome = healed.clone().for_update(&old, &new).outcome;
        assert_eq!(matches!(outcome, Outcome::SyncFails { .. }), fails, "{new}");
    }
}
