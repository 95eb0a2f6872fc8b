//! Tests `where`, `override check` and `override list`.

use ichor_git_hosts::Reply;
use serde_json::{Value, json};

use super::bed::{Bed, PAUSE};

fn json_of(out: &str) -> Value {
    serde_json::from_str(out).unwrap()
}

/// Responds to a SelfSubjectRulesReview with `rules`.
fn rules(bed: &Bed, rules: Value) {
    bed.stand(move |asked| {
        asked.uri.contains("/selfsubjectrulesreviews").then(|| {
            (
                201,
                json!({"apiVersion": "authorization.k8s.io/v1", "kind": "SelfSubjectRulesReview", "metadata": {}, "spec": {},
                    "status": {"incomplete": false, "nonResourceRules": [], "resourceRules": rules}}),
            )
        })
    });
}

#[test]
fn where_names_repository_branch_file_and_line() {
    for bed in [Bed::new().argocd(), Bed::new().declares().flux()] {
        let ran = bed.ichor("where tm/m1 -o json");
        assert_eq!(ran.code, 0, "{ran:?}");
        let found = json_of(&ran.out);
        assert_eq!(found["object"], "TalosMachine/m1");
        assert_eq!(found["branch"], "main");
        assert_eq!(found["file"], "clusters/demo/machines.yaml");
        assert_eq!(found["line"], 2);
        let repository = found["repository"].as_str().unwrap();
        assert_eq!(format!("{repository}.git"), bed.url);
        assert!(bed.steps().is_empty());
    }
}

#[test]
fn where_hides_credentials_in_the_repository_url() {
    let bed = Bed::new().declares().argocd();
    let url = bed.url.replace("https://", "https://bob:hunter2@");
    bed.with(|world| {
        let path = "/apis/argoproj.io/v1alpha1/namespaces/argocd/applications/infra";
        world.objects.get_mut(path).unwrap()["spec"]["source"]["repoURL"] = json!(url);
    });
    let ran = bed.ichor("where m2");
    assert_eq!(ran.code, 0, "{ran:?}");
    assert!(
        ran.out.contains("clusters/demo/machines.yaml:13"),
        "{}",
        ran.out
    );
    assert!(!format!("{ran:?}").contains("hunter2"), "{ran:?}");
}

#[test]
fn where_distinguishes_untracked_from_unknown() {
    let bed = Bed::new().declares();
    let ran = bed.ichor("where m1 -o json");
    assert_eq!(ran.code, 0, "{ran:?}");
    assert_eq!(json_of(&ran.out).get("manager"), Some(&Value::Null));
    assert!(!bed.asked_git());
    let ran = bed.cannot_tell().ichor("where m1");
    assert_eq!(ran.code, 1, "{ran:?}");
    assert!(
        ran.err.contains("ConfigMap argocd/argocd-cm"),
        "{}",
        ran.err
    );
    assert_eq!(Bed::new().ichor("where pod/m1").code, 2);
}

#[test]
fn check_names_the_granting_rule_including_wildcards() {
    for (rule, gives) in [
        (
            json!({"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"]}),
            true,
        ),
        (
            json!({"verbs": ["override"], "apiGroups": ["ichor.maesh.dev"], "resources": ["talosmachines"]}),
            true,
        ),
        (
            json!({"verbs": ["override"], "apiGroups": ["ichor.maesh.dev"], "resources": ["talosmachines"], "resourceNames": ["m1"]}),
            true,
        ),
        (
            json!({"verbs": ["override"], "apiGroups": ["ichor.maesh.dev"], "resources": ["talosmachines"], "resourceNames": ["m2"]}),
            false,
        ),
        (
            json!({"verbs": ["patch"], "apiGroups": ["*"], "resources": ["*"]}),
            false,
        ),
        (
            json!({"verbs": ["override"], "apiGroups": [""], "resources": ["*"]}),
            false,
        ),
        (
            json!({"verbs": ["override"], "apiGroups": ["*"], "resources": ["talosclusters"]}),
            false,
        ),
    ] {
        let bed = Bed::new().declares().argocd();
        rules(&bed, json!([rule]));
        let ran = bed.ichor("override check tm/m1 -o json");
        assert_eq!(ran.code, 0, "{ran:?}");
        let checked = json_of(&ran.out);
        assert_eq!(
            checked["through"].as_array().unwrap().len(),
            usize::from(gives),
            "{checked}"
        );
        assert_eq!(checked["may"], true);
        assert_eq!(checked["revert"]["when"], "revertedNow");
        for said in [
            "alice",
            "TalosMachine/m1",
            "Argo CD (Application argocd/infra)",
            PAUSE,
        ] {
            assert!(ran.out.contains(said), "{}", ran.out);
        }
    }
}

#[test]
fn denied_check_exits_3_and_suggests_a_grant() {
    let bed = Bed::new().declares().argocd();
    bed.with(|world| world.may = false);
    let ran = bed.ichor("override check");
    assert_eq!(ran.code, 3, "{ran:?}");
    assert!(
        ran.out
            .contains("--clusterrole=ichor-override-role --user=alice -n default"),
        "{}",
        ran.out
    );
    let ran = bed.ichor("override check m1 -o json");
    assert_eq!(ran.code, 3, "{ran:?}");
    assert_eq!(json_of(&ran.out)["may"], json!(false));
    assert!(bed.steps().iter().all(|step| step.starts_with("api POST ")));
}

fn recorded(bed: &Bed) {
    bed.cluster(|cluster| {
        let record = |verb: &str, name: &str, time: &str| json!({"verb": verb, "kind": "TalosMachine", "name": name, "user": "alice", "time": time});
        cluster["status"] = json!({"overrides": [
            record("approve", "m1", "2026-01-01T00:00:00Z"),
            record("reject", "m2", "2026-01-02T00:00:00Z"),
        ]});
    });
    listed_by(bed);
}

#[test]
fn list_shows_the_state_of_each_pull_request() {
    let bed = Bed::new().declares().argocd();
    assert_eq!(bed.ichor("approve m1 --override").code, 0);
    recorded(&bed);
    let ran = bed.ichor("override list -o json");
    assert_eq!(ran.code, 0, "{ran:?}");
    let list = json_of(&ran.out);
    // Newest first.
    assert_eq!(list[0]["name"], "m2");
    assert_eq!(list[0]["git"], "none");
    assert_eq!(list[1]["git"], "open");
    assert!(list[1]["pullRequest"].as_str().unwrap().ends_with("/1"));
    bed.git
        .repository(|repository| repository.merge(1).unwrap());
    let ran = bed.ichor("override list -A");
    assert!(ran.out.contains("merged"), "{}", ran.out);
}

#[test]
fn list_ignores_pull_requests_for_another_namespace() {
    let bed = Bed::new().declares().argocd();
    recorded(&bed);
    bed.git.repository(|repository| {
        let body = "<!-- ichor: TalosMachine prod/m1 -->\n";
        repository.branch("ichor/approve-m1", "main");
        repository.open_pull("ichor/approve-m1", "main", "x", body);
    });
    let list = json_of(&bed.ichor("override list -o json").out);
    assert_eq!(list[1]["git"], "none");
}

#[test]
fn list_reports_unknown_after_one_failed_git_request() {
    let bed = Bed::new().declares();
    recorded(&bed);
    bed.git.fault(|_| true, Reply::message(401, "bad token"));
    let ran = bed.ichor("override list");
    assert_eq!(ran.code, 0, "{ran:?}");
    assert_eq!(ran.out.matches("unknown").count(), 2, "{}", ran.out);
    assert_eq!(bed.git.asked().len(), 1);
}

#[test]
fn completion_offers_patch_names_and_leaves_files_to_the_shell() {
    let bed = Bed::new();
    for line in [
        "update-patch p",
        "delete-patch p2 p",
        "override update-patch p",
        "override delete-patch p",
    ] {
        let ran = bed.piped(&format!("__complete {line}"), "");
        let said = "p1\tpatch of demo\np2\tpatch of demo\n:4\n";
        assert_eq!(ran.out, said, "{line}");
    }
    for (word, first) in [("tcp/p", "tcp/p1"), ("tm/m", "tm/m1"), ("m", "m1")] {
        let ran = bed.piped(&format!("__complete where {word}"), "");
        assert!(ran.out.starts_with(first), "{word}: {}", ran.out);
    }
    let ran = bed.piped("__complete override remove m", "");
    assert!(ran.out.starts_with("m1\t"), "{}", ran.out);
    for flag in ["-f", "--filename"] {
        let ran = bed.piped(&format!("__complete update-patch p1 {flag} x"), "");
        assert_eq!(ran.out, ":0\n", "{flag}");
    }
}

#[test]
fn list_shows_operations_and_keeps_a_strict_approval_open_until_it_is_merged() {
    let bed = Bed::new().declares();
    bed.cluster(|cluster| {
        cluster["spec"]["approval"] = json!("strict");
        cluster["status"] = json!({"overrides": [
            {"verb": "approve", "kind": "TalosMachine", "name": "m1", "user": "alice", "time": "2026-01-01T00:00:00Z", "settled": true},
            {"verb": "create", "kind": "TalosOperation", "name": "reboot-1", "user": "bob", "time": "2026-01-02T00:00:00Z", "settled": true},
        ]});
    });
    assert_eq!(bed.ichor("approve m1 --override").code, 0);
    listed_by(&bed);
    let list = || json_of(&bed.ichor("override list -o json").out);
    let open = list();
    assert_eq!([&open[0]["name"], &open[0]["git"]], ["reboot-1", "none"]);
    assert_eq!(open[1]["git"], "open");
    assert_eq!(open[1]["settled"], false);
    bed.git.repository(|r| r.merge(1).unwrap());
    assert_eq!(list()[1]["settled"], true);
}

/// Makes the API server return the cluster in list requests.
pub(super) fn listed_by(bed: &Bed) {
    let mut cluster = Value::Null;
    bed.cluster(|found| cluster = found.clone());
    bed.stand(move |asked| {
        let path = asked.uri.split('?').next().unwrap();
        path.ends_with("/talosclusters").then(|| {
            (
                200,
                json!({"kind": "List", "apiVersion": "v1", "metadata": {"resourceVersion": "1"}, "items": [cluster]}),
            )
        })
    });
}
