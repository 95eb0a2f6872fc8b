//! Backups of real etcd databases to an S3 server.

mod rules;
mod store;

use std::fs;
use std::fs::File;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use ichor_api::ConditionStatus::True;
use ichor_api::backup::BackupTrigger;
use ichor_api::conditions::BACKED_UP;
use ichor_backup::layers::Identities;
use ichor_backup::{layers, snapshot};
use ichor_bed::backups::Backups;
use ichor_test_env::backup::{plugin, yearly};
use ichor_test_env::{TestEnv, with_env};
use k8s_openapi::api::events::v1::Event;
use kube::api::{Api, ListParams};
use serde_json::{Value, json};

use crate::beds;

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

async fn warnings(env: &TestEnv, reason: &str) -> usize {
    let events: Api<Event> = Api::all(env.admin.clone());
    let selector = ListParams::default().fields(&format!("type=Warning,reason={reason}"));
    events.list(&selector).await.unwrap().items.len()
}

#[test]
fn a_backup_has_the_latest_write_and_prunes_only_its_own_kind() {
    with_env(&beds::SHARED_ETCD, async |env| {
        let changes = warnings(env, "BackupDestinationChanged").await;
        let backups = Backups::enable(env.bed).await.unwrap();
        backups
            .patch(json!({"schedule": yearly(), "keep": 1}))
            .await
            .unwrap();
        env.until_cluster(BACKED_UP, True, "Verified").await;
        assert!(warnings(env, "BackupDestinationChanged").await > changes);
        let scheduled = env.cluster().await.last_backup().unwrap().clone();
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
        env.machine_of(&env.voters[0])
            .etcd_kv("put", put)
            .await
            .unwrap();
        let created = plugin(env, "--context editor backup create -w", 0).await;
        let key = created["backup"]["key"].as_str().unwrap();
        let database = decrypt(&backups, key);
        assert!(database.windows(marker.len()).any(|bytes| bytes == marker));
        assert_eq!(
            created["backup"]["revision"],
            snapshot::verify(&database).unwrap().revision
        );

        expected.extend([key.to_owned(), format!("{key}.json")]);
        assert_eq!(backups.s3.keys(), expected);
        let listed = plugin(env, "--context viewer backup list", 0).await;
        assert_eq!(
            listed["backups"],
            json!([created["backup"], own, scheduled])
        );
        assert_eq!(env.changing_calls(), [""; 0]);
        env.kubectl(&[
            "delete",
            "top",
            created["operation"]["name"].as_str().unwrap(),
        ])
        .await;
        backups.disable().await.unwrap();
    });
}
