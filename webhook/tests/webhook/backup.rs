//! Admission of `spec.backup`.

use serde_json::{Value, json};

use crate::support::*;

pub fn with(fields: &Value) -> Value {
    let backup = json!({
        "schedule": "0 3 * * *",
        "recipients": ["age14fls2wdatzdjc5r4yg4rhp4czeqk9czws42r26ezzgqgelq20vzq73ylql"],
        "s3": {"bucket": "backups", "credentialsSecretRef": {"name": "s3"}},
    });
    patched(
        cluster("demo"),
        json!({"spec": {"backup": patched(backup, fields.clone())}}),
    )
}

#[tokio::test]
async fn invalid_settings_are_refused_but_stored_ones_allow_other_changes() {
    let (api, valid) = (FakeApi::demo(), with(&json!({})));
    let write = async |user: &str, old: Option<&Value>, new: &Value| {
        let verb = old.map_or("CREATE", |_| "UPDATE");
        api.ask(&review(verb, "talosclusters", user, old, Some(new)))
            .await
    };
    assert_allowed("valid", &write(EVE, None, &valid).await);
    for (fields, field) in [
        (json!({"schedule": "@reboot"}), "schedule"),
        (json!({"schedule": "0 2 30 2 *"}), "schedule"),
        (json!({"timeZone": "Berlin"}), "timeZone"),
        (json!({"timeZone": "UTC", "schedule": null}), "timeZone"),
        (json!({"recipients": ["age1typo"]}), "recipients[0]"),
        (
            json!({"recipients": ["AGE-SECRET-KEY-1HUNTER2"]}),
            "recipients[0]",
        ),
        (
            json!({"s3": {"endpoint": "https://a:HUNTER2@s3.example"}}),
            "s3.endpoint",
        ),
        (json!({"s3": {"bucket": "a/b"}}), "s3.bucket"),
        (json!({"s3": {"region": "s3.example/"}}), "s3.region"),
        (json!({"s3": {"prefix": "a/../b"}}), "s3.prefix"),
        (json!({"s3": {"ca": "HUNTER2"}}), "s3.ca"),
    ] {
        let invalid = with(&fields);
        for (user, old) in [(EVE, None), (OTTO, Some(&valid)), (ARGOCD, Some(&valid))] {
            let response = write(user, old, &invalid).await;
            assert_refused(user, &response, 403, &[&format!("spec.backup.{field}")]);
            assert!(!response.to_string().contains("HUNTER2"), "{response}");
        }
        let paused = patched(
            invalid.clone(),
            json!({"spec": {"rollout": {"paused": true}}}),
        );
        assert_allowed("pause", &write(EVE, Some(&invalid), &paused).await);
    }
}
