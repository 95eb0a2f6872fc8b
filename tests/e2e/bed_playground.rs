//! Tests the `playground` command and the manual's playground steps.

use std::collections::BTreeSet;
use std::process::Command;

use ichor_bed::assets::ControlPlanePrograms;
use ichor_bed::docs;
use ichor_test_env::bed_playground::{Session, exit_code, take_over};

#[test]
fn documented_gitops_playground_commands_work() {
    let incident = "Override a patch";
    let commands = docs::section("tests/gitops-scenarios.md", incident).unwrap();
    let (_, options) = commands[0].split_once(" up --state /tmp/ichor ").unwrap();
    assert_eq!(options, "--gitops argocd");
    crate::beds::ARGO_CD.run_last(async |bed| {
        let playground = take_over(bed).await;
        follow_the_guides(&Session {
            state: bed.state().to_owned(),
            ready: serde_json::json!(playground.ready()),
        });
    });
}

fn follow_the_guides(playground: &Session) {
    // Otherwise the patch from Git takes the cluster lock at an arbitrary point of a slow run.
    let settle = r#"{"spec":{"configuration":{"settle":"24h"}}}"#;
    let held = playground.kubectl(&[
        "--context=admin",
        "patch",
        "tcl/demo",
        "--type=merge",
        "-p",
        settle,
    ]);
    assert!(held.status.success(), "{held:?}");
    let ready = &playground.ready;
    let host = ready["gitHost"].as_str().unwrap();
    assert_eq!(ready["repository"], format!("{host}/acme/infra.git"));
    assert_eq!(ready["pending"]["name"], "m2");
    let token = std::fs::read_to_string(ready["gitTokenFile"].as_str().unwrap()).unwrap();
    assert!(!ready.to_string().contains(&token));
    let source = playground.kubectl(&["ichor", "where", "tcp/inotify"]);
    assert!(
        String::from_utf8_lossy(&source.stdout).contains("clusters/demo/patches.yaml"),
        "{source:?}"
    );

    playground.follows("docs/quickstart.md", "Use the playground", &[]);
    let alice = "kubectl auth can-i";
    playground.follows("docs/security.md", "Roles", &[alice, alice]);
    let settle = settle.replace("24h", "1s");
    assert!(
        playground
            .kubectl(&[
                "--context=admin",
                "patch",
                "tcl/demo",
                "--type=merge",
                "-p",
                &settle
            ])
            .status
            .success()
    );
    playground.follows("tests/gitops-scenarios.md", "Override a patch", &[]);
    let pulls = playground.asked(&["git", "pulls", "-o", "json"]);
    assert_eq!(
        (&pulls[0]["number"], &pulls[0]["state"]),
        (&1.into(), &"merged".into())
    );
    let diff = pulls[0]["diff"].as_str().unwrap();
    assert!(
        diff.contains("\n-        fs.inotify.max_user_watches: \"1048576\"")
            && diff.contains("4194304"),
        "{diff}"
    );
    let listed = playground.kubectl(&["ichor", "override", "list", "-o", "json"]);
    let listed = String::from_utf8(listed.stdout).unwrap();
    assert!(listed.contains(r#""git": "merged""#), "{listed}");
    let again = playground.ctl(&["git", "merge", "1"]);
    assert_eq!(exit_code(&again), Some(1));
    let text = String::from_utf8_lossy(&again.stderr);
    assert!(
        text.contains("pull request 1") && text.contains("merged"),
        "{text}"
    );

    // A sync reverts changes that bypassed Git.
    let approved = || {
        let get = ["get", "tm", "m1", "-o", "jsonpath={.spec.approved}"];
        String::from_utf8(playground.kubectl(&get).stdout).unwrap()
    };
    assert_eq!(approved(), "true");
    let by_hand = r#"{"spec":{"approved":false}}"#;
    let by_hand = [
        "--context=admin",
        "patch",
        "tm",
        "m1",
        "--type=merge",
        "-p",
        by_hand,
    ];
    assert!(playground.kubectl(&by_hand).status.success());
    assert_eq!(approved(), "false");
    playground.told(&["git", "sync"]);
    assert_eq!(approved(), "true");

    let label = "kubectl --context editor label tm m1";
    playground.follows(
        "tests/gitops-scenarios.md",
        "When GitOps ownership is unknown",
        &[label],
    );
    playground.follows(
        "tests/gitops-scenarios.md",
        "When the agent is unavailable",
        &[label],
    );
}

#[test]
fn make_package_builds_every_documented_manifest() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let programs = runtime.block_on(ControlPlanePrograms::find(|line| println!("{line}")));
    let folder = tempfile::tempdir().unwrap();
    let path = std::env::var_os("PATH").unwrap();
    let first = std::iter::once(programs.unwrap().dir().to_owned());
    let path = std::env::join_paths(first.chain(std::env::split_paths(&path))).unwrap();
    let mut package = Command::new(docs::root().join("deploy/package.sh"));
    let made = package.arg(folder.path()).env("PATH", path).status();
    assert!(made.unwrap().success());
    let texts = docs::pages()
        .into_iter()
        .map(|page| std::fs::read_to_string(page).unwrap());
    let commands = texts.flat_map(|text| docs::commands(&text));
    let files: BTreeSet<String> = commands
        .filter(|(_, command)| command.contains(" -f https://"))
        .map(|(_, command)| command.rsplit('/').next().unwrap().to_owned())
        .collect();
    assert!(files.len() >= 3, "{files:?}");
    for file in files {
        assert!(folder.path().join(&file).exists(), "{file}");
    }
}
