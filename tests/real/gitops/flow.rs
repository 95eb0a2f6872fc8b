//! Tests the whole flow against real Gitea: pull request, override, merge and `override list`.

use ichor_bed::gitops::{FILE, PENDING};
use serde_json::json;

use super::Controller;
use super::scenarios::Scenarios;
use ichor_test_env::TestEnv;

/// The one line that an approval changes in Git.
const BEFORE: &str = "  approved: false # waits for its second power supply";
const AFTER: &str = "  approved: true # waits for its second power supply";

/// The removed and added lines of a unified diff.
fn changed(diff: &str) -> Vec<&str> {
    diff.lines()
        .filter(|l| l.starts_with(['-', '+']) && !l.starts_with("---") && !l.starts_with("+++"))
        .collect()
}

async fn request_override_merge(env: &TestEnv, controller: Controller) {
    // Pause the manager, which would otherwise revert the override during the test.
    controller.hold(env).await;
    let gitea = env.real_git().gitea();
    let original = gitea.text(FILE).await.unwrap();
    assert!(original.contains("\n---\n") && original.matches(BEFORE).count() == 1);

    let ran = env.ichor("editor", &["where", "tm/m2"]).await;
    assert_eq!(ran.code, 0, "{ran:?}");
    assert!(ran.stdout.contains(FILE), "{ran:?}");

    let ran = env.ichor("editor", &["approve", PENDING]).await;
    assert_eq!(ran.code, 0, "{ran:?}");
    assert!(!env.pending_machine().await.spec.approved);
    let first = env.proposal().await;
    assert!(!first.title.starts_with("[override]"), "{first:?}");

    env.others_are_refused().await;
    let denied = env
        .ichor("editor", &["approve", PENDING, "--override"])
        .await;
    assert_eq!(denied.code, 3, "{denied:?}");

    env.grant().await;
    let before = env.overrides().await.len();
    let approved = env.approve_pending().await;
    assert!(
        approved.notice.contains(env.manager_name()),
        "{}",
        approved.notice
    );
    let as_of = env.approved_as_of().await;
    env.new_overrides(before, 1).await;

    // The first command's pull request is updated to mention the override.
    let pull = env.proposal().await;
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
    let listed = env.listed().await;
    assert_eq!(
        (&listed["name"], &listed["user"], &listed["git"]),
        (&json!(PENDING), &json!("editor"), &json!("open"))
    );

    let merged = env.merge().await;
    let now = gitea.text(FILE).await.unwrap();
    assert_eq!(now, original.replacen(BEFORE, AFTER, 1));
    let listed = env.listed().await;
    assert_eq!(
        (&listed["git"], &listed["pullRequest"]),
        (&json!("merged"), &json!(pull.html_url))
    );

    controller.resume(env, &merged).await;
    assert_eq!(env.approved_as_of().await, as_of);
}

/// `title` names the flow in the test summary.
pub fn run(controller: Controller, title: &'static str) {
    controller.run(async |env| {
        let mut scenarios = Scenarios::new(env, controller, title);
        scenarios
            .play(
                "request, override, merge, caught up",
                request_override_merge(env, controller),
            )
            .await;
        scenarios.end();
    });
}
