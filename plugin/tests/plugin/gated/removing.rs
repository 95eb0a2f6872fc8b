//! Tests `remove` for a GitOps-managed machine: two pull requests, or an override.

use serde_json::{Value, json};

use super::bed::{ALLOW, Bed, FILE, MACHINES, assert_reverts, json_of};
use crate::support::refusal;

const REVIEW: &str = "api POST /apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
const PATCH: &str = "api PATCH /talosmachines/m1";
const DELETE: &str = "api DELETE /talosmachines/m1";

/// Machines that Ichor has taken on: the rules let one of them go.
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

/// What Git has after the first merge, and after the second.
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
fn it_takes_two_merges_and_the_one_that_is_due_is_opened() {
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
        // Merged, and not synced yet: neither is due.
        bed.git.repository(|r| r.merge(1)).unwrap();
        let ran = bed.ichor("remove m1 --yes -o json");
        assert_eq!(ran.code, 0, "{ran:?}");
        assert_eq!(json_of(&ran)["git"], "upToDate");
        assert_eq!(bed.requests(), 1);
        // Live: the second.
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
fn an_annotation_that_git_does_not_have_is_no_first_merge() {
    let bed = tracked();
    live(&bed, &json!("true"));
    let ran = bed.ichor("remove m1 --yes");
    assert_eq!(ran.code, 0, "{ran:?}");
    assert_eq!(proposed(&bed), first());
}

#[test]
fn under_override_both_are_done_live_and_then_proposed() {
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
fn who_may_not_gets_neither_the_annotation_nor_the_deletion() {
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
fn a_deletion_that_is_refused_takes_the_annotation_back_and_proposes_nothing() {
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
fn what_nobody_tracks_is_removed_as_ever_and_the_flag_is_ignored() {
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
fn the_rules_come_first_and_a_pipe_needs_a_yes() {
    let bed = tracked();
    let ran = bed.ichor("remove m1 --override");
    assert_eq!(ran.code, 2, "{ran:?}");
    assert!(bed.api.asked().is_empty());
    // The last worker, where control planes run nothing: it would be refused.
    let refused = tracked();
    refused.cluster(|cluster| cluster["spec"]["schedulable"] = json!("false"));
    refused.with(|world| {
        world.machines.get_mut("m2").unwrap()["spec"]["approved"] = json!(false);
        world.may = false;
    });
    // Nobody has seen etcd: it would stand still.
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
fn where_it_cannot_be_told_it_is_refused_and_under_override_a_patch_is_left() {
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
fn a_request_that_could_not_be_opened_is_opened_by_the_same_command_again() {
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
fn at_a_terminal_the_name_is_asked_for_and_the_override_offered() {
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
fn a_yes_to_what_cannot_be_told_still_asks_for_the_name() {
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
