//! Tests `update-patch` with an editor, which behaves like `kubectl edit`.

use serde_json::json;

use super::setup::{PATCHES, PATCHES_FILE, Setup, TEXT};
use crate::support::{refusal, response, status};

const BETTER: &str = r#"sed -i 's/1000/2000/' "$1""#;

fn new_text() -> String {
    TEXT.replace("1000", "2000")
}

/// An editor script that runs `first` on its first call and `then` on later calls. It saves each
/// input as `seen-1`, `seen-2` and so on.
fn in_turn(setup: &Setup, first: &str, then: &str) -> String {
    let folder = setup.folder.path().display();
    format!(
        "n=$(cat {folder}/turns 2>/dev/null || echo 0); n=$((n+1)); echo $n > {folder}/turns\ncp \"$1\" {folder}/seen-$n\nif [ $n = 1 ]; then {first}; else {then}; fi"
    )
}

fn seen(setup: &Setup, turn: usize) -> String {
    std::fs::read_to_string(setup.folder.path().join(format!("seen-{turn}"))).unwrap()
}

fn turns(setup: &Setup) -> String {
    std::fs::read_to_string(setup.folder.path().join("turns")).unwrap()
}

/// Returns the contents of the only remaining draft and asserts that `err` names it.
fn kept(setup: &Setup, err: &str) -> String {
    let drafts = setup.drafts();
    assert_eq!(drafts.len(), 1, "{err}");
    assert!(err.contains(drafts[0].to_str().unwrap()), "{err}");
    std::fs::read_to_string(&drafts[0]).unwrap()
}

#[test]
fn edit_is_applied_and_its_draft_is_deleted() {
    let setup = Setup::new();
    let ran = setup.edited(
        "config update-patch p1",
        &in_turn(&setup, BETTER, "exit 1"),
        "",
    );
    assert_eq!(ran.code, 0, "{ran:?}");
    assert_eq!(setup.text("p1"), new_text());
    assert_eq!(setup.steps(), ["api PATCH /talosconfigpatches/p1"]);
    assert!(setup.drafts().is_empty());
    let seen = seen(&setup, 1);
    assert!(
        seen.starts_with('#') && seen.contains("TalosConfigPatch default/p1"),
        "{seen}"
    );
    assert!(
        seen.contains("  patch: |\n    machine:\n      sysctls:\n"),
        "{seen}"
    );
    assert!(!seen.contains("resourceVersion"), "{seen}");
}

#[test]
fn edit_of_a_tracked_patch_opens_a_pull_request_and_offers_an_override() {
    let setup = Setup::new().declares().argocd();
    let ran = setup.edited("config update-patch p1", BETTER, "y\ny");
    assert_eq!(ran.code, 0, "{ran:?}");
    assert!(
        ran.err.contains("update-patch p1 --override"),
        "{}",
        ran.err
    );
    assert_eq!(setup.text("p1"), new_text());
    assert_eq!(setup.requests(), 1);
    let text = setup
        .git
        .repository(|r| r.text("ichor/update-p1", PATCHES_FILE));
    assert_eq!(text, PATCHES.replacen("1000", "2000", 1));
    assert!(setup.drafts().is_empty());
}

#[test]
fn unchanged_or_empty_file_cancels_and_leaves_no_draft() {
    let mut messages = String::new();
    for script in [
        ":",
        r#"touch "$1""#,
        r#"sed -i '1d' "$1""#,
        r#"sed -i 's/priority: 5/"priority":   5/' "$1""#,
        r#": > "$1""#,
        r#"echo '# nothing' > "$1""#,
    ] {
        let setup = Setup::new();
        let ran = setup.edited("config update-patch p1 --override", script, "");
        assert_eq!(ran.code, 0, "{script}: {ran:?}");
        messages.push_str(&ran.err);
        assert!(
            setup.steps().is_empty() && setup.drafts().is_empty(),
            "{script}"
        );
    }
    insta::assert_snapshot!("canceled_edits", messages);
}

#[test]
fn invalid_edit_reopens_the_editor_with_the_error() {
    for (bad, good, reason) in [
        (
            r#"sed -i 's/machine:/machine: [/' "$1""#,
            r#"sed -i 's/machine: \[/machine:/; s/1000/2000/' "$1""#,
            "YAML",
        ),
        (
            r#"sed -i 's/priority: 5/priority: 6/; s/1000/2000/' "$1""#,
            r#"sed -i 's/priority: 6/priority: 5/' "$1""#,
            "spec.priority",
        ),
        (
            r#"sed -i 's/name: p1/name: p2/; s/1000/2000/' "$1""#,
            r#"sed -i 's/name: p2/name: p1/' "$1""#,
            "metadata.name p2",
        ),
        (
            r#"sed -i 's/machine:/mashine:/; s/1000/2000/' "$1""#,
            r#"sed -i 's/mashine:/machine:/' "$1""#,
            "mashine",
        ),
    ] {
        let setup = Setup::new();
        let ran = setup.edited("config update-patch p1", &in_turn(&setup, bad, good), "");
        assert_eq!(ran.code, 0, "{ran:?}");
        let second = seen(&setup, 2);
        let above: Vec<&str> = second.lines().take_while(|l| l.starts_with('#')).collect();
        assert!(above.iter().any(|l| l.contains(reason)), "{second}");
        // The editor reopens with the user's edit, not the original text.
        assert_eq!(second.contains("1000"), bad.contains('['), "{second}");
        assert_eq!(setup.text("p1"), new_text());
        assert!(setup.drafts().is_empty());
    }
}

#[test]
fn abandoned_invalid_edit_is_saved_and_its_path_is_printed() {
    for then in [":", r#": > "$1""#] {
        let setup = Setup::new();
        let script = in_turn(
            &setup,
            r#"sed -i 's/machine:/machine: [/; s/1000/2000/' "$1""#,
            then,
        );
        let ran = setup.edited("config update-patch p1", &script, "");
        assert_eq!(ran.code, 1, "{ran:?}");

        assert_eq!(turns(&setup), "2\n");
        assert!(setup.steps().is_empty());
        let kept = kept(&setup, &ran.err);
        assert!(
            kept.contains("machine: [") && kept.contains("2000"),
            "{kept}"
        );
        assert!(!kept.starts_with('#'), "{kept}");
    }
}

#[test]
fn edit_rejected_by_the_api_server_reopens_the_editor() {
    for (message, answer) in [
        ("Too long", status(422, "Invalid", "spec.patch: Too long")),
        ("spec.patch: no", refusal(403, "patch", "spec.patch: no")),
    ] {
        let setup = Setup::new();
        setup.once("PATCH", answer);
        let better = r#"sed -i 's/2000/3000/' "$1""#;
        let ran = setup.edited(
            "config update-patch p1",
            &in_turn(&setup, BETTER, better),
            "",
        );
        assert_eq!(ran.code, 0, "{ran:?}");
        assert!(seen(&setup, 2).contains(message), "{}", seen(&setup, 2));
        assert_eq!(setup.text("p1"), TEXT.replace("1000", "3000"));
    }
}

#[test]
fn denied_write_keeps_a_reusable_draft() {
    let setup = Setup::new().declares().argocd();
    setup.deny("override");
    let ran = setup.edited(
        "config update-patch p1 --override",
        &in_turn(&setup, BETTER, "exit 1"),
        "",
    );
    assert_eq!(ran.code, 3, "{ran:?}");
    assert!(kept(&setup, &ran.err).contains("2000"));
    assert_eq!(setup.text("p1"), TEXT);
    setup.end_faults();
    let again = format!(
        "config update-patch p1 --override -f {}",
        setup.drafts()[0].display()
    );
    assert_eq!(setup.ichor(&again).code, 0);
    assert_eq!(setup.text("p1"), new_text());
}

#[test]
fn dry_run_keeps_the_draft() {
    let setup = Setup::new();
    let ran = setup.edited("config update-patch p1 --dry-run=server", BETTER, "");
    assert_eq!(ran.code, 0, "{ran:?}");
    assert_eq!(setup.text("p1"), TEXT);
    assert!(kept(&setup, &ran.err).contains("2000"));
}

#[test]
fn edit_does_not_overwrite_a_concurrent_change() {
    let setup = Setup::new();
    let (read, first) = ("GET .*/talosconfigpatches/p1$", setup.get("tcp/p1"));
    setup.once(read, response(first));
    setup.patch_spec("tcp/p1", json!({"patch": "machine: {}\n"}));
    let ran = setup.edited("config update-patch p1", BETTER, "");
    assert_eq!(ran.code, 1, "{ran:?}");
    assert!(ran.err.contains("spec.patch"), "{}", ran.err);
    assert!(setup.steps().is_empty());
    assert!(kept(&setup, &ran.err).contains("2000"));
}

#[test]
fn editor_failure_is_reported_and_the_draft_is_kept() {
    let setup = Setup::new();
    let ran = setup.edited("config update-patch p1", "exit 3", "");
    assert_eq!(ran.code, 1, "{ran:?}");
    assert!(ran.err.contains("exit status: 3"), "{}", ran.err);
    assert!(setup.steps().is_empty() && setup.drafts().is_empty());
    let ran = setup.edited("config update-patch p1", &format!("{BETTER}; exit 3"), "");
    assert_eq!(ran.code, 1, "{ran:?}");
    assert!(kept(&setup, &ran.err).contains("2000"));
    assert!(setup.steps().is_empty());
}
