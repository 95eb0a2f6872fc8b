//! Tests `update-patch` with a file.

use serde_json::{Value, json};

use super::setup::{CONFLICT, PATCHES, PATCHES_FILE, REVIEW, Setup, TEXT, assert_reverts, patch};
use crate::support::status;

const PATCH: &str = "api PATCH /talosconfigpatches/p1";

fn new_text() -> String {
    TEXT.replace("1000", "2000")
}

/// The same update as a command of `override`.
fn overriding(setup: &Setup) -> String {
    update(setup, &new_text()).replacen("config", "override", 1)
}

/// Writes a file, and the words that name it.
fn update(setup: &Setup, content: &str) -> String {
    let file = setup.folder.path().join("content");
    std::fs::write(&file, content).unwrap();
    format!("config update-patch p1 -f {}", file.display())
}

fn in_git(setup: &Setup) -> String {
    setup
        .git
        .repository(|r| r.text(&r.open_pulls()[0].branch, PATCHES_FILE))
}

#[test]
fn updating_a_tracked_patch_only_opens_a_minimal_pull_request() {
    for setup in [
        Setup::new().declares().argocd(),
        Setup::new().declares().flux(),
    ] {
        let words = update(&setup, &new_text());
        let ran = setup.exits(0, &format!("{words} -o json"));
        assert!(setup.steps().iter().all(|step| step.starts_with("git ")));
        assert_eq!(setup.text("p1"), TEXT);
        assert_eq!(in_git(&setup), PATCHES.replacen("1000", "2000", 1));
        let (_, title) = setup.request();
        assert_eq!(title, "update TalosConfigPatch default/p1");
        let record: Value = serde_json::from_str(&ran.out).unwrap();
        assert_eq!(record["action"], "update");
        assert_eq!(record["object"]["kind"], "TalosConfigPatch");
        assert_eq!(record["pullRequest"]["branch"], "ichor/update-p1");
        let body = setup.git.repository(|r| r.pulls[0].body.clone());
        assert!(body.contains("workers") && body.contains("demo"), "{body}");
        assert_eq!(setup.ichor(&words).code, 0);
        assert_eq!(setup.requests(), 1);
    }
}

#[test]
fn override_checks_access_then_writes_then_proposes() {
    for setup in [
        Setup::new().declares().argocd(),
        Setup::new().declares().flux(),
    ] {
        let words = update(&setup, &new_text());
        let version = setup.get("tcp/p1")["metadata"]["resourceVersion"].take();
        let ran = setup.exits(0, &format!("{words} --override -o json"));
        let steps = setup.steps();
        assert_eq!(steps[..3], [REVIEW, REVIEW, PATCH]);
        assert!(steps.len() > 3 && steps[3..].iter().all(|step| step.starts_with("git ")));
        // The reviews are concurrent.
        let mut reviews = setup.sent("accessreviews");
        reviews
            .sort_by_key(|review| review.body()["spec"]["resourceAttributes"]["verb"].to_string());
        assert_eq!(
            reviews[0].body()["spec"]["resourceAttributes"],
            json!({"verb": "override", "group": "ichor.maesh.dev", "resource": "talosconfigpatches", "namespace": "default", "name": "p1"})
        );
        let sent = &setup.sent("PATCH .*fieldManager=ichor")[0];
        assert_eq!(sent.body()["spec"], json!({"patch": new_text()}));
        assert_eq!(
            sent.body()["metadata"],
            json!({"resourceVersion": version, "uid": "uid-p1"})
        );
        assert_eq!(setup.text("p1"), new_text());
        assert_eq!(setup.text("p2"), TEXT);
        assert_eq!(in_git(&setup), PATCHES.replacen("1000", "2000", 1));
        assert_eq!(
            setup.request().1,
            "[override] update TalosConfigPatch default/p1"
        );
        let record: Value = serde_json::from_str(&ran.out).unwrap();
        assert_eq!(record["action"], "update-override");
        assert_reverts(&record);
    }
}

#[test]
fn untracked_patch_is_updated_directly_from_stdin() {
    for flag in ["", " --override"] {
        let setup = Setup::new();
        setup.deny("override");
        let words = format!("config update-patch tcp/p1 -f - -o name{flag}");
        let ran = setup.piped(&words, &new_text());
        assert_eq!(ran.code, 0, "{ran:?}");
        assert_eq!(setup.steps(), [PATCH]);
        assert_eq!(setup.text("p1"), new_text());
        assert_eq!(ran.out, "talosconfigpatch.ichor.maesh.dev/p1\n");
    }
}

#[test]
fn full_object_is_accepted_as_input() {
    let setup = Setup::new();
    let mut object = patch("p1");
    object["spec"]["patch"] = json!(new_text());
    object["status"] = json!({"applied": 3});
    object["metadata"]["resourceVersion"] = json!("5");
    object["metadata"]["managedFields"] = json!([{"manager": "kubectl"}]);
    setup.exits(0, &update(&setup, &object.to_string()));
    assert_eq!(setup.text("p1"), new_text());
    // A manifest from Git has fewer fields than the live object and may use CRLF line endings.
    let setup = Setup::new().argocd().declares();
    let copy = PATCHES.split("---").next().unwrap();
    let copy = copy.replace("1000", "3000").replace('\n', "\r\n");
    setup.exits(0, &format!("{} --override", update(&setup, &copy)));
    assert_eq!(setup.text("p1"), TEXT.replace("1000", "3000"));
}

#[test]
fn crlf_line_endings_are_normalized() {
    let setup = Setup::new();
    let text = format!("\u{feff}{}", new_text().replace('\n', "\r\n"));
    setup.exits(0, &update(&setup, &text));
    assert_eq!(setup.text("p1"), new_text());
}

/// The object with a new patch text and with `value` set at `pointer`.
fn with(pointer: &str, value: Value) -> String {
    let mut object = patch("p1");
    object["spec"]["patch"] = json!(new_text());
    let (above, last) = pointer.rsplit_once('/').unwrap();
    object.pointer_mut(above).unwrap()[last] = value;
    object.to_string()
}

#[test]
fn changes_to_other_fields_are_rejected_by_name() {
    // An omitted priority means 0.
    let mut default = patch("p1");
    default["spec"].as_object_mut().unwrap().remove("priority");
    for (content, said) in [
        (with("/metadata/name", json!("p2")), "metadata.name p2"),
        (
            with("/metadata/namespace", json!("prod")),
            "metadata.namespace prod",
        ),
        (
            with("/metadata/uid", json!("another")),
            "metadata.uid another",
        ),
        (with("/metadata/generation", json!(2)), "generation 2"),
        (with("/spec/priority", json!(6)), "spec.priority"),
        (default.to_string(), "spec.priority"),
        (
            with("/spec/target", json!({"role": "controlplane"})),
            "spec.target.role",
        ),
        (
            with("/spec/clusterRef/name", json!("other")),
            "spec.clusterRef.name",
        ),
        (
            with("/metadata/labels", json!({"a": "b"})),
            "metadata.labels.a",
        ),
        (
            with("/metadata/finalizers", json!(["x/y"])),
            "metadata.finalizers",
        ),
        (with("/data", json!({})), "data"),
    ] {
        let setup = Setup::new().declares().argocd();
        let ran = setup.ichor(&format!("{} --override", update(&setup, &content)));
        assert_eq!(ran.code, 3, "{content}: {ran:?}");
        assert!(ran.err.contains(said), "{said}: {}", ran.err);

        assert!(setup.steps().is_empty() && !setup.asked_git(), "{content}");
    }
}

#[test]
fn invalid_input_is_rejected_before_any_request() {
    let machine = super::setup::machine("m1").to_string();
    let list = json!({"apiVersion": "v1", "kind": "List", "items": [patch("p1")]}).to_string();
    for (content, said) in [
        ("machine:\n  a: 1\n  a: 2\n".to_owned(), "line 3"),
        ("machine: [1\n".to_owned(), "YAML"),
        (String::new(), "empty"),
        ("# nothing\n".to_owned(), "empty"),
        ("machine:\n  type: worker\n".to_owned(), "machine.type"),
        ("- op: ad\n  path: /machine/a\n".to_owned(), "6902"),
        (
            with("/spec/patch", json!("machine: 1\n")),
            "spec.patch: line 1",
        ),
        (with("/spec/patch", Value::Null), "spec.patch"),
        (
            with("/apiVersion", json!("ichor.maesh.dev/v2")),
            "ichor.maesh.dev/v2",
        ),
        (machine, "TalosMachine"),
        (list, "List"),
        (PATCHES.to_owned(), "2 documents"),
        (
            format!("machine:\n  a: {}\n", "x".repeat(262_144)),
            "262144",
        ),
    ] {
        let setup = Setup::new();
        let ran = setup.ichor(&update(&setup, &content));
        assert_eq!(ran.code, 3, "{said}: {ran:?}");
        assert!(ran.err.contains(said), "{said}: {}", ran.err);
        assert!(setup.sent("").is_empty(), "{said}");
    }
    // Only the stored patch tells whether spec.allow names an unknown field.
    let setup = Setup::new();
    let ran = setup.ichor(&update(&setup, "mashine: {}\n"));
    assert!(ran.code == 3 && ran.err.contains("mashine"), "{ran:?}");
    assert!(setup.steps().is_empty() && !setup.asked_git());

    let setup = Setup::new();
    let file = setup.folder.path().join("content");
    std::fs::write(&file, b"machine: \xff").unwrap();
    let ran = setup.ichor(&format!("config update-patch p1 -f {}", file.display()));
    assert_eq!((ran.code, setup.sent("").len()), (3, 0), "{ran:?}");
    let ran = setup.ichor("config update-patch p1 -f /nowhere/at/all");
    assert_eq!((ran.code, setup.sent("").len()), (1, 0), "{ran:?}");
}

#[test]
fn errors_never_quote_patch_values() {
    let setup = Setup::new().declares().argocd();
    for content in [
        "machine:\n  token: hunter2\n  token: hunter2\n".to_owned(),
        with("/spec/patch", json!("machine:\n  type: hunter2\n")),
        with("/spec/priority", json!("hunter2")),
        with("/metadata/labels", json!({"a": "hunter2"})),
    ] {
        let ran = setup.exits(3, &update(&setup, &content));
        assert!(!format!("{ran:?}").contains("hunter2"), "{ran:?}");
    }
}

#[test]
fn update_requires_one_name_and_a_file_or_terminal() {
    let setup = Setup::new();
    for words in [
        "config update-patch",
        "config update-patch p1",
        "config update-patch p1 p2 -f -",
        "config update-patch tm/m1 -f -",
        "config update-patch p1 -f - --dry-run=other",
        "config update-patch p1 -f - -o wide",
    ] {
        let ran = setup.ichor(words);
        assert_eq!(ran.code, 2, "{words}: {ran:?}");
    }
    assert!(setup.sent("").is_empty());
    assert_eq!(
        setup.piped("config update-patch p9 -f -", &new_text()).code,
        1
    );
}

#[test]
fn unchanged_live_patch_is_not_rewritten_but_is_still_proposed() {
    let setup = Setup::new().declares().argocd();
    setup.git_writes_answer(403, "no write access");
    let words = overriding(&setup);
    setup.exits(0, &words);
    let left = setup.patches();
    assert_eq!(left.len(), 1);
    assert!(left[0].ends_with("ichor-update-patch-default-p1.patch"));
    #[cfg(unix)]
    {
        use std::os::unix::fs::PermissionsExt as _;
        let mode = left[0].metadata().unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "a patch may hold a secret");
    }
    setup.git_takes_writes();
    let ran = setup.exits(0, &words);
    assert!(ran.out.contains("unchanged"), "{}", ran.out);
    assert_eq!(setup.steps().iter().filter(|s| *s == PATCH).count(), 1);
    assert_eq!(setup.requests(), 1);
}

#[test]
fn drift_between_git_and_the_cluster_is_reported() {
    let setup = Setup::new().declares().argocd();
    let ahead = PATCHES.replacen(
        "        fs.file-max",
        "        a: \"b\"\n        fs.file-max",
        1,
    );
    setup
        .git
        .repository(|r| r.write("main", PATCHES_FILE, Some(ahead.as_bytes())));
    let ran = setup.exits(0, &update(&setup, &new_text()));
    let said = "spec.patch";
    assert!(ran.err.contains(said), "{}", ran.err);
    let body = setup.git.repository(|r| r.pulls[0].body.clone());
    assert!(
        body.split_once("## Notes").unwrap().1.contains(said),
        "{body}"
    );
    let setup = Setup::new().declares().argocd();
    let ran = setup.ichor(&update(&setup, &new_text()));
    assert!(!ran.err.contains(said), "{}", ran.err);
}

#[test]
fn dry_run_shows_the_diff_and_persists_nothing() {
    let setup = Setup::new().declares().argocd();
    let words = update(&setup, &new_text());
    let ran = setup.exits(0, &format!("{words} --override --dry-run=server"));
    assert_eq!(setup.steps(), [REVIEW, REVIEW, PATCH]);
    assert_eq!(setup.sent("PATCH .*dryRun=All").len(), 1);
    assert_eq!((setup.text("p1").as_str(), setup.requests()), (TEXT, 0));
    for line in [
        "-        fs.file-max: \"1000\"\n",
        "+        fs.file-max: \"2000\"\n",
    ] {
        assert!(ran.out.contains(line), "{}", ran.out);
    }
}

#[test]
fn update_without_a_repository_is_refused_and_prints_the_diff() {
    let setup = Setup::new().argocd();
    let ran = setup.exits(3, &update(&setup, &new_text()));
    assert!(setup.steps().is_empty() && !setup.asked_git());
    let block = "@@ line 4 @@\n-    fs.file-max: \"1000\"\n+    fs.file-max: \"2000\"\n";
    assert!(ran.out.contains(block), "{}", ran.out);
}

#[test]
fn denied_or_failed_override_changes_nothing() {
    let setup = Setup::new().declares().argocd();
    setup.deny("override");
    let words = overriding(&setup);
    let ran = setup.ichor(&words);
    assert_eq!((ran.code, setup.steps()), (3, vec![REVIEW.to_owned(); 2]));
    let said = "--clusterrole=ichor-override-role --user=alice";
    assert!(ran.err.contains(said), "{}", ran.err);
    for (code, reason, exit, said) in [
        (422, "Invalid", 3, "spec.patch in body"),
        (504, "Timeout", 1, "kubectl get tcp p1 -o yaml"),
    ] {
        let setup = Setup::new().declares().argocd();
        setup.always("PATCH", status(code, reason, "spec.patch in body"));
        let ran = setup.exits(exit, &overriding(&setup));
        assert!(ran.err.contains(said), "{}", ran.err);
        assert_eq!(setup.steps(), [REVIEW, REVIEW, PATCH]);
        assert!(!setup.asked_git() && setup.patches().is_empty());
    }
}

#[test]
fn update_does_not_overwrite_a_concurrent_change() {
    let setup = Setup::new().declares().argocd();
    setup.race("PATCH", 1, "tcp/p1", json!({"metadata": {"generation": 4}}));
    let ran = setup.exits(1, &overriding(&setup));
    assert!(ran.err.contains(CONFLICT), "{}", ran.err);
    assert_eq!(setup.steps(), [REVIEW, REVIEW, PATCH]);
    assert!(!setup.asked_git());
}

#[test]
fn terminating_patch_is_not_updated() {
    let setup = Setup::new();
    let metadata = json!({"deletionTimestamp": "2026-01-02T00:00:00Z"});
    setup.patch("tcp/p1", json!({"metadata": metadata}));
    let ran = setup.exits(3, &update(&setup, &new_text()));
    assert!(ran.err.contains("TalosConfigPatch p1"), "{}", ran.err);
    assert!(setup.steps().is_empty());
}

#[test]
fn an_imminent_revert_is_confirmed_only_on_a_terminal_without_yes() {
    let setup = Setup::new().declares().flux();
    let words = format!("{} --override", update(&setup, &new_text()));
    let declined = setup.asked(&words, "n\n");
    assert!(
        declined.code == 1
            && declined.err.contains(r#""suspend":true"#)
            && !declined.err.contains(r#""suspend":false"#),
        "{declined:?}"
    );
    assert_eq!((setup.text("p1").as_str(), setup.requests()), (TEXT, 0));
    assert_eq!(setup.asked(&format!("{words} --yes"), "n\n").code, 0);
    assert_eq!(setup.text("p1"), new_text());
    let script = setup.ichor("config delete-patch p1 --override");
    assert!(
        script.code == 0 && !script.err.contains("Continue"),
        "{script:?}"
    );
    assert_eq!(script.err.matches("will recreate").count(), 1, "{script:?}");
}
