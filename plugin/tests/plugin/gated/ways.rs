//! Tests each kind of write plan, with and without `--override`.

use ichor_fake_kubernetes::objects::object;
use ichor_fake_kubernetes::resources::SECRET;
use serde_json::{Value, json};

use super::setup::{APPLICATION, FILE, MACHINES, REVIEW, Setup, assert_reverts, json_of};
use crate::support::refusal;

const PATCH: &str = "api PATCH /talosmachines/m1";

fn record(out: &str) -> Value {
    serde_json::from_str(out).unwrap()
}

#[test]
fn untracked_machine_is_written_and_override_is_ignored() {
    for words in ["approve m1", "approve m1 --override", "override approve m1"] {
        let setup = Setup::new().declares();
        setup.deny("override");
        let ran = setup.exits(0, &format!("{words} -o json"));
        assert_eq!(setup.steps(), [PATCH], "{words}");
        assert!(!setup.asked_git() && setup.approved("m1") && !setup.approved("m2"));
        let record = record(&ran.out);
        assert_eq!(record["action"], "approve");
        assert_eq!(record["pullRequest"], Value::Null);
        assert_eq!(record["notice"], Value::Null);
        assert_eq!(setup.sent("PATCH .*fieldManager=ichor").len(), 1);
    }
}

#[test]
fn approving_a_tracked_machine_only_opens_a_one_line_pull_request() {
    for setup in [
        Setup::new().declares().argocd(),
        Setup::new().declares().flux(),
    ] {
        let ran = setup.exits(0, "approve m1 -o json");
        assert!(!setup.approved("m1"));
        assert!(setup.steps().iter().all(|step| step.starts_with("git ")));
        let (diff, title) = setup.request();
        assert_eq!(
            diff,
            [
                "-  approved: false # m1: wait for the rack",
                "+  approved: true # m1: wait for the rack"
            ]
        );
        assert_eq!(title, "approve TalosMachine default/m1");
        let record = record(&ran.out);
        let keys: Vec<_> = record.as_object().unwrap().keys().cloned().collect();
        let expected = [
            "action",
            "actor",
            "git",
            "notice",
            "object",
            "pullRequest",
            "time",
        ];
        assert_eq!(keys, expected);
        assert_eq!(record["actor"], "alice");
        assert_eq!(record["action"], "approve");
        assert_eq!(
            record["object"],
            json!({"kind": "TalosMachine", "namespace": "default", "name": "m1"})
        );
        assert_eq!(record["pullRequest"]["branch"], "ichor/approve-m1");
        assert_eq!(record["pullRequest"]["state"], "open");
        assert!(
            record["pullRequest"]["url"]
                .as_str()
                .unwrap()
                .ends_with("/1")
        );
        let time = record["time"].as_str().unwrap();
        assert!(time.len() == 20 && time.ends_with('Z'), "{time}");
        // A rerun reuses the open pull request.
        assert_eq!(setup.ichor("approve m1").code, 0);
        assert_eq!(setup.requests(), 1);
    }
}

#[test]
fn override_checks_access_then_writes_then_proposes() {
    for setup in [
        Setup::new().declares().argocd(),
        Setup::new().declares().flux(),
    ] {
        let ran = setup.exits(0, "override approve m1 -o json");
        let steps = setup.steps();
        assert_eq!(steps[..3], [REVIEW, REVIEW, PATCH]);
        assert!(steps.len() > 3 && steps[3..].iter().all(|step| step.starts_with("git ")));
        // The reviews are concurrent.
        let mut reviews = setup.sent("accessreviews");
        reviews
            .sort_by_key(|review| review.body()["spec"]["resourceAttributes"]["verb"].to_string());
        assert_eq!(
            reviews[0].body()["spec"]["resourceAttributes"],
            json!({"verb": "override", "group": "ichor.maesh.dev", "resource": "talosmachines", "namespace": "default", "name": "m1"})
        );
        assert!(setup.approved("m1"));
        let (diff, title) = setup.request();
        assert_eq!(diff.len(), 2);
        assert_eq!(title, "[override] approve TalosMachine default/m1");
        let record = record(&ran.out);
        assert_eq!(record["action"], "approve-override");
        assert_reverts(&record);
        assert!(setup.patches().is_empty());
        let body = setup.git.repository(|r| r.pulls[0].body.clone());
        assert!(
            body.contains("alice")
                && body.contains("`spec.approved`: `false` → `true`")
                && body.contains("    kubectl -n "),
            "{body}"
        );
    }
}

#[test]
fn impossible_pull_request_requires_an_override_which_saves_a_patch() {
    let chart = json!({"repoURL": "https://bob:hunter2@charts.example.com", "chart": "machines", "targetRevision": "1.0.0"});
    let range =
        json!({"repoURL": "https://git.example.com/a/b", "path": "x", "targetRevision": ">=1.2"});
    for (source, why) in [
        (None, "spec.gitops.repository"),
        (Some(chart), "Helm chart machines"),
        (Some(range), ">=1.2"),
    ] {
        let mut setup = Setup::new().argocd();
        if let Some(source) = source {
            setup = setup.declares().spec(APPLICATION, "source", source);
        }
        let ran = setup.exits(3, "approve m1");
        assert!(setup.steps().is_empty() && !setup.approved("m1"));
        for said in [why, "--override"] {
            assert!(ran.err.contains(said), "{}", ran.err);
        }
        assert!(ran.out.contains("  approved: true"), "{}", ran.out);

        let ran = setup.exits(0, "approve m1 --override");
        assert_eq!(setup.steps(), [REVIEW, REVIEW, PATCH]);
        assert!(!setup.asked_git() && setup.approved("m1"));
        assert_eq!(setup.patches().len(), 1);
        let said = format!("{ran:?}");
        assert!(said.contains(why) && said.contains("ichor-approve-default-m1.txt"));
        assert!(!said.contains("hunter2"), "{said}");
    }
}

#[test]
fn unknown_ownership_requires_an_override_which_saves_a_patch() {
    let setup = Setup::new().declares().argocd().cannot_tell();
    let ran = setup.exits(3, "approve m1");
    assert!(ran.err.contains("argocd-cm"), "{}", ran.err);
    // Admission always admits a user with `override`, so no dry run is sent.
    assert_eq!(setup.steps(), [REVIEW, REVIEW]);
    assert!(!setup.asked_git());
    setup.api.requests().clear();
    let ran = setup.exits(0, "approve m1 --override -o yaml");
    assert_eq!(setup.steps(), [REVIEW, REVIEW, PATCH]);
    assert!(!setup.asked_git() && setup.approved("m1"));
    let left = setup.patches();
    assert_eq!(left.len(), 1);
    assert!(ran.out.contains("action: approve-override"), "{}", ran.out);
    assert!(ran.out.contains("when: cannotTell"), "{}", ran.out);
    assert!(
        ran.out.contains("ichor-approve-default-m1.txt"),
        "{}",
        ran.out
    );
    let patch = std::fs::read_to_string(&left[0]).unwrap();
    assert!(patch.contains("  approved: true"), "{patch}");
}

#[test]
fn admission_determines_ownership_if_argocd_cm_is_forbidden() {
    let setup = Setup::new().declares().cannot_tell();
    setup.deny("override");
    setup.exits(0, "approve m1");
    // A dry run, then the write.
    assert_eq!(setup.steps(), [REVIEW, PATCH, PATCH]);
    assert!(setup.approved("m1") && !setup.asked_git());

    let setup = Setup::new().declares().argocd();
    setup.deny("override");
    setup.forbid("argocd-cm");
    let denied = "TalosMachine default/m1 is managed by Argo CD Application argocd/infra";
    setup.always("PATCH .*dryRun=All", refusal(403, "tracked", denied));
    let ran = setup.exits(3, "approve m1");
    for words in ["Argo CD Application argocd/infra", "ichor-gitops-reader"] {
        assert!(ran.err.contains(words), "{}", ran.err);
    }
    assert!(!setup.approved("m1") && !setup.asked_git());
}

#[test]
fn strict_approval_adds_a_manifest_missing_from_git() {
    let setup = Setup::new().declares();
    setup.cluster(|cluster| cluster["spec"]["approval"] = json!("strict"));
    setup.api.put(super::setup::machine("m3"));
    setup.exits(0, "approve m3");
    assert!(!setup.approved("m3"));
    let (diff, _) = setup.request();
    assert!(diff.contains(&"+  approved: true".to_owned()), "{diff:?}");
    assert!(diff.iter().all(|line| line.starts_with('+')), "{diff:?}");
    // Strict approval does not apply to rejections.
    assert_eq!(setup.ichor("reject m2").code, 0);
    assert_eq!(setup.requests(), 1);
}

#[test]
fn reject_sets_rejected_and_never_revokes_an_approval() {
    let setup = Setup::new().declares().argocd();
    let ran = setup.exits(0, "override reject m1 -o json");
    assert_eq!(record(&ran.out)["action"], "reject-override");
    let (diff, _) = setup.request();
    assert_eq!(diff, ["+  rejected: true"]);
    setup.patch_spec("tm/m2", json!({"approved": true}));
    let ran = setup.exits(3, "reject m2 --override");
    assert!(ran.err.contains("kubectl ichor remove m2"), "{}", ran.err);
    assert!(setup.approved("m2"));
}

#[test]
fn approve_clears_a_rejection() {
    let setup = Setup::new();
    setup.patch_spec("tm/m1", json!({"rejected": true}));
    assert_eq!(setup.ichor("approve m1").code, 0);
    let spec = &setup.get("tm/m1")["spec"];
    assert_eq!([&spec["approved"], &spec["rejected"]], [true, false]);
}

#[test]
fn approved_machine_is_not_written_again() {
    let setup = Setup::new().declares().argocd();
    setup.patch_spec("tm/m1", json!({"approved": true}));
    setup.deny("override");
    // As after an earlier override that failed to open its pull request.
    let ran = setup.exits(0, "approve m1 --override -o json");
    assert!(setup.steps().iter().all(|step| step.starts_with("git ")));
    assert_eq!(record(&ran.out)["action"], "approve");
    assert!(setup.request().1.starts_with("[override]"));
}

#[test]
fn dry_run_calls_the_api_server_shows_the_diff_and_proposes_nothing() {
    let setup = Setup::new().declares().argocd();
    let ran = setup.exits(0, "approve m1 --override --dry-run=server");
    assert_eq!(setup.steps(), [REVIEW, REVIEW, PATCH]);
    assert_eq!(setup.sent("PATCH .*dryRun=All").len(), 1);
    assert!(!setup.approved("m1") && setup.requests() == 0);
    assert!(ran.out.contains("(server dry run)"), "{}", ran.out);
    assert!(
        ran.out
            .contains("+  approved: true # m1: wait for the rack"),
        "{}",
        ran.out
    );
    let ran = setup.exits(0, "approve m2 --dry-run=server");
    assert!(ran.out.contains("+  approved: true # m2"), "{}", ran.out);
    assert_eq!(setup.requests(), 0);
    assert_eq!(setup.git.repository(|r| r.text("main", FILE)), MACHINES);
    let steps = setup.steps();
    assert_eq!(
        setup.ichor("approve m1 --override --dry-run=client").code,
        0
    );
    assert_eq!(setup.steps(), steps);
}

#[test]
fn all_names_are_processed_and_the_first_failure_sets_the_exit_code() {
    let setup = Setup::new();
    let ran = setup.exits(1, "approve m9 tm/m1 m2 -o name");
    assert!(setup.approved("m1") && setup.approved("m2"));
    assert_eq!(
        ran.out,
        "talosmachine.ichor.maesh.dev/m1\ntalosmachine.ichor.maesh.dev/m2\n"
    );
    assert!(ran.err.contains("m9"), "{}", ran.err);
}

#[test]
fn impersonation_applies_to_every_request() {
    let setup = Setup::new().declares().argocd();
    setup.exits(0, "approve m1 --override --as bob");
    assert!(!setup.sent("accessreviews").is_empty() && !setup.sent("PATCH").is_empty());
    for request in setup.sent("") {
        assert_eq!(request.headers()["impersonate-user"], "bob", "{request:?}");
    }
}

#[test]
fn cluster_git_token_is_used_only_if_its_secret_names_the_host() {
    use base64::Engine as _;
    let setup = Setup::new().declares().argocd();
    let approve = || setup.with_variable("GITEA_TOKEN", "", "approve m1");
    let name = json!({"name": "git"});
    setup.cluster(|cluster| cluster["spec"]["gitops"]["credentialsSecretRef"] = name);
    let ran = approve();
    assert_eq!(ran.code, 1, "{ran:?}");
    assert!(ran.err.contains("git clone"), "{}", ran.err);
    let token = base64::engine::general_purpose::STANDARD.encode(super::setup::TOKEN);
    let host = format!("127.0.0.1:{}", setup.git.port);
    // Anyone who can edit the TalosCluster can choose the Secret and the host, so the Secret itself
    // must specify its purpose and host.
    let (label, says) = ("ichor.maesh.dev/credentials", "ichor.maesh.dev/host");
    let cases = [
        (
            json!({}),
            "kubectl label secret -n default git ichor.maesh.dev/credentials=git",
        ),
        (
            json!({"labels": {label: "talos"}, "annotations": {says: host}}),
            "kubectl label secret",
        ),
        (
            json!({"labels": {label: "git"}}),
            "kubectl annotate secret -n default git ichor.maesh.dev/host=",
        ),
        (
            json!({"labels": {label: "git"}, "annotations": {says: "github.com"}}),
            "github.com",
        ),
        (
            json!({"labels": {label: "git"}, "annotations": {says: host}}),
            "",
        ),
    ];
    for (metadata, why) in cases {
        let secret = json!({"metadata": metadata, "data": {"token": token}});
        setup.api.put(object(SECRET, "git", secret));
        let ran = approve();
        assert!(!format!("{ran:?}").contains(&token));
        if why.is_empty() {
            assert_eq!(ran.code, 0, "{ran:?}");
        } else {
            assert_eq!(ran.code, 1, "{ran:?}");
            assert!(ran.err.contains(why), "{}", ran.err);
            let sent = |asked: &ichor_git_hosts::Asked| asked.headers.contains_key("authorization");
            assert!(!setup.git.asked().iter().any(sent), "the token stays here");
        }
    }
    assert_eq!(setup.requests(), 1);
}

#[test]
fn argocd_namespace_is_configurable() {
    let setup = Setup::new().declares().argocd();
    let ran = setup.with_variable("ICHOR_ARGOCD_NAMESPACE", "elsewhere", "approve m1");
    assert_eq!(ran.code, 0, "{ran:?}");
    assert!(!setup.sent("/elsewhere/configmaps/argocd-cm$").is_empty());
    assert!(
        ran.err.contains("Application elsewhere/infra"),
        "{}",
        ran.err
    );
}

#[test]
fn an_override_that_no_agent_received_is_reported() {
    for running in [true, false] {
        let setup = Setup::new().argocd();
        if !running {
            setup.api.settings().warning = Some("from another webhook".into());
        }
        let dry = setup.ichor("approve m1 --override --dry-run=server -o json");
        assert_eq!(json_of(&dry)["agentConfirmed"], Value::Null);
        let ran = setup.exits(0, "approve m1 --override -o json");
        assert_eq!(
            ran.out.contains("kubectl ichor doctor"),
            !running,
            "{ran:?}"
        );
        assert_eq!(json_of(&ran)["agentConfirmed"], running);
    }
}

#[test]
fn several_names_print_one_yaml_document_each() {
    let setup = Setup::new().argocd();
    let ran = setup.exits(0, "reject m1 m2 --override -o yaml");
    let records: Vec<Value> = serde_saphyr::from_multiple(&ran.out).unwrap();
    let names: Vec<_> = records
        .iter()
        .map(|record| &record["object"]["name"])
        .collect();
    assert_eq!(names, ["m1", "m2"]);
    records.iter().for_each(assert_reverts);
}
