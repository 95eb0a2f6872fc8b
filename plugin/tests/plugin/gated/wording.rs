//! Snapshots of the output and the pull requests of the override flow.

use std::fmt::Write as _;

use serde_json::json;

use super::removing::adopted;
use super::setup::{APPLICATION, KUSTOMIZATION, Setup};
use super::sources::{from_a_chart, helm_release, oci, resource_set};

/// Runs the commands on a terminal, answering every question with "n".
fn transcript(setup: &Setup, commands: &[&str]) -> String {
    let mut text = String::new();
    for command in commands {
        let ran = setup.asked(command, "n");
        // The removal plan has its own snapshots.
        let start = ran.out.find("talosmachine.ichor").unwrap_or(0);
        let _ = writeln!(
            text,
            "$ {command}\n{}{}[exit {}]\n",
            &ran.out[start..],
            ran.err,
            ran.code
        );
    }
    setup.git.repository(|r| {
        for pull in &r.pulls {
            let _ = writeln!(text, "=== {}\n{}", pull.title, pull.body);
        }
    });
    text.replace(&setup.git.url(), "https://git.example.com")
        .replace(setup.folder.path().to_str().unwrap(), ".")
}

#[test]
fn pull_requests() {
    let setup = Setup::new().declares().argocd();
    let commands = [
        "approve m1",
        "approve m1 --override --yes",
        "reject m1",
        "config delete-patch p1 --override --yes",
    ];
    let removal = transcript(
        &adopted(Setup::new().declares().flux()),
        &["remove m1 --yes"],
    );
    insta::assert_snapshot!(transcript(&setup, &commands) + &removal);
}

#[test]
fn no_pull_request() {
    let no_agent = helm_release();
    no_agent.api.settings().warning = None;
    let commands = ["approve m1 --override --yes"];
    insta::assert_snapshot!(
        [
            transcript(&oci(), &["approve m1"]),
            transcript(&no_agent, &commands),
            transcript(&resource_set(), &commands),
            transcript(
                &Setup::new().cannot_tell(),
                &["approve m1 --yes", commands[0]]
            ),
            transcript(
                &from_a_chart(),
                &[
                    "config delete-patch p1 --yes",
                    "config delete-patch p1 --override --yes"
                ]
            ),
        ]
        .concat()
    );
}

#[test]
fn override_check() {
    let policy = |policy| {
        Setup::new()
            .argocd()
            .spec(APPLICATION, "syncPolicy", policy)
    };
    let synced = policy(json!({"automated": {}}));
    synced.patch_status(APPLICATION, json!({"operationState": {"phase": "Failed"}}));
    let beds = [
        Setup::new(),
        synced,
        policy(json!({})),
        Setup::new()
            .flux()
            .spec(KUSTOMIZATION, "suspend", json!(true)),
    ];
    insta::assert_snapshot!(
        beds.map(|setup| transcript(&setup, &["override check m1"]))
            .concat()
    );
}

#[test]
fn the_offered_override_still_replaces_the_member() {
    let setup = Setup::new().declares().argocd();
    setup.cluster(|cluster| cluster["spec"]["talos"]["configSecretRef"] = json!({"name": "base"}));
    let status = json!({"maintenance": {"fingerprint": "abc="}, "identity": {"etcdMemberID": "00000000000000a1"}});
    setup.patch_status("tm/m1", status);
    let ran = setup.asked("approve m1 --replace-member", "y\nn");
    assert!(
        ran.err
            .contains(r#"Run "approve m1 --replace-member --override" now?"#),
        "{}",
        ran.err
    );
}
