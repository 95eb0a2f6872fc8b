//! Tests `delete-patch`.

use serde_json::{Value, json};

use super::setup::{
    APPLICATION, PATCHES, PATCHES_FILE, PAUSE, REVIEW, Setup, assert_reverts, json_of,
};
use crate::support::status;

const DELETE: &str = "api DELETE /talosconfigpatches/p1";
const KUSTOMIZATION: &str = "clusters/demo/kustomization.yaml";

fn there(setup: &Setup) -> bool {
    setup.get("tcp/p1").is_object()
}

/// The contents of the file in Git after `p1` is removed.
fn without_p1() -> String {
    let second = &PATCHES[PATCHES.find("---").unwrap()..];
    format!("# The patches of demo.\n{second}")
}

fn file(setup: &Setup, path: &str) -> Option<String> {
    setup.git.repository(|r| {
        let branch = r.open_pulls()[0].branch.clone();
        r.file(&branch, path)
    })
}

/// Puts each patch in its own file in Git, with `resources` as the kustomization.
fn by_kustomization(setup: &Setup, resources: &str) {
    let documents: Vec<&str> = PATCHES.split("---\n").collect();
    setup.git.repository(|r| {
        r.write("main", PATCHES_FILE, None);
        r.write(
            "main",
            "clusters/demo/p1.yaml",
            Some(documents[0].as_bytes()),
        );
        r.write(
            "main",
            "clusters/demo/p2.yaml",
            Some(documents[1].as_bytes()),
        );
        r.write("main", KUSTOMIZATION, Some(resources.as_bytes()));
    });
}

#[test]
fn deleting_a_tracked_patch_only_opens_a_pull_request() {
    for setup in [
        Setup::new().declares().argocd(),
        Setup::new().declares().flux(),
    ] {
        let ran = setup.exits(0, "config delete-patch p1 -o json");
        assert!(there(&setup) && setup.steps().iter().all(|step| step.starts_with("git ")));
        assert_eq!(file(&setup, PATCHES_FILE).unwrap(), without_p1());
        let (_, title) = setup.request();
        assert_eq!(title, "delete TalosConfigPatch default/p1");
        let record: Value = serde_json::from_str(&ran.out).unwrap();
        assert_eq!(record["action"], "delete");
        assert_eq!(record["pullRequest"]["branch"], "ichor/delete-p1");
        let body = setup.git.repository(|r| r.pulls[0].body.clone());
        assert!(body.contains("workers"), "{body}");
        assert_eq!(setup.ichor("config delete-patch p1").code, 0);
        assert_eq!(setup.requests(), 1);
    }
}

#[test]
fn override_checks_access_then_deletes_then_proposes() {
    for setup in [
        Setup::new().declares().argocd(),
        Setup::new().declares().flux(),
    ] {
        let ran = setup.exits(0, "override delete-patch p1 -o json");
        let steps = setup.steps();
        assert_eq!(steps[..3], [REVIEW, REVIEW, DELETE]);
        assert!(steps.len() > 3 && steps[3..].iter().all(|step| step.starts_with("git ")));
        let sent = &setup.sent("DELETE")[0];
        assert_eq!(sent.body()["preconditions"]["uid"], "uid-p1");
        assert!(!there(&setup));
        assert_eq!(file(&setup, PATCHES_FILE).unwrap(), without_p1());
        assert_eq!(
            setup.request().1,
            "[override] delete TalosConfigPatch default/p1"
        );
        let record: Value = serde_json::from_str(&ran.out).unwrap();
        assert_eq!(record["action"], "delete-override");
        assert_reverts(&record);
    }
}

#[test]
fn untracked_patch_is_deleted_and_override_is_ignored() {
    for words in [
        "config delete-patch p1 p2 -o name",
        "override delete-patch p1 p2 -o name",
    ] {
        let setup = Setup::new().declares();
        setup.deny("override");
        let ran = setup.exits(0, words);
        assert_eq!(
            setup.steps(),
            [REVIEW, REVIEW, DELETE, "api DELETE /talosconfigpatches/p2"]
        );
        assert!(!setup.asked_git());
        let object = "talosconfigpatch.ichor.maesh.dev";
        assert_eq!(ran.out, format!("{object}/p1\n{object}/p2\n"));
    }
}

#[test]
fn deleting_the_only_document_removes_the_file_and_its_kustomization_entry() {
    let setup = Setup::new().declares().argocd();
    let before = "# kustomization of demo\nresources: # all of them\n  - machines.yaml   # by hand\n  - p1.yaml # the first\n  - \"p2.yaml\"\n";
    by_kustomization(&setup, before);
    setup.exits(0, "config delete-patch p1");
    assert_eq!(file(&setup, "clusters/demo/p1.yaml"), None);
    assert!(file(&setup, "clusters/demo/p2.yaml").is_some());
    assert_eq!(
        file(&setup, KUSTOMIZATION).unwrap(),
        before.replace("  - p1.yaml # the first\n", "")
    );
}

#[test]
fn deletion_that_cannot_be_made_in_git_fails_and_prints_the_change() {
    for (resources, code) in [
        // The kustomization does not build.
        ("resources: [p1.yaml]\npatches:\n- path: p2.yaml\n", 1),
        // The kustomize patch would lose its target.
        (
            "resources: [p1.yaml, machines.yaml]\npatches:\n- path: over.yaml\n",
            0,
        ),
        // kustomize rejects the unknown field.
        ("resources: &all [p1.yaml, machines.yaml]\nx: *all\n", 1),
    ] {
        let setup = Setup::new().declares().argocd();
        by_kustomization(&setup, resources);
        let over = PATCHES.split("---\n").next().unwrap();
        setup
            .git
            .repository(|r| r.write("main", "clusters/demo/over.yaml", Some(over.as_bytes())));
        let ran = setup.ichor("config delete-patch p1");
        assert_eq!(ran.code, 1, "{resources}: {ran:?}");
        assert!(there(&setup) && setup.requests() == 0, "{resources}");

        assert!(!ran.out.is_empty(), "the patch is printed: {ran:?}");
        // An override deletes the object and saves the change to a file.
        let ran = setup.ichor("config delete-patch p1 --override");
        assert_eq!(ran.code, code, "{resources}: {ran:?}");
        assert!(!there(&setup) && setup.requests() == 0);
        assert_eq!(setup.patches().len(), 1);
        assert!(setup.patches()[0].ends_with("ichor-delete-patch-default-p1.txt"));
        assert!(ran.err.contains(PAUSE), "{}", ran.err);
    }
}

#[test]
fn patch_already_removed_from_git_is_not_proposed_or_recreated() {
    let setup = Setup::new().declares().argocd();
    setup
        .git
        .repository(|r| r.write("main", PATCHES_FILE, Some(without_p1().as_bytes())));
    let ran = setup.exits(0, "config delete-patch p1 -o json");
    assert_eq!(json_of(&ran)["git"], "upToDate");
    assert!(
        ran.out.contains("spec.syncPolicy.automated.prune"),
        "{ran:?}"
    );
    let ran = setup.exits(0, "config delete-patch p1 --override -o json");
    assert!(!there(&setup) && setup.requests() == 0);
    assert_eq!(json_of(&ran)["git"], "upToDate");
    assert_eq!(json_of(&ran)["revert"], Value::Null);
    assert!(setup.patches().is_empty());
}

#[test]
fn absence_from_the_declared_path_does_not_prove_absence_from_git() {
    // The Application is unreadable, and `spec.gitops.path` is a different directory.
    let setup = Setup::new().declares().argocd();
    setup.cluster(|cluster| cluster["spec"]["gitops"]["path"] = json!("elsewhere"));
    let other = PATCHES.split("---\n").nth(1).unwrap().as_bytes();
    setup
        .git
        .repository(|r| r.write("main", "elsewhere/p2.yaml", Some(other)));
    setup.forbid("/applications/infra");
    setup.exits(1, "config delete-patch p1");
    assert!(there(&setup) && setup.requests() == 0);
    assert_eq!(setup.patches().len(), 1);
}

#[test]
fn prune_warning_appears_only_when_pruning_is_disabled() {
    let setup = Setup::new().declares().argocd();
    let policy = json!({"automated": {"prune": true}});
    setup.patch_spec(APPLICATION, json!({"syncPolicy": policy}));
    let ran = setup.ichor("config delete-patch p1");
    assert!(!ran.err.contains("prune"), "{}", ran.err);
    let options = json!({"argocd.argoproj.io/sync-options": "Validate=false, Prune=false"});
    setup.patch("tcp/p1", json!({"metadata": {"annotations": options}}));
    let ran = setup.ichor("config delete-patch p1");
    assert!(ran.err.contains("sync-options: Prune=false"), "{}", ran.err);
}

#[test]
fn failed_deletion_is_not_retried_or_proposed() {
    for (code, reason, exit, said) in [
        (500, "InternalError", 1, "etcd is away"),
        (504, "Timeout", 1, "kubectl get tcp p1 -o yaml"),
    ] {
        let setup = Setup::new().declares().argocd();
        setup.always("DELETE", status(code, reason, "etcd is away"));
        let ran = setup.exits(exit, "config delete-patch p1 --override");
        assert!(ran.err.contains(said), "{}", ran.err);
        assert_eq!(setup.steps(), [REVIEW, REVIEW, DELETE]);
        assert!(!setup.asked_git() && setup.patches().is_empty());
    }
}

#[test]
fn concurrently_replaced_patch_is_not_deleted() {
    let setup = Setup::new().declares().argocd();
    let replaced = json!({"metadata": {"uid": "another"}});
    setup.race("DELETE", 1, "tcp/p1", replaced);
    let ran = setup.exits(1, "config delete-patch p1 --override");
    assert!(
        ran.err.contains("the UID in the precondition"),
        "{}",
        ran.err
    );
    assert_eq!(setup.steps(), [REVIEW, REVIEW, DELETE]);
    assert!(there(&setup) && !setup.asked_git());
}

#[test]
fn dry_run_calls_the_api_server_and_shows_the_diff() {
    let setup = Setup::new().declares().argocd();
    let ran = setup.exits(0, "config delete-patch p1 --override --dry-run=server");
    assert_eq!(setup.steps(), [REVIEW, REVIEW, DELETE]);
    let sent = &setup.sent("DELETE")[0];
    assert_eq!(sent.body()["dryRun"], json!(["All"]));
    assert!(there(&setup) && setup.requests() == 0);
    assert!(ran.out.contains("-  name: p1\n"), "{}", ran.out);
}

#[test]
fn interactive_deletion_offers_an_override() {
    let setup = Setup::new().declares().argocd();
    let ran = setup.asked("config delete-patch p1", "y\ny");
    assert_eq!(ran.code, 0, "{ran:?}");
    for said in [PAUSE, "delete-patch p1 --override"] {
        assert!(ran.err.contains(said), "{}", ran.err);
    }
    assert!(!there(&setup) && setup.request().1.starts_with("[override]"));
}

#[test]
fn a_deletion_that_fails_without_the_webhook_suggests_editing_the_patch() {
    let setup = Setup::new();
    let failure = "failed calling webhook \"gate.ichor.maesh.dev\": connection refused";
    setup.always("DELETE", status(500, "InternalError", failure));
    let ran = setup.exits(1, "config delete-patch p1 --override --yes");
    assert!(ran.err.contains("kubectl edit tcp"), "{ran:?}");
}

#[test]
fn a_deletion_that_no_agent_received_is_reported() {
    for running in [true, false] {
        let setup = Setup::new().declares().argocd();
        if !running {
            setup.api.settings().warning = None;
        }
        let ran = setup.ichor("config delete-patch p1 --override -o json");
        assert_eq!(json_of(&ran)["agentConfirmed"], running, "{ran:?}");
    }
}
