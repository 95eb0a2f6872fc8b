//! Tests `where`, `override check` and `override list`.

use ichor_git_hosts::Reply;
use serde_json::{Value, json};

use super::setup::{APPLICATION, PAUSE, Setup};
use crate::support::response;

fn json_of(out: &str) -> Value {
    serde_json::from_str(out).unwrap()
}

#[test]
fn where_names_repository_branch_file_and_line() {
    for setup in [Setup::new().argocd(), Setup::new().declares().flux()] {
        let ran = setup.exits(0, "where tm/m1 -o json");
        let found = json_of(&ran.out);
        assert_eq!(found["object"], "TalosMachine/m1");
        assert_eq!(found["branch"], "main");
        assert_eq!(found["file"], "clusters/demo/machines.yaml");
        assert_eq!(found["line"], 2);
        let repository = found["repository"].as_str().unwrap();
        assert_eq!(format!("{repository}.git"), setup.url);
        assert!(setup.steps().is_empty());
    }
}

#[test]
fn where_hides_credentials_in_the_repository_url() {
    let setup = Setup::new().declares().argocd();
    let url = setup.url.replace("https://", "https://bob:hunter2@");
    setup.patch_spec(APPLICATION, json!({"source": {"repoURL": url}}));
    let ran = setup.exits(0, "where m2");
    assert!(
        ran.out.contains("clusters/demo/machines.yaml:13"),
        "{}",
        ran.out
    );
    assert!(!format!("{ran:?}").contains("hunter2"), "{ran:?}");
}

#[test]
fn where_distinguishes_untracked_from_unknown() {
    let setup = Setup::new().declares();
    let ran = setup.exits(0, "where m1 -o json");
    assert_eq!(json_of(&ran.out).get("manager"), Some(&Value::Null));
    assert!(!setup.asked_git());
    let ran = setup.cannot_tell().ichor("where m1");
    assert_eq!(ran.code, 1, "{ran:?}");
    assert!(
        ran.err.contains("ConfigMap argocd/argocd-cm"),
        "{}",
        ran.err
    );
    assert_eq!(Setup::new().ichor("where pod/m1").code, 2);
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
        let setup = Setup::new().declares().argocd();
        let status = json!({"incomplete": false, "nonResourceRules": [], "resourceRules": [rule]});
        let review = json!({"spec": {}, "status": status});
        setup.always("/selfsubjectrulesreviews", response(review));
        let ran = setup.exits(0, "override check tm/m1 -o json");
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
    let setup = Setup::new().declares().argocd();
    setup.deny("override");
    let ran = setup.exits(3, "override check");
    assert!(
        ran.out
            .contains("--clusterrole=ichor-override-role --user=alice -n default"),
        "{}",
        ran.out
    );
    let ran = setup.exits(3, "override check m1 -o json");
    assert_eq!(json_of(&ran.out)["may"], json!(false));
    assert!(
        setup
            .steps()
            .iter()
            .all(|step| step.starts_with("api POST "))
    );
}

fn recorded(setup: &Setup) {
    setup.cluster(|cluster| {
        let record = |verb: &str, name: &str, time: &str| json!({"verb": verb, "kind": "TalosMachine", "name": name, "user": "alice", "time": time});
        cluster["status"] = json!({"overrides": [
            record("approve", "m1", "2026-01-01T00:00:00Z"),
            record("reject", "m2", "2026-01-02T00:00:00Z"),
        ]});
    });
}

#[test]
fn list_shows_the_state_of_each_pull_request() {
    let setup = Setup::new().declares().argocd();
    assert_eq!(setup.ichor("approve m1 --override").code, 0);
    recorded(&setup);
    let ran = setup.exits(0, "override list -o json");
    let list = json_of(&ran.out);
    // Newest first.
    assert_eq!(list[0]["name"], "m2");
    assert_eq!(list[0]["git"], "none");
    assert_eq!(list[1]["git"], "open");
    assert!(list[1]["pullRequest"].as_str().unwrap().ends_with("/1"));
    setup
        .git
        .repository(|repository| repository.merge(1).unwrap());
    let ran = setup.ichor("override list -A");
    assert!(ran.out.contains("merged"), "{}", ran.out);
}

#[test]
fn list_ignores_pull_requests_for_another_namespace() {
    let setup = Setup::new().declares().argocd();
    recorded(&setup);
    setup.git.repository(|repository| {
        let body = "<!-- ichor: TalosMachine prod/m1 -->\n";
        repository.branch("ichor/approve-m1", "main");
        repository.open_pull("ichor/approve-m1", "main", "x", body);
    });
    let list = json_of(&setup.ichor("override list -o json").out);
    assert_eq!(list[1]["git"], "none");
}

#[test]
fn list_reports_unknown_after_one_failed_git_request() {
    let setup = Setup::new().declares();
    recorded(&setup);
    setup.git.fault(|_| true, Reply::message(401, "bad token"));
    let ran = setup.exits(0, "override list");
    assert_eq!(ran.out.matches("unknown").count(), 2, "{}", ran.out);
    assert_eq!(setup.git.asked().len(), 1);
}

#[test]
fn completion_offers_patch_names_and_leaves_files_to_the_shell() {
    let setup = Setup::new();
    for line in [
        "config update-patch p",
        "config delete-patch p2 p",
        "override update-patch p",
        "override delete-patch p",
    ] {
        let ran = setup.piped(&format!("__complete {line}"), "");
        let said = "p1\tpatch of demo\np2\tpatch of demo\n:4\n";
        assert_eq!(ran.out, said, "{line}");
    }
    for (word, first) in [("tcp/p", "tcp/p1"), ("tm/m", "tm/m1"), ("m", "m1")] {
        let ran = setup.piped(&format!("__complete where {word}"), "");
        assert!(ran.out.starts_with(first), "{word}: {}", ran.out);
    }
    let ran = setup.piped("__complete override remove m", "");
    assert!(ran.out.starts_with("m1\t"), "{}", ran.out);
    for flag in ["-f", "--filename"] {
        let ran = setup.piped(&format!("__complete config update-patch p1 {flag} x"), "");
        assert_eq!(ran.out, ":0\n", "{flag}");
    }
}

#[test]
fn list_shows_operations_and_keeps_a_strict_approval_open_until_it_is_merged() {
    let setup = Setup::new().declares();
    setup.cluster(|cluster| {
        cluster["spec"]["approval"] = json!("strict");
        cluster["status"] = json!({"overrides": [
            {"verb": "approve", "kind": "TalosMachine", "name": "m1", "user": "alice", "time": "2026-01-01T00:00:00Z", "settled": true},
            {"verb": "create", "kind": "TalosOperation", "name": "reboot-1", "user": "bob", "time": "2026-01-02T00:00:00Z", "settled": true},
        ]});
    });
    assert_eq!(setup.ichor("approve m1 --override").code, 0);
    let list = || json_of(&setup.ichor("override list -o json").out);
    let open = list();
    assert_eq!([&open[0]["name"], &open[0]["git"]], ["reboot-1", "none"]);
    assert_eq!(open[1]["git"], "open");
    assert_eq!(open[1]["settled"], false);
    setup.git.repository(|r| r.merge(1).unwrap());
    assert_eq!(list()[1]["settled"], true);
}

#[test]
fn check_names_the_other_missing_permissions() {
    let setup = Setup::new().declares().argocd();
    setup.deny("patch");
    let ran = setup.ichor("override check tcp/p1");
    assert!(
        ran.code == 0
            && ran.out.contains("only PART")
            && ran.out.contains("--clusterrole=ichor-admin"),
        "{ran:?}"
    );
    let checked = json_of(&setup.ichor("override check tcp/p1 -o json").out);
    assert_eq!(
        [&checked["may"], &checked["missing"]],
        [&json!(true), &json!(["patch"])]
    );
}
