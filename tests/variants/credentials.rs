//! Tests the commands with which `doctor` renews the talosconfig.
//!
//! Needs kubectl: a shell runs the printed pipeline that creates and labels the Secret.

use ichor_api::ConditionStatus::{False, True};
use ichor_api::conditions::READY;
use ichor_test_env::{BED, with_env};
use serde_json::json;

#[test]
fn the_commands_of_doctor_create_a_missing_secret() {
    with_env(&BED, async |env| {
        let secret = json!({"spec": {"talos": {"credentialsSecretRef": {"name": "renewed"}}}});
        env.patch_cluster(secret).await;
        env.until_cluster(READY, False, "CredentialsInvalid").await;
        env.until_condition("worker-1", READY, False, "CredentialsInvalid")
            .await;
        let report = env.kubectl(&["ichor", "doctor"]).await.stdout;
        assert!(report.contains("ok       resources and roles"), "{report}");
        let commands = report.lines().map(str::trim);
        let mut commands = commands.skip_while(|line| !line.contains(" config new "));
        let issue = commands.next().unwrap();
        assert!(
            issue.ends_with(" --roles os:admin --crt-ttl 43800h ichor.talosconfig &&"),
            "{report}"
        );
        let folder = tempfile::tempdir().unwrap();
        let talosconfig = env.bed.sim().talosconfig().unwrap();
        std::fs::write(folder.path().join("ichor.talosconfig"), talosconfig).unwrap();
        let rest: Vec<&str> = commands.take(3).collect();
        let line = format!("cd {} && {}", folder.path().display(), rest.join("\n"));
        let ran = env.types(&line, "", "false").await;
        assert_eq!(ran.code, 0, "{line}\n{ran:?}");
        env.until_cluster(READY, True, "AllHealthy").await;
        env.until_condition("worker-1", READY, True, "Healthy")
            .await;
    });
}
