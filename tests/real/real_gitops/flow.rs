//! Tests the whole flow against real Gitea: pull request, override, merge and `override list`.

use ichor_bed::gitops::{FILE, PENDING};
use serde_json::json;

use super::scenarios::Scenarios;
use super::stage::{Stage, on_stage};
use super::{BESIDE, MANAGER, manager};

/// The one line that an approval changes in Git.
const BEFORE: &str = "  approved: false # waits for its second power supply";
const AFTER: &str = "  approved: true # waits for its second power supply";

/// The removed and added lines of a unified diff.
fn changed(diff: &str) -> Vec<&str> {
    diff.lines()
        .filter(|l| l.starts_with(['-', '+']) && !l.starts_with("---") && !l.starts_with("+++"))
        .collect()
}

async fn request_override_merge(stage: &Stage) {
    // Pause the manager, which would otherwise revert the override during the test.
    manager::hold(stage).await;
    let gitea = stage.git().gitea();
    let original = gitea.text(FILE).await.unwrap();
    assert!(original.contains("\n---\n") && original.matches(BEFORE).count() == 1);

    let ran = stage.ichor("editor", &["where", "tm/m2"]).await;
    assert_eq!(ran.code, 0, "{ran:?}");
    assert!(ran.stdout.contains(FILE), "{ran:?}");

    let ran = stage.ichor("editor", &["approve", PENDING]).await;
    assert_eq!(ran.code, 0, "{ran:?}");
    assert!(!stage.machine().await.spec.approved);
    let first = stage.proposal().await;
    assert!(!first.title.starts_with("[override]"), "{first:?}");

    stage.others_are_refused().await;
    let denied = stage
        .ichor("editor", &["approve", PENDING, "--override"])
        .await;
    assert_eq!(denied.code, 3, "{denied:?}");

    stage.grant().await;
    let before = stage.overrides().await.len();
    let approved = stage.approve().await;
    assert!(approved.notice.contains(MANAGER), "{}", approved.notice);
    let as_of = stage.approved_as_of().await;
    stage.new_overrides(before, 1).await;

    // The first command's pull request is updated to mention the override.
    let pull = stage.proposal().await;
    assert_eq!(pull.number, first.number);
    assert_eq!(approved.pull_request, pull.html_url);
    assert_eq!(pull.base.branch, "main");
    assert!(pull.title.starts_with("[override] "), "{pull:?}");
    assert!(pull.body.contains("editor"), "{pull:?}");
    let diff = gitea.diff(pull.number).await.unwrap();
    assert_eq!(
        changed(&diff),
        [format!("-{BEFORE}"), format!("+{AFTER}")],
        "{diff}"
    );
    let listed = stage.listed().await;
    assert_eq!(
        (&listed["name"], &listed["user"], &listed["git"]),
        (&json!(PENDING), &json!("editor"), &json!("open"))
    );

    let merged = stage.merge().await;
    let now = gitea.text(FILE).await.unwrap();
    assert_eq!(now, original.replacen(BEFORE, AFTER, 1));
    let listed = stage.listed().await;
    assert_eq!(
        (&listed["git"], &listed["pullRequest"]),
        (&json!("merged"), &json!(pull.html_url))
    );

    manager::resume(stage, &merged).await;
    assert_eq!(stage.approved_as_of().await, as_of);
}

#[test]
fn one_line_pull_request_then_override_then_merge() {
    on_stage(async |stage| {
        let mut scenarios = Scenarios::new(stage, BESIDE);
        scenarios
            .play(
                "request, override, merge, caught up",
                request_override_merge(stage),
            )
            .await;
        scenarios.end();
    });
}
