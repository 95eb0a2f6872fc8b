//! The current release opens the backups and the restore journals of earlier releases.
//!
//! Needs etcd: it must start from the restored data.

mod journals;

use std::fs;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use ichor_bed::backups::Backups;
use ichor_bed::s3::BUCKET;
use ichor_bed::shared::SharedBed;
use ichor_talos::TalosConfig;
use ichor_test_env::TestEnv;
use ichor_test_env::compatibility::fixture::load_file;
use ichor_test_env::compatibility::stored_files::data;
use ichor_test_env::recovery::fixture::{lose_all, workstation};
use ichor_test_env::rollout::kubectl;
use jiff::Timestamp;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::compatibility::previous;

fn a_backup_is_listed_and_restores(release: &str) {
    static BED: SharedBed = SharedBed::own(previous::options);
    BED.run(async |bed| {
        let env = &TestEnv::unrestored(bed).await;
        let (member, data_key) = (env.machine_of("cp-1"), BASE64_STANDARD.encode("data"));
        let put = json!({"key": data_key, "value": BASE64_STANDARD.encode(data(release))});
        member.etcd_kv("put", put).await.unwrap();
        let backups = Backups::enable(bed).await.unwrap();
        let own = backups.s3.path(&backups.take().await.unwrap().key);

        // How the release derived a cluster's identity.
        let config =
            TalosConfig::parse(&bed.sim().talosconfig().unwrap(), Timestamp::now()).unwrap();
        let authority: String = config.ca_pem.split_whitespace().collect();
        let identity = format!("{:x}", Sha256::digest(authority));
        let values = [
            (
                "${cluster.shortIdentity}".to_owned(),
                identity[..8].to_owned(),
            ),
            ("${cluster.identity}".to_owned(), identity),
        ];
        let manifest = load_file(
            release,
            "backup/manifest.json",
            &own.with_added_extension("json"),
            &values,
        );
        let old: Value = serde_json::from_slice(&manifest).unwrap();
        let key = old["key"].as_str().unwrap();
        let snapshot = load_file(release, "backup/snapshot.zst.age", &own, &[]);
        fs::write(backups.s3.path(key), snapshot).unwrap();
        fs::write(backups.s3.path(&format!("{key}.json")), manifest).unwrap();

        // A key contains the time in seconds.
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        backups.take().await.unwrap();
        let listed: Value =
            serde_json::from_str(&kubectl(env, "ichor backup list -o json").await).unwrap();
        let found = listed["backups"]
            .as_array()
            .unwrap()
            .iter()
            .find(|backup| backup["key"] == key);
        let found = found.unwrap_or_else(|| panic!("{key} is missing from {listed}"));
        assert_eq!(
            [&found["takenAt"], &found["trigger"], &found["revision"]],
            [
                &old["takenAt"],
                &old["trigger"],
                &old["snapshot"]["revision"]
            ]
        );

        lose_all(bed.sim()).await;
        let workstation = workstation(bed.sim()).await;
        fs::write(
            workstation.path("key"),
            load_file(release, "backup/age.key", &backups.identity_file, &[]),
        )
        .unwrap();
        // The snapshot has no Kubernetes CA, and its members had the addresses of another bed.
        let endpoint = &backups.s3.endpoint;
        workstation
            .succeeds(&format!(
                "--from s3://{BUCKET}/{key} --s3-endpoint {endpoint} -i key --skip-check identity --yes"
            ))
            .await;
        let read = async || {
            member
                .etcd_kv("range", json!({"key": data_key}))
                .await
                .map_err(|e| e.to_string())
        };
        let restored = env.wait("etcd to respond", read).await;
        assert_eq!(restored["kvs"][0]["value"], BASE64_STANDARD.encode(release));
    });
}

#[test]
fn a_backup_of_2a6af6d_is_listed_and_restores() {
    a_backup_is_listed_and_restores("2a6af6d");
}

#[test]
fn a_backup_of_e004a3ce_is_listed_and_restores() {
    a_backup_is_listed_and_restores("e004a3ce");
}

#[test]
fn a_backup_of_12f40bf1_is_listed_and_restores() {
    a_backup_is_listed_and_restores("12f40bf1");
}

#[test]
fn a_backup_of_7cbdc2b2_is_listed_and_restores() {
    a_backup_is_listed_and_restores("7cbdc2b2");
}

#[test]
fn a_backup_of_3baa22cc_is_listed_and_restores() {
    a_backup_is_listed_and_restores("3baa22cc");
}
