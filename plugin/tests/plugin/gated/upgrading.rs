//! Tests `upgrade`, `pause` and `resume` on a TalosCluster that Git manages.

use ichor_fake_kubernetes::objects::condition;
use ichor_git_hosts::Reply;
use serde_json::{Value, json};

use super::setup::{Setup, json_of};
use crate::support::Ran;

pub(super) const FILE: &str = "clusters/demo/cluster.yaml";

const CLUSTER: &str = "\
apiVersion: ichor.maesh.dev/v1alpha1
kind: TalosCluster
metadata: {name: demo, namespace: default}
spec:
  controlPlane: {count: 3}
  talos:
    credentialsSecretRef: {name: talosconfig}
    version: v1.13.9 # renovate
";

/// A cluster on Talos v1.13.9 and Kubernetes v1.36.3 that Argo CD manages.
pub(super) fn managed() -> Setup {
    let setup = Setup::new().declares().argocd();
    setup.commit(FILE, CLUSTER);
    setup.cluster(|cluster| {
        cluster["spec"]["talos"]["version"] = json!("v1.13.9");
        cluster["spec"]["upgrades"] = json!({"backup": "Skip"});
    });
    setup.track("tcl/demo");
    for key in ["tm/m1", "tm/m2"] {
        let conditions = ["Joined", "Ready"].map(|name| condition(name, "True", "Healthy"));
        let fields = json!({
            "metadata": {"finalizers": [ichor_api::names::MACHINE_FINALIZER]},
            "spec": {"approved": true, "role": "controlplane"},
            "status": {
                "talosVersion": "v1.13.9", "kubernetesVersion": "v1.36.3", "platform": "metal",
                "installer": {"bootID": "1"}, "conditions": conditions,
            },
        });
        setup.patch(key, fields);
    }
    setup
}

fn succeeds(setup: &Setup, words: &str) -> Ran {
    let ran = setup.piped(words, "");
    assert_eq!(ran.code, 0, "{words}: {ran:?}");
    ran
}

fn upgrade(setup: &Setup, flags: &str) -> Ran {
    succeeds(setup, &format!("upgrade demo --queue {flags}"))
}

/// An open pull request.
#[derive(Debug, PartialEq)]
struct Open {
    title: String,
    body: String,
    /// The lines that it adds, without their indentation and comments.
    added: Vec<String>,
}

fn open<const N: usize>(setup: &Setup) -> [Open; N] {
    let all: Vec<_> = setup.git.repository(|repository| {
        let pulls = repository.open_pulls().into_iter();
        let describe = |pull: &ichor_git_hosts::Pull| {
            let diff = repository.changed(pull);
            let added = diff
                .iter()
                .filter_map(|line| line.strip_prefix('+')?.split('#').next());
            Open {
                title: pull.title.clone(),
                body: pull.body.clone(),
                added: added.map(|line| line.trim().to_owned()).collect(),
            }
        };
        pulls.map(describe).collect()
    });
    all.try_into().unwrap()
}

#[test]
fn the_versions_become_a_pull_request_and_only_an_override_writes_them() {
    for (command, action) in [
        ("upgrade", "update"),
        ("upgrade --override", "update-override"),
        ("override upgrade", "update-override"),
    ] {
        let setup = managed();
        let ran = setup.ichor(&format!(
            "{command} demo --talos v1.14.1 --kubernetes v1.37.0 --queue -o json"
        ));
        assert_eq!(
            (ran.code, &json_of(&ran)["action"]),
            (0, &json!(action)),
            "{ran:?}"
        );
        assert_eq!(
            setup
                .steps()
                .contains(&"api PATCH /talosclusters/demo".to_owned()),
            action != "update"
        );
        let mut diff = setup.request().0;
        diff.sort();
        assert_eq!(
            diff,
            [
                "+    version: v1.14.1 # renovate",
                "+    version: v1.37.0",
                "+  kubernetes:",
                "-    version: v1.13.9 # renovate"
            ]
        );
    }
}

#[test]
fn an_unapplied_change_never_joins_an_override() {
    for (flags, added) in [
        (
            "--kubernetes v1.37.0",
            &["kubernetes:", "version: v1.37.0"][..],
        ),
        ("--talos v1.14.2", &["version: v1.14.2"]),
    ] {
        let setup = managed();
        upgrade(&setup, "--talos v1.14.1 --override");
        let [before] = open(&setup);
        assert!(
            upgrade(&setup, "--talos v1.14.1")
                .out
                .contains("already open")
        );
        let ran = upgrade(&setup, flags);
        assert_eq!(
            ran.err.contains("pulls/1 also sets spec.talos.version"),
            flags.contains("talos"),
            "{ran:?}"
        );
        upgrade(&setup, flags);
        let [first, second] = open(&setup);
        assert_eq!(first, before);
        assert_eq!(second.added, added);
        assert!(!second.title.contains("override") && !second.body.contains("already applied"));
    }
}

#[test]
fn an_override_never_claims_an_unapplied_change() {
    let setup = managed();
    upgrade(&setup, "--kubernetes v1.36.4");
    let [before] = open(&setup);
    upgrade(&setup, "--talos v1.13.10 --override");
    let [first, second] = open(&setup);
    assert_eq!(first, before);
    assert_eq!(second.added, ["version: v1.13.10"]);
}

#[test]
fn a_new_version_replaces_the_diff_and_the_description_together() {
    let setup = managed();
    upgrade(&setup, "--kubernetes v1.36.4");
    // The clone is shallow, and no longer has the commit that the branch started from.
    for number in 0..6 {
        setup.commit("README.md", &number.to_string());
    }
    let ran = upgrade(&setup, "--kubernetes v1.36.5");
    assert!(
        ran.out.contains("pushed to the open pull request"),
        "{ran:?}"
    );
    let [Open { body, added, .. }] = open(&setup);
    assert_eq!(added, ["kubernetes:", "version: v1.36.5"]);
    assert!(
        body.contains("v1.36.5") && !body.contains("v1.36.4"),
        "{body}"
    );

    setup.git.fault(
        |asked| asked.method == "PATCH",
        Reply::message(503, "Maintenance"),
    );
    let ran = setup.ichor("upgrade demo --queue --kubernetes v1.36.6");
    assert!(
        ran.code == 1 && ran.err.contains("still shows the earlier change"),
        "{ran:?}"
    );
    setup.git_takes_writes();
    upgrade(&setup, "--kubernetes v1.36.6");
    let [Open { body, .. }] = open(&setup);
    assert!(
        body.contains("v1.36.6") && !body.contains("v1.36.5"),
        "{body}"
    );
}

#[test]
fn a_branch_with_another_commit_is_left_alone() {
    let setup = managed();
    upgrade(&setup, "--kubernetes v1.36.4");
    setup
        .git
        .repository(|r| r.write("ichor/update-demo", "README.md", Some(b"More.\n")));
    let [before] = open(&setup);
    upgrade(&setup, "--kubernetes v1.36.4 --override");
    let [first, second] = open(&setup);
    assert_eq!(first, before);
    assert_eq!(second.added, ["kubernetes:", "version: v1.36.4"]);
}

#[test]
fn the_description_lists_what_git_lacks_and_each_point_of_no_return() {
    let setup = managed();
    // An override with kubectl has already set one version.
    setup.cluster(|cluster| cluster["spec"]["talos"]["version"] = json!("v1.14.1"));
    upgrade(&setup, "--talos v1.14.1 --kubernetes v1.37.0");
    let [Open { body, .. }] = open(&setup);
    assert!(
        body.contains("- `spec.talos.version`: `v1.14.1`\n- `spec.kubernetes.version`: `v1.37.0`"),
        "{body}"
    );
    for point in [
        "when the last control plane boots",
        "when the first API server runs",
    ] {
        assert!(
            body.contains(&format!("**Point of no return:** {point}")),
            "{body}"
        );
    }

    for (version, is_blocked) in [("v1.13.10", false), ("v1.99.0", true)] {
        upgrade(&setup, &format!("--talos {version}"));
        let [_, Open { body, .. }] = open(&setup);
        assert_eq!(
            body.to_lowercase().contains("point of no return"),
            is_blocked,
            "{body}"
        );
    }
}

#[test]
fn pause_and_resume_with_override_open_pull_requests() {
    let setup = managed();
    let run = |verb: &str| {
        json_of(&succeeds(
            &setup,
            &format!("{verb} tcl/demo --override -o json"),
        ))
    };
    assert_eq!(setup.ichor("pause tcl/demo").code, 3);
    assert_eq!(setup.steps(), [""; 0]);

    setup.git_writes_answer(503, "Maintenance");
    let record = run("pause");
    assert_eq!(
        [&record["action"], &record["git"]],
        ["pause-override", "failed"]
    );
    assert!(
        setup
            .steps()
            .contains(&"api PATCH /talosclusters/demo".to_owned())
    );
    setup.git_takes_writes();
    assert_eq!(run("pause")["pullRequest"]["state"], "open");
    let [pause] = open(&setup);
    assert_eq!(pause.added, ["rollout:", "paused: true"]);
    assert!(pause.title.starts_with("[override]"), "{pause:?}");

    // Git was never paused, so the pause must not be merged after this.
    let record = run("resume");
    assert_eq!(
        [&record["action"], &record["git"]],
        ["resume-override", "upToDate"]
    );
    assert!(
        record["notice"]
            .as_str()
            .unwrap()
            .contains("pulls/1 also sets")
    );
    let [outdated] = open(&setup);
    assert!(outdated.body.starts_with("**Outdated.**"), "{outdated:?}");
    run("pause");
    let [again] = open(&setup);
    assert_eq!((&again.added, setup.requests()), (&pause.added, 1));
    assert!(again.body.starts_with("User alice used"), "{again:?}");

    setup.git.repository(|r| r.merge(1).unwrap());
    run("resume");
    let [resume] = open(&setup);
    assert_eq!(resume.added, ["paused: false"]);
}

#[test]
fn a_cluster_that_git_may_manage_is_paused_only_with_override() {
    for (verb, paused) in [("pause", false), ("resume", true)] {
        let setup = managed().cannot_tell();
        setup.cluster(|cluster| cluster["spec"]["rollout"] = json!({"paused": paused}));
        let is_written = || setup.steps().iter().any(|step| step.contains("PATCH"));
        assert_eq!(setup.ichor(&format!("{verb} tcl/demo")).code, 3);
        assert!(!is_written());
        let record = json_of(&succeeds(
            &setup,
            &format!("{verb} tcl/demo --override -o json"),
        ));
        assert_eq!(record["action"], format!("{verb}-override"));
        assert!(
            is_written() && record["savedChange"].is_string(),
            "{record}"
        );
    }
}

#[test]
fn each_override_is_listed_with_its_own_pull_request() {
    let setup = managed();
    upgrade(&setup, "--talos v1.13.10 --override");
    succeeds(&setup, "pause tcl/demo --override");
    upgrade(&setup, "--talos v1.13.11");
    setup.cluster(|cluster| {
        let record = |changed: &str| json!({"verb": "update", "kind": "TalosCluster", "name": "demo", "changed": [changed], "user": "alice", "time": "2026-01-01T00:00:00Z"});
        let changed = ["spec.talos.version", "spec.rollout.paused: true", "spec.backup.keep: 3"];
        cluster["status"] = json!({"overrides": changed.map(record)});
    });
    let list = json_of(&succeeds(&setup, "override list -o json"));
    let url = |number: u8| json!(format!("{}/acme/infra/pulls/{number}", setup.git.url()));
    assert_eq!(
        [0, 1, 2].map(|at| list[at]["pullRequest"].clone()),
        [url(1), url(2), Value::Null]
    );
}

#[test]
fn the_description_leaves_out_the_steps_of_an_override_in_progress() {
    let setup = managed();
    upgrade(&setup, "--talos v1.14.1 --override");
    upgrade(&setup, "--kubernetes v1.36.4");
    let [first, second] = open(&setup);
    assert!(first.body.contains("1. Talos"), "{first:?}");
    let body = second.body;
    assert!(
        body.contains("1. Kubernetes") && !body.contains(". Talos") && !body.contains("no return"),
        "{body}"
    );
    assert!(body.contains("not part of this pull request"), "{body}");
}

#[test]
fn a_kubernetes_upgrade_announces_no_reboot() {
    let setup = managed();
    upgrade(&setup, "--kubernetes v1.36.4");
    let [pull] = open(&setup);
    assert!(
        pull.body.contains("reboots no machine") && !pull.body.contains("**reboots**"),
        "{pull:?}"
    );
}

#[test]
fn an_invalid_machine_is_not_proposed() {
    let setup = managed();
    for flags in [
        "--address 192.0.2.9/24",
        "--address 192.0.2.9 --label rack=a/b",
    ] {
        let ran = setup.ichor(&format!("add m9 --of demo --role worker {flags}"));
        assert!(ran.code == 3 && !setup.asked_git(), "{ran:?}");
    }
}

#[test]
fn a_row_does_not_link_the_pull_request_of_the_opposite_change() {
    let setup = managed();
    succeeds(&setup, "pause tcl/demo --override");
    setup.cluster(|cluster| {
        let uid = cluster["metadata"]["uid"].as_str().unwrap().to_owned();
        let object = |paused: bool| json!({"spec": {"rollout": {"paused": paused}}});
        let records = [true, false].map(|paused| {
            let field = ichor_api::overrides::FieldDigest::new(&uid, "/spec/rollout/paused", &object(!paused), &object(paused));
            json!({"verb": "update", "kind": "TalosCluster", "name": "demo", "user": "alice", "time": "2026-01-01T00:00:00Z", "state": "Pending", "uid": uid, "digests": [field]})
        });
        cluster["spec"]["rollout"]["paused"] = false.into();
        cluster["status"]["overrides"] = json!(records);
    });
    let rows = json_of(&succeeds(&setup, "override list -o json"));
    assert_eq!([&rows[0]["git"], &rows[1]["git"]], ["open", "none"]);
    assert!(
        succeeds(&setup, "override list")
            .err
            .contains("Close https://")
    );
}
