//! `status.audit` and `status.admission`: who steered or created an operation, or changed a cluster.

use ichor_fake_kubernetes::resources::OPERATION;
use serde_json::{Value, json};

use crate::support::*;

/// Reviews and stores a write, and returns `status.audit` as "action user detail".
async fn audit(api: &FakeApi, user: &str, old: Option<&Value>, new: Option<&Value>) -> Vec<String> {
    let object = new.or(old).unwrap();
    let verb = match (old, new) {
        (None, _) => "CREATE",
        (_, None) => "DELETE",
        _ => "UPDATE",
    };
    let is_cluster = object["kind"] == "TalosCluster";
    let resource = if is_cluster {
        "talosclusters"
    } else {
        "talosoperations"
    };
    let judge = api.judge();
    assert_allowed(
        user,
        &ask(&judge, &review(verb, resource, user, old, new)).await,
    );
    match new {
        Some(new) if is_cluster => {
            api.change_cluster(|stored| stored["spec"] = new["spec"].clone());
        }
        Some(new) => drop(api.put(new.clone())),
        None => api.clear(OPERATION),
    }
    judge.settled().await;
    let status = &api.get_cluster()["status"];
    let line = |record: &Value| {
        let fields = ["action", "user", "detail"].map(|field| record[field].as_str());
        fields.into_iter().flatten().collect::<Vec<_>>().join(" ")
    };
    status["audit"]
        .as_array()
        .into_iter()
        .flatten()
        .map(line)
        .collect()
}

fn reboot() -> Value {
    operation("o", json!({"reboot": {"target": {"role": "worker"}}}))
}

#[tokio::test(start_paused = true)]
async fn steering_an_automatic_operation_is_recorded_but_is_no_override() {
    let api = FakeApi::demo();
    let mut old = annotated(reboot(), &[("automatic", "configuration")]);
    for change in [
        ("pause", "true"),
        ("pause", "false"),
        ("skip", "a"),
        ("skip", "a,b"),
        ("skip-storage-wait", "true"),
        ("pause", "true"),
    ] {
        let new = annotated(old.clone(), &[change]);
        audit(&api, EVE, Some(&old), Some(&new)).await;
        old = new;
    }
    assert_eq!(
        audit(&api, EVE, Some(&old), None).await,
        [
            "Resumed eve",
            "Skipped eve a,b",
            "StorageWaitSkipped eve",
            "Paused eve",
            "Canceled eve"
        ]
    );
    assert_eq!(api.get_cluster()["status"]["overrides"], Value::Null);
}

#[tokio::test(start_paused = true)]
async fn an_ordinary_operation_records_only_its_creator() {
    let api = FakeApi::demo();
    audit(&api, EVE, None, Some(&reboot())).await;
    let stored = Value::clone(&api.get(OPERATION, "default", "o").unwrap());
    // The previous release cannot read a record without `machineUID`.
    let admission = json!({"machineUID": "", "requestedBy": EVE});
    assert_eq!(stored["status"]["admission"], admission);
    assert_eq!(audit(&api, EVE, Some(&stored), None).await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn weakening_backups_and_setting_versions_are_recorded_outside_git() {
    let old = crate::backup::with(&json!({}));
    let created = audit(&FakeApi::demo(), EVE, None, Some(&old)).await;
    assert_eq!(created, ["BackupDestinationSet eve s3://backups/demo"]);
    for (spec, expected) in [
        (json!({"backup": null}), "BackupsDisabled eve"),
        (
            json!({"backup": {"keep": 1, "schedule": null}}),
            "BackupSettingsChanged eve keep, schedule",
        ),
        (
            json!({"talos": {"credentialsSecretRef": {"name": "other"}}}),
            "BackupSettingsChanged eve talosconfig",
        ),
        (
            json!({"upgrades": {"backup": "Skip"}}),
            "UpgradeBackupSkipped eve",
        ),
        (
            json!({"talos": {"version": "v1.14.2"}}),
            "VersionSet eve Talos v1.14.2",
        ),
        (
            json!({"talos": {"pins": [{"target": {"machines": ["w-1"]}, "version": "v1.13.9"}]}}),
            "VersionSet eve Talos pins: v1.13.9 for w-1",
        ),
    ] {
        let new = patched(old.clone(), json!({"spec": spec}));
        assert_eq!(
            audit(&FakeApi::demo(), EVE, Some(&old), Some(&new)).await,
            [expected]
        );
        let api = FakeApi::demo();
        assert_eq!(audit(&api, ARGOCD, Some(&old), Some(&new)).await, [""; 0]);
    }
}
