//! Backups of real etcd databases to an S3 server.

mod faults;
mod rules;
mod store;

use std::fs::{self, File};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use http::Method;
use ichor_api::ConditionStatus::{False, True};
use ichor_api::TalosOperationStatus;
use ichor_api::backup::BackupTrigger;
use ichor_api::common::find_condition;
use ichor_api::conditions::{BACKED_UP, FAILED, NOT_ACTED_ON};
use ichor_backup::layers::{self, Identities};
use ichor_backup::snapshot;
use ichor_tests::backups::Backups;
use ichor_tests::s3::Fault;
use k8s_openapi::api::events::v1::Event;
use kube::api::{Api, ListParams};
use serde_json::{Value, json};

use crate::common::{BED, Stage, on_stage};

/// Due once when it is set, and not again during a test.
fn yearly() -> String {
    let past = jiff::Timestamp::now() - jiff::SignedDuration::from_hours(24);
    past.strftime("0 0 1 %-m *").to_string()
}

fn failure(status: &TalosOperationStatus) -> &str {
    let failed = find_condition(&status.conditions, FAILED);
    &failed.unwrap_or_else(|| panic!("{status:?}")).reason
}

fn decrypt(backups: &Backups, key: &str) -> Vec<u8> {
    let identities =
        Identities::parse(&fs::read_to_string(&backups.identity_file).unwrap()).unwrap();
    let mut snapshot = Vec::new();
    layers::unpack(
        File::open(backups.s3.path(key)).unwrap(),
        &identities,
        &mut snapshot,
    )
    .unwrap();
    snapshot
}

async fn plugin(stage: &Stage, words: &str, code: i32) -> Value {
    let line = format!("ichor {words} -o json");
    let ran = stage.kubectl(&line.split(' ').collect::<Vec<_>>()).await;
    assert_eq!(ran.code, code, "{}{}", ran.stdout, ran.stderr);
    serde_json::from_str(&ran.stdout).unwrap()
}

async fn warnings(stage: &Stage, reason: &str) -> usize {
    let events: Api<Event> = Api::all(stage.admin.clone());
    let selector = ListParams::default().fields(&format!("type=Warning,reason={reason}"));
    events.list(&selector).await.unwrap().items.len()
}

#[test]
fn a_backup_has_the_latest_write_and_prunes_only_its_own_kind() {
    on_stage(&BED, async |stage| {
        let changes = warnings(stage, "BackupDestinationChanged").await;
        let backups = Backups::enable(stage.bed).await.unwrap();
        backups
            .patch(json!({"schedule": yearly(), "keep": 1}))
            .await
            .unwrap();
        stage.until_cluster(BACKED_UP, True, "Verified").await;
        assert!(warnings(stage, "BackupDestinationChanged").await > changes);
        let scheduled = stage.cluster().await.last_backup().unwrap().clone();
        assert_eq!(scheduled.trigger, BackupTrigger::Scheduled);

        // From talos-backup, from another cluster with the same name, and from a later release.
        let manifest = fs::read(backups.s3.path(&format!("{}.json", scheduled.key))).unwrap();
        for (year, change) in [
            (2020, None),
            (2021, Some(("clusterIdentity", json!("other")))),
            (2022, Some(("version", json!(2)))),
        ] {
            let time = format!("{year}-01-01T00:00:00Z");
            let key = scheduled
                .key
                .replace(&scheduled.taken_at.0.to_string(), &time);
            fs::copy(backups.s3.path(&scheduled.key), backups.s3.path(&key)).unwrap();
            if let Some((field, value)) = change {
                let mut other: Value = serde_json::from_slice(&manifest).unwrap();
                (other["key"], other["takenAt"], other[field]) = (json!(key), json!(time), value);
                fs::write(backups.s3.path(&format!("{key}.json")), other.to_string()).unwrap();
            }
        }
        let mut expected = backups.s3.keys();
        backups.take().await.unwrap();
        // It replaces the administrator's first backup. The editor's replaces neither.
        let own = backups.take().await.unwrap();
        expected.extend([own.key.clone(), format!("{}.json", own.key)]);

        let marker = b"written just before the backup";
        let put = json!({"key": BASE64_STANDARD.encode("/backup"), "value": BASE64_STANDARD.encode(marker)});
        stage
            .machine_of(&stage.voters[0])
            .etcd_kv("put", put)
            .await
            .unwrap();
        let created = plugin(stage, "--context editor backup create -w", 0).await;
        let key = created["backup"]["key"].as_str().unwrap();
        let database = decrypt(&backups, key);
        assert!(database.windows(marker.len()).any(|bytes| bytes == marker));
        assert_eq!(
            created["backup"]["revision"],
            snapshot::verify(&database).unwrap().revision
        );

        expected.extend([key.to_owned(), format!("{key}.json")]);
        assert_eq!(backups.s3.keys(), expected);
        let listed = plugin(stage, "--context viewer backup list", 0).await;
        assert_eq!(
            listed["backups"],
            json!([created["backup"], own, scheduled])
        );
        assert_eq!(stage.changing_calls(), [""; 0]);
        stage
            .kubectl(&[
                "delete",
                "top",
                created["operation"]["name"].as_str().unwrap(),
            ])
            .await;
        backups.disable().await.unwrap();
    });
}

#[test]
fn a_failed_upload_is_retried_before_the_next_scheduled_time() {
    on_stage(&BED, async |stage| {
        let backups = Backups::enable(stage.bed).await.unwrap();
        backups.s3.set_fault(Some(Fault::Status(Method::PUT, 503)));
        backups.patch(json!({"schedule": yearly()})).await.unwrap();
        stage.until_cluster(BACKED_UP, False, "UploadFailed").await;
        let due = async || {
            stage
                .cluster()
                .await
                .backup_status()
                .unwrap()
                .due_at
                .clone()
                .unwrap()
                .0
        };
        assert!(due().await <= jiff::Timestamp::now());
        backups.s3.set_fault(None);
        stage.until_cluster(BACKED_UP, True, "Verified").await;
        assert!(due().await > jiff::Timestamp::now());
        assert_eq!(backups.s3.keys().len(), 2);
        backups.disable().await.unwrap();
    });
}

#[test]
fn an_operation_cannot_choose_a_destination_or_restore() {
    on_stage(&BED, async |stage| {
        let backups = Backups::enable(stage.bed).await.unwrap();
        let place = json!({"s3": {"endpoint": backups.s3.endpoint, "bucket": "backups", "key": "exported"}});
        for (spec, replacement) in [
            (
                json!({"etcdSnapshot": {"destination": place}}),
                "kubectl ichor backup create",
            ),
            (
                json!({"etcdRestore": {"machineRef": {"name": stage.voters[0]}, "source": place}}),
                "ichor-agent restore",
            ),
        ] {
            let status = backups.run(spec).await.unwrap();
            assert_eq!(failure(&status), NOT_ACTED_ON);
            assert!(status.message.contains(replacement), "{}", status.message);
        }
        backups.disable().await.unwrap();
        let status = backups.run(json!({"etcdSnapshot": {}})).await.unwrap();
        assert_eq!(failure(&status), "BackupNotConfigured");
        assert_eq!(stage.calls_of("EtcdSnapshot").len(), 0);
    });
}

#[test]
#[ignore = "make proof: waits for the next minute"]
fn the_schedule_repeats_and_replaces_the_oldest_backup() {
    on_stage(&BED, async |stage| {
        let backups = Backups::enable(stage.bed).await.unwrap();
        backups
            .patch(json!({"schedule": "* * * * *", "keep": 1}))
            .await
            .unwrap();
        stage.until_cluster(BACKED_UP, True, "Verified").await;
        let first = stage.cluster().await.last_backup().unwrap().key.clone();
        let replaced = async || match backups.s3.keys() {
            keys if keys.len() == 2 && keys[0] > first => Ok(()),
            keys => Err(keys.join(", ")),
        };
        stage.wait("the second backup", replaced).await;
        backups.disable().await.unwrap();
    });
}

#[test]
#[ignore = "make proof: starts a playground"]
fn the_playground_provides_what_a_restore_needs() {
    const SCRIPT: &str = r#"
        coproc UP { exec "$0" up --state "$PWD" --backups --etcd shared --control-planes 1 --workers 0; }
        trap 'kill $UP_PID; wait' EXIT
        read -r _ <&"${UP[0]}"
        . backups/env
        export KUBECONFIG=$PWD/kubeconfig PATH=$PWD/bin:$PATH
        kubectl wait tcl/demo --for=condition=BackedUp --timeout=2m
        kubectl ichor backup create -w
        kubectl ichor status
        kubectl ichor backup list -o wide 2>&1 | tee list
        eval "$(tail -n 1 list | sed 's/ --identity KEY-FILE//')"
    "#;
    ichor_tests::shared::reserve_slot();
    let state = tempfile::tempdir().unwrap();
    let mut shell = std::process::Command::new("bash");
    shell.args(["-ec", SCRIPT, env!("CARGO_BIN_EXE_playground")]);
    assert!(shell.current_dir(&state).status().unwrap().success());
}
