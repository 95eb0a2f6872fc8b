//! Tests `remove` for a GitOps-managed machine: two pull requests, or an override.

use serde_json::{Value, json};

use super::bed::{ALLOW, Bed, FILE, MACHINES, assert_reverts, json_of};
use crate::support::refusal;

const REVIEW: &str = "api POST /apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
const PATCH: &str = "api PATCH /talosmachines/m1";
const DELETE: &str = "api DELETE /talosmachines/m1";

/// Marks the machines as adopted, in a cluster whose rules allow removing one of them.
pub fn adopted(bed: Bed) -> Bed {
    bed.with(|world| {
        for (name, machine) in &mut world.machines {
            machine["metadata"]["finalizers"] = json!(["ichor.maesh.dev/machine-removal"]);
            machine["metadata"]["creationTimestamp"] = json!("2026-01-01T00:00:00Z");
            machine["spec"]["approved"] = json!(true);
            machine["status"] = json!({"identity": {"nodeName": name, "clusterUID": "uid-demo"}});
        }
    });
    let names = ["cp-1", "cp-2", "cp-3"];
    let members: Vec<Value> = names
        .iter()
        .enumerate()
        .map(|(n, name)| json!({"id": format!("{n:016x}"), "name": name, "machine": name, "started": true, "healthy": true}))
        .collect();
    bed.with(|world| {
        for name in names {
            let mut machine = super::bed::machine(name);
            machine["spec"]["role"] = json!("controlplane");
            machine["spec"]["approved"] = json!(true);
            world.machines.insert(name.to_owned(), machine);
        }
    });
    let now = k8s_openapi::jiff::Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ");
    let etcd = json!({"members": members, "leader": "cp-1", "voters": 3, "healthy": 3, "observedAt": now.to_string()});
    bed.cluster(|cluster| {
        cluster["metadata"]["creationTimestamp"] = json!("2026-01-01T00:00:00Z");
        cluster["status"] = json!({"etcd": etcd});
    });
    bed
}

fn tracked() -> Bed {
    adopted(Bed::new().declares().argocd())
}

fn live(bed: &Bed, value: &Value) {
    bed.with(|world| {
        world.machines.get_mut("m1").unwrap()["metadata"]["annotations"][ALLOW] = value.clone();
    });
}

fn allowed(bed: &Bed) -> bool {
    bed.with(|world| world.machines["m1"]["metadata"]["annotations"][ALLOW] == json!("true"))
}

fn deleted(bed: &Bed) -> bool {
    bed.with(|world| world.machines["m1"]["metadata"]["deletionTimestamp"].is_string())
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

fn proposed(bed: &Bed) -> String {
    bed.git
        .repository(|r| r.text(&r.open_pulls()[0].branch, FILE))
}

fn sent(bed: &Bed) -> Vec<String> {
    let steps = bed.steps();
    steps
        .into_iter()
        .filter(|s| s.starts_with("api "))
        .collect()
}

#[test]
fn removal_opens_two_pull_requests_in_sequence() {
    for bed in [tracked(), adopted(Bed::new().declares().flux())] {
        let ran = bed.ichor("remove m1 --yes");
        assert_eq!(ran.code, 0, "{ran:?}");
        assert!(
            sent(&bed)
                .iter()
                .all(|s| s.ends_with("/selfsubjectreviews"))
        );
        assert_eq!(proposed(&bed), first());
        assert_eq!(
            bed.request().1,
            "delete TalosMachine default/m1 (1 of 2: allow deletion)"
        );
        assert!(ran.err.contains("1 of 2"), "{}", ran.err);
        // The first pull request is merged but not synced, so nothing is opened.
        bed.git.repository(|r| r.merge(1)).unwrap();
        let ran = bed.ichor("remove m1 --yes -o json");
        assert_eq!(ran.code, 0, "{ran:?}");
        assert_eq!(json_of(&ran)["git"], "upToDate");
        assert_eq!(bed.requests(), 1);
        // After the sync, the second pull request is opened.
        live(&bed, &json!("true"));
        let ran = bed.ichor("remove m1 --yes");
        assert_eq!(ran.code, 0, "{ran:?}");
        assert_eq!(proposed(&bed), second());
        assert_eq!(
            bed.request().1,
            "delete TalosMachine default/m1 (2 of 2: delete the manifest)"
        );
        assert!(ran.err.contains("2 of 2"), "{}", ran.err);
        assert!(!deleted(&bed) && sent(&bed).iter().all(|s| !s.contains("talosmachines")));
        let body = bed.git.repository(|r| r.open_pulls()[0].body.clone());
        assert!(body.contains("**wiped**"), "{body}");
    }
}

#[test]
fn live_only_annotation_does_not_skip_the_first_pull_request() {
    let bed = tracked();
    live(&bed, &json!("true"));
    let ran = bed.ichor("remove m1 --yes");
    assert_eq!(ran.code, 0, "{ran:?}");
    assert_eq!(proposed(&bed), first());
}

#[test]
fn override_annotates_and_deletes_then_proposes() {
    for words in [
        "remove m1 --yes --override -o json",
        "override remove m1 --yes -o json",
    ] {
        let bed = tracked();
        let ran = bed.ichor(words);
        assert_eq!(ran.code, 0, "{ran:?}");
        let steps = bed.steps();
        assert_eq!(steps[..3], [REVIEW, PATCH, DELETE]);
        assert!(steps.len() > 3 && steps[3..].iter().all(|step| step.starts_with("git ")));
        assert!(allowed(&bed) && deleted(&bed));
        assert_eq!(proposed(&bed), second());
        assert_eq!(bed.request().1, "[override] delete TalosMachine default/m1");
        let record: Value = serde_json::from_str(&ran.out).unwrap();
        assert_eq!(record["action"], "delete-override");
        let body = bed.git.repository(|r| r.open_pulls()[0].body.clone());
        assert!(body.contains("**wiped**"), "{body}");
        assert_reverts(&record);
    }
}

#[test]
fn denied_override_neither_annotates_nor_deletes() {
    let bed = tracked();
    bed.with(|world| world.may = false);
    let ran = bed.ichor("remove m1 --yes --override");
    assert_eq!(ran.code, 3, "{ran:?}");
    assert_eq!(sent(&bed), [REVIEW]);
    assert!(!allowed(&bed) && !deleted(&bed) && !bed.asked_git());
    assert!(
        ran.err
            .contains("--clusterrole=ichor-override-role --user=alice"),
        "{}",
        ran.err
    );
}

#[test]
fn denied_deletion_reverts_the_annotation_and_proposes_nothing() {
    let bed = tracked();
    bed.stand(|asked| {
        let said = "the last one [rule: quorum]";
        (asked.method == "DELETE").then(|| (403, refusal(403, "quorum", said)))
    });
    let ran = bed.ichor("remove m1 --yes --override");
    assert_eq!(ran.code, 3, "{ran:?}");
    assert_eq!(sent(&bed), [REVIEW, PATCH, DELETE, PATCH]);
    assert!(!allowed(&bed) && !deleted(&bed) && !bed.asked_git());
    assert!(ran.err.contains("[rule: quorum]"), "{}", ran.err);
}

#[test]
fn untracked_machine_is_removed_and_override_is_ignored() {
    for words in ["remove m1 --yes", "remove m1 --yes --override"] {
        let bed = adopted(Bed::new().declares());
        bed.with(|world| world.may = false);
        let ran = bed.ichor(words);
        assert_eq!(ran.code, 0, "{ran:?}");
        assert_eq!(bed.steps(), [PATCH, DELETE], "{words}");
        assert!(ran.out.contains("\"m1\""), "{}", ran.out);
        assert!(!bed.asked_git());
    }
    let bed = adopted(Bed::new());
    let ran = bed.ichor("remove m1 --yes -o json");
    let record: Value = serde_json::from_str(&ran.out).unwrap();
    assert_eq!(
        (record["action"].as_str(), deleted(&bed)),
        (Some("delete"), true)
    );
}

#[test]
fn override_skips_neither_removal_rules_nor_confirmation() {
    let bed = tracked();
    let ran = bed.ichor("remove m1 --override");
    assert_eq!(ran.code, 2, "{ran:?}");
    assert!(bed.api.asked().is_empty());
    // Removing the last worker is refused if the control planes are unschedulable.
    let refused = tracked();
    refused.cluster(|cluster| cluster["spec"]["schedulable"] = json!("false"));
    refused.with(|world| {
        world.machines.get_mut("m2").unwrap()["spec"]["approved"] = json!(false);
        world.may = false;
    });
    // With no etcd status, the removal would be blocked.
    let waits = tracked();
    waits.cluster(|cluster| cluster["status"] = json!({}));
    for (bed, code) in [(refused, 3), (waits, 4)] {
        for words in ["remove m1 --yes", "remove m1 --yes --override"] {
            let ran = bed.ichor(words);
            assert_eq!(ran.code, code, "{ran:?}");
            let asked_only = sent(&bed).iter().all(|step| step == REVIEW);
            assert!(asked_only && !bed.asked_git(), "{ran:?}");
        }
    }
    assert_eq!(tracked().ichor("remove m1 --cancel --override").code, 2);
}

#[test]
fn unknown_ownership_requires_an_override_which_saves_a_patch() {
    let bed = tracked().cannot_tell();
    let ran = bed.ichor("remove m1 --yes");
    assert_eq!(ran.code, 3, "{ran:?}");
    assert!(
        ran.err.contains("argocd-cm") && !deleted(&bed),
        "{}",
        ran.err
    );
    assert!(ran.out.contains(": delete"), "{}", ran.out);
    let ran = bed.ichor("remove m1 --yes --override");
    assert_eq!(ran.code, 0, "{ran:?}");
    assert!(allowed(&bed) && deleted(&bed) && !bed.asked_git());
    assert_eq!(bed.patches().len(), 1);
}

#[test]
fn rerun_opens_a_pull_request_that_failed_earlier() {
    let bed = tracked();
    bed.git_writes_answer(403, "no write access");
    let ran = bed.ichor("remove m1 --yes --override");
    assert_eq!(ran.code, 0, "{ran:?}");
    assert!(deleted(&bed) && bed.requests() == 0 && bed.patches().len() == 1);
    assert!(
        ran.err.contains("ichor-remove-default-m1.patch"),
        "{}",
        ran.err
    );
    bed.git_takes_writes();
    bed.with(|world| world.may = false);
    let written = sent(&bed).len();
    let ran = bed.ichor("remove m1 --yes --override");
    assert_eq!(ran.code, 0, "{ran:?}");
    assert_eq!(sent(&bed).len(), written, "{:?}", sent(&bed));
    assert_eq!(proposed(&bed), second());
    assert!(ran.out.contains("/pulls/1"), "{}", ran.out);
}

#[test]
fn interactive_removal_asks_for_the_name_and_offers_an_override() {
    let bed = tracked();
    let ran = bed.asked("remove m1", "no");
    assert_eq!(ran.code, 1, "{ran:?}");
    assert!(
        ran.err.contains("1 of 2") && ran.err.contains("(context one)"),
        "{}",
        ran.err
    );
    assert_eq!(bed.requests(), 0);
    let ran = bed.asked("remove m1", "m1\nn");
    assert_eq!(ran.code, 0, "{ran:?}");
    assert!(ran.err.contains("remove m1 --override"), "{}", ran.err);
    assert!(!deleted(&bed) && bed.requests() == 1);
    let ran = bed.asked("remove m1", "m1\ny");
    assert_eq!(ran.code, 0, "{ran:?}");
    assert!(deleted(&bed) && bed.requests() == 1);
    assert_eq!(proposed(&bed), second());
    assert!(bed.request().1.starts_with("[override]"));
}

#[test]
fn accepted_override_with_unknown_ownership_still_asks_for_the_name() {
    let bed = tracked().cannot_tell();
    let ran = bed.asked("remove m1", "y\ny");
    assert_eq!(ran.code, 1, "{ran:?}");
    assert!(
        ran.err.contains("(context one)") && !deleted(&bed),
        "{}",
        ran.err
    );
    let ran = bed.asked("remove m1", "y\nm1");
    assert_eq!((ran.code, deleted(&bed)), (0, true), "{ran:?}");
}

#[test]
fn a_dry_run_writes_and_proposes_nothing() {
    let bed = tracked();
    let ran = bed.ichor("remove m1 --override --dry-run=server");
    assert_eq!(ran.code, 0, "{ran:?}");
    assert_eq!(sent(&bed), [REVIEW, PATCH]);
    assert!(ran.out.contains("-  name: m1\n"), "{}", ran.out);
    let ran = bed.ichor("remove m1 --dry-run=server");
    assert_eq!(ran.code, 0, "{ran:?}");
    assert!(
        ran.out.contains(&format!("+    {ALLOW}: \"true\"")),
        "{}",
        ran.out
    );
    assert_eq!(bed.ichor("remove m1 --override --dry-run=client").code, 0);
    assert!(!allowed(&bed) && !deleted(&bed) && bed.requests() == 0);
}
