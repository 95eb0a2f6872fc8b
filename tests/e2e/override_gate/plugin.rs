//! Tests the plugin from a pull request through an override to `override list`.

use ichor_bed::gitops::Manager;
use serde_json::json;

use ichor_test_env::TestEnv;
use ichor_test_env::overrides::json_of;

/// The one line that an approval changes in Git.
const LINES: [&str; 2] = [
    "-  approved: false # waits for its second power supply",
    "+  approved: true # waits for its second power supply",
];

test_both_managers!(approve_opens_a_pull_request_and_override_also_writes);
async fn approve_opens_a_pull_request_and_override_also_writes(env: &TestEnv) {
    let ran = env.ichor("editor", &["approve", "m2", "-o", "json"]).await;
    assert_eq!(ran.code, 0, "{ran:?}");
    let record = json_of(&ran);
    assert_eq!(record["action"], "approve");
    let pulls = env.git().pulls();
    assert_eq!(pulls.len(), 1, "{pulls:?}");
    assert_eq!(record["pullRequest"]["url"], json!(pulls[0].url));
    assert_eq!(pulls[0].branch, "ichor/approve-m2");
    let changed: Vec<&str> = pulls[0]
        .diff
        .lines()
        .skip(4)
        .filter(|l| l.starts_with(['-', '+']))
        .collect();
    assert_eq!(changed, LINES);
    assert_eq!(env.written("m2").await["spec"]["approved"], false);

    let denied = env.ichor("editor", &["approve", "m2", "--override"]).await;
    assert_eq!(denied.code, 3, "{denied:?}");
    for part in [
        "talosmachines",
        "m2",
        "kubectl create rolebinding ichor-override-role-editor --clusterrole=ichor-override-role --user=editor -n default",
    ] {
        assert!(denied.stderr.contains(part), "{part}: {denied:?}");
    }
    assert_eq!(env.written("m2").await["spec"]["approved"], false);

    env.grant().await;
    let before = env.overrides().await.len();
    let ran = env
        .ichor("editor", &["approve", "m2", "--override", "-o", "json"])
        .await;
    assert_eq!(ran.code, 0, "{ran:?}");
    let record = json_of(&ran);
    assert_eq!(record["actor"], "editor");
    assert_eq!(record["agentConfirmed"], true);
    assert_eq!(record["action"], "approve-override");
    assert_eq!(
        record["object"],
        json!({"kind": "TalosMachine", "namespace": "default", "name": "m2"})
    );
    let notice = record["notice"].as_str().unwrap();
    assert!(notice.contains(env.manager_name()), "{notice}");
    assert_eq!(env.written("m2").await["spec"]["approved"], true);
    // The first command's pull request is reused and updated to mention the override.
    let pulls = env.git().pulls();
    assert_eq!(pulls.len(), 1, "{pulls:?}");
    assert_eq!(record["pullRequest"]["url"], json!(pulls[0].url));
    assert!(pulls[0].title.starts_with("[override] "), "{pulls:?}");
    assert!(pulls[0].body.contains("editor"), "{pulls:?}");

    let recorded = env.new_overrides(before, 1).await;
    assert_eq!(
        (recorded[0].verb.as_str(), recorded[0].user.as_str()),
        ("approve", "editor")
    );
    let listed = async || {
        let ran = env
            .ichor("editor", &["override", "list", "-o", "json"])
            .await;
        assert_eq!(ran.code, 0, "{ran:?}");
        json_of(&ran)[0].clone()
    };
    let one = listed().await;
    assert_eq!(
        (&one["user"], &one["verb"], &one["name"]),
        (&json!("editor"), &json!("approve"), &json!("m2"))
    );
    assert_eq!(
        (&one["git"], &one["pullRequest"]),
        (&json!("open"), &json!(pulls[0].url))
    );

    env.git().merge(1).await.unwrap();
    assert_eq!(listed().await["git"], "merged");
    assert_eq!(env.written("m2").await["spec"]["approved"], true);
}

test_both_managers!(unmerged_override_is_reverted_by_the_next_sync);
async fn unmerged_override_is_reverted_by_the_next_sync(env: &TestEnv) {
    env.grant().await;
    let before = env.overrides().await.len();
    let ran = env
        .ichor("editor", &["override", "approve", "m2", "-o", "json"])
        .await;
    assert_eq!(ran.code, 0, "{ran:?}");
    assert_eq!(env.written("m2").await["spec"]["approved"], true);
    env.new_overrides(before, 1).await;
    // The controller does not have `override`. It is exempt by name.
    let name = match env.git().manager() {
        Manager::Flux => "system:serviceaccount:flux-system:kustomize-controller",
        _ => "system:serviceaccount:argocd:argocd-application-controller",
    };
    env.until_holds(name, &[], "default", false).await;
    env.git().sync().await.unwrap();
    assert_eq!(env.written("m2").await["spec"]["approved"], false);
    assert_eq!(env.overrides().await.len(), before + 1);
}
