//! Tests `remove` for a GitOps-managed machine: two pull requests, or an override.

use ichor_api::names::MACHINE_FINALIZER;
use serde_json::{Value, json};

use super::setup::{ALLOW, FILE, MACHINES, REVIEW, Setup, assert_reverts, json_of};
use crate::support::refusal;

const PATCH: &str = "api PATCH /talosmachines/m1";
const DELETE: &str = "api DELETE /talosmachines/m1";

/// Marks the machines as adopted, in a cluster whose rules allow removing one of them.
pub fn adopted(setup: Setup) -> Setup {
    for name in ["m1", "m2"] {
        let status = json!({"identity": {"nodeName": name, "clusterUID": "uid-demo"}});
        let fields = json!({"metadata": {"finalizers": [MACHINE_FINALIZER]}, "spec": {"approved": true}, "status": status});
        setup.patch(&format!("tm/{name}"), fields);
    }
    setup.add_control_planes(3);
    setup
}

fn tracked() -> Setup {
    adopted(Setup::new().declares().argocd())
}

fn live(setup: &Setup, value: &Value) {
    setup.patch(
        "tm/m1",
        json!({"metadata": {"annotations": {ALLOW: value}}}),
    );
}

fn allowed(setup: &Setup) -> bool {
    setup.get("tm/m1")["metadata"]["annotations"][ALLOW] == "true"
}

fn deleted(setup: &Setup) -> bool {
    setup.get("tm/m1")["metadata"]["deletionTimestamp"].is_string()
}

/// The file in Git after the first merge. `second` returns it after the second merge.
fn first() -> String {
    let name = "  name: m1\n  namespace: default\n";
    MACHINES.replacen(
        name,
        &format!("{name}  annotations:\n    {ALLOW}: \"true\"\n"),
        1,
    )
}

fn second() -> String {
    let rest = &MACHINES[MACHINES.find("---").unwrap()..];
    format!("# The machines of demo.\n{rest}")
}

fn proposed(setup: &Setup) -> String {
    setup
        .git
        .repository(|r| r.text(&r.open_pulls()[0].branch, FILE))
}

fn sent(setup: &Setup) -> Vec<String> {
    let steps = setup.steps();
    steps
        .into_iter()
        .filter(|s| s.starts_with("api "))
        .collect()
}

#[test]
fn removal_opens_two_pull_requests_in_sequence() {
    for setup in [tracked(), adopted(Setup::new().declares().flux())] {
        let ran = setup.exits(0, "remove m1 --yes");
        assert!(
            sent(&setup)
                .iter()
                .all(|s| s.ends_with("/selfsubjectreviews"))
        );
        assert_eq!(proposed(&setup), first());
        assert_eq!(
            setup.request().1,
            "delete TalosMachine default/m1 (1 of 2: allow deletion)"
        );
        assert!(ran.err.contains("1 of 2"), "{}", ran.err);
        // The first pull request is merged but not synced, so nothing is opened.
        setup.git.repository(|r| r.merge(1)).unwrap();
        let ran = setup.exits(0, "remove m1 --yes -o json");
        assert_eq!(json_of(&ran)["git"], "upToDate");
        assert_eq!(setup.requests(), 1);
        // After the sync, the second pull request is opened.
        live(&setup, &json!("true"));
        let ran = setup.exits(0, "remove m1 --yes");
        assert_eq!(proposed(&setup), second());
        assert_eq!(
            setup.request().1,
            "delete TalosMachine default/m1 (2 of 2: delete the manifest)"
        );
        assert!(ran.err.contains("2 of 2"), "{}", ran.err);
        assert!(!deleted(&setup) && sent(&setup).iter().all(|s| !s.contains("talosmachines")));
        let body = setup.git.repository(|r| r.open_pulls()[0].body.clone());
        assert!(body.contains("**wiped**"), "{body}");
    }
}

#[test]
fn live_only_annotation_does_not_skip_the_first_pull_request() {
    let setup = tracked();
    live(&setup, &json!("true"));
    setup.exits(0, "remove m1 --yes");
    assert_eq!(proposed(&setup), first());
}

#[test]
fn override_annotates_and_deletes_then_proposes() {
    for words in [
        "remove m1 --yes --override -o json",
        "override remove m1 --yes -o json",
    ] {
        let setup = tracked();
        let ran = setup.exits(0, words);
        let steps = setup.steps();
        assert_eq!(steps[..5], [REVIEW, REVIEW, REVIEW, PATCH, DELETE]);
        assert!(steps.len() > 5 && steps[5..].iter().all(|step| step.starts_with("git ")));
        assert!(allowed(&setup) && deleted(&setup));
        assert_eq!(proposed(&setup), second());
        assert_eq!(
            setup.request().1,
            "[override] delete TalosMachine default/m1"
        );
        let record: Value = serde_json::from_str(&ran.out).unwrap();
        assert_eq!(record["action"], "delete-override");
        let body = setup.git.repository(|r| r.open_pulls()[0].body.clone());
        assert!(body.contains("**wiped**"), "{body}");
        assert_reverts(&record);
    }
}

#[test]
fn denied_override_neither_annotates_nor_deletes() {
    let setup = tracked();
    setup.deny("override");
    let ran = setup.exits(3, "remove m1 --yes --override");
    assert_eq!(sent(&setup), [REVIEW, REVIEW, REVIEW]);
    assert!(!allowed(&setup) && !deleted(&setup) && !setup.asked_git());
    assert!(
        ran.err
            .contains("--clusterrole=ichor-override-role --user=alice"),
        "{}",
        ran.err
    );
}

#[test]
fn denied_deletion_reverts_the_annotation_and_proposes_nothing() {
    let setup = tracked();
    setup.always(
        "DELETE",
        refusal(403, "quorum", "the last one [rule: quorum]"),
    );
    let ran = setup.exits(3, "remove m1 --yes --override");
    assert_eq!(sent(&setup), [REVIEW, REVIEW, REVIEW, PATCH, DELETE, PATCH]);
    assert!(!allowed(&setup) && !deleted(&setup) && !setup.asked_git());
    assert!(ran.err.contains("[rule: quorum]"), "{}", ran.err);
}

#[test]
fn untracked_machine_is_removed_and_override_is_ignored() {
    for words in ["remove m1 --yes", "remove m1 --yes --override"] {
        let setup = adopted(Setup::new().declares());
        setup.deny("override");
        let ran = setup.exits(0, words);
        assert_eq!(setup.steps(), [REVIEW, REVIEW, PATCH, DELETE], "{words}");
        assert!(ran.out.contains("\"m1\""), "{}", ran.out);
        assert!(!setup.asked_git());
    }
    let setup = adopted(Setup::new());
    let ran = setup.ichor("remove m1 --yes -o json");
    let record: Value = serde_json::from_str(&ran.out).unwrap();
    assert_eq!(
        (record["action"].as_str(), deleted(&setup)),
        (Some("delete"), true)
    );
}

#[test]
fn override_skips_neither_removal_rules_nor_confirmation() {
    let setup = tracked();
    setup.exits(2, "remove m1 --override");
    assert!(setup.sent("").is_empty());
    // Removing the last worker is refused if the control planes are unschedulable.
    let refused = tracked();
    refused.cluster(|cluster| cluster["spec"]["schedulable"] = json!("false"));
    refused.patch_spec("tm/m2", json!({"approved": false}));
    refused.deny("override");
    // With no etcd status, the removal would be blocked.
    let waits = tracked();
    waits.cluster(|cluster| cluster["status"] = json!({}));
    for (setup, code) in [(refused, 3), (waits, 4)] {
        for words in ["remove m1 --yes", "remove m1 --yes --override"] {
            let ran = setup.exits(code, words);
            let asked_only = sent(&setup).iter().all(|step| step == REVIEW);
            assert!(asked_only && !setup.asked_git(), "{ran:?}");
        }
    }
}

#[test]
fn unknown_ownership_requires_an_override_which_saves_a_patch() {
    let setup = tracked().cannot_tell();
    let ran = setup.exits(3, "remove m1 --yes");
    assert!(
        ran.err.contains("argocd-cm") && !deleted(&setup),
        "{}",
        ran.err
    );
    assert!(ran.out.contains(": delete"), "{}", ran.out);
    setup.exits(0, "remove m1 --yes --override");
    assert!(allowed(&setup) && deleted(&setup) && !setup.asked_git());
    assert_eq!(setup.patches().len(), 1);
}

#[test]
fn rerun_opens_a_pull_request_that_failed_earlier() {
    let setup = tracked();
    setup.git_writes_answer(403, "no write access");
    let ran = setup.exits(0, "remove m1 --yes --override");
    assert!(deleted(&setup) && setup.requests() == 0 && setup.patches().len() == 1);
    assert!(
        ran.err.contains("ichor-remove-default-m1.patch"),
        "{}",
        ran.err
    );
    setup.git_takes_writes();
    setup.deny("override");
    let written = sent(&setup).len();
    let ran = setup.exits(0, "remove m1 --yes --override");
    assert_eq!(sent(&setup).len(), written, "{:?}", sent(&setup));
    assert_eq!(proposed(&setup), second());
    assert!(ran.out.contains("/pulls/1"), "{}", ran.out);
}

#[test]
fn interactive_removal_asks_for_the_name_and_offers_an_override() {
    let setup = tracked();
    let ran = setup.asked("remove m1", "no");
    assert_eq!(ran.code, 1, "{ran:?}");
    assert!(
        ran.err.contains("1 of 2") && ran.err.contains("(context one)"),
        "{}",
        ran.err
    );
    assert_eq!(setup.requests(), 0);
    let ran = setup.asked("remove m1", "m1\nn");
    assert_eq!(ran.code, 0, "{ran:?}");
    assert!(ran.err.contains("remove m1 --override"), "{}", ran.err);
    assert!(!deleted(&setup) && setup.requests() == 1);
    let ran = setup.asked("remove m1", "m1\ny\nm1");
    assert_eq!(ran.code, 0, "{ran:?}");
    assert!(deleted(&setup) && setup.requests() == 1);
    assert_eq!(proposed(&setup), second());
    assert!(setup.request().1.starts_with("[override]"));
}

#[test]
fn accepted_override_with_unknown_ownership_still_asks_for_the_name() {
    let setup = tracked().cannot_tell();
    let ran = setup.asked("remove m1", "y\ny");
    assert_eq!(ran.code, 1, "{ran:?}");
    assert!(
        ran.err.contains("(context one)") && !deleted(&setup),
        "{}",
        ran.err
    );
    let ran = setup.asked("remove m1", "y\nm1");
    assert_eq!((ran.code, deleted(&setup)), (0, true), "{ran:?}");
}

#[test]
fn a_dry_run_writes_and_proposes_nothing() {
    let setup = tracked();
    let ran = setup.exits(0, "remove m1 --override --dry-run=server");
    assert_eq!(sent(&setup), [REVIEW, REVIEW, REVIEW, PATCH]);
    assert!(ran.out.contains("-  name: m1\n"), "{}", ran.out);
    let ran = setup.exits(0, "remove m1 --dry-run=server");
    assert!(
        ran.out.contains(&format!("+    {ALLOW}: \"true\"")),
        "{}",
        ran.out
    );
    assert_eq!(setup.ichor("remove m1 --override --dry-run=client").code, 0);
    assert!(!allowed(&setup) && !deleted(&setup) && setup.requests() == 0);
}
