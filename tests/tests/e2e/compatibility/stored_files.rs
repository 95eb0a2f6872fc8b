//! The current release opens the backups and the restore journals of 2a6af6d.

use std::fs;
use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use ichor_talos::TalosConfig;
use ichor_tests::backups::Backups;
use ichor_tests::s3::BUCKET;
use ichor_tests::shared::SharedBed;
use jiff::Timestamp;
use regex::Regex;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::fixture::{is_capturing, load_file};
use super::previous::{self, RELEASE};
use crate::common::Stage;
use crate::recovery::fixture::{Fixture, lose_all, scenario, workstation};
use crate::rollout::kubectl;

/// The value of the key `data` in this run's snapshot. Only the fixtures have `RELEASE`.
fn data() -> &'static str {
    if is_capturing() { RELEASE } else { "current" }
}

/// Sets the journal's confirmation time to now, because a confirmation expires after 24 hours.
fn confirm_now(journal: &Path) {
    let stored = fs::read_to_string(journal).unwrap();
    let time = Regex::new(r#""confirmedAt":[0-9]+"#).unwrap();
    let now = format!(r#""confirmedAt":{}"#, Timestamp::now().as_second());
    fs::write(journal, &*time.replace(&stored, now)).unwrap();
}

/// The first machine has been told to wipe its database, so the journal holds the only way forward.
#[test]
fn a_restore_of_2a6af6d_finishes() {
    scenario(async || {
        let mut fixture = Fixture::start(3).await;
        fixture.put("data", data().as_bytes()).await;
        fixture.snapshot("backup.snap").await;
        fixture.put("data", b"later").await;
        let mut values = Vec::new();
        let current = fixture.workstation.program.clone();
        if is_capturing() {
            fixture.workstation.program = previous::directory().join("ichor-agent");
        }
        let flags = "--from backup.snap --rollback --yes";
        fixture
            .workstation
            .is_killed(flags, "restore-reset-after-call")
            .await;

        let state = fixture.workstation.path("ichor-restore");
        let journal = fs::read_to_string(state.join("journal")).unwrap();
        let first: Value = serde_json::from_str(journal.lines().next().unwrap()).unwrap();
        for (machine, slot) in first["planned"]["machines"]
            .as_array()
            .unwrap()
            .iter()
            .zip(["cpA", "cpB", "cpC"])
        {
            for field in ["address", "nodeId", "bootId"] {
                values.push((
                    format!("${{{slot}.{field}}}"),
                    machine[field].as_str().unwrap().to_owned(),
                ));
            }
        }
        for name in ["journal", "source.snap", "upload.snap"] {
            let content = load_file(&format!("restore/{name}"), &state.join(name), &values);
            fs::write(state.join(name), content).unwrap();
        }
        confirm_now(&state.join("journal"));

        fixture.workstation.program = current;
        assert!(
            fixture
                .workstation
                .succeeds(flags)
                .await
                .contains("Resuming")
        );
        fixture.assert_data(RELEASE).await;
        let mut calls = fixture.changing_calls();
        calls.sort();
        assert_eq!(
            calls,
            ["Bootstrap cp-1", "Reset cp-1", "Reset cp-2", "Reset cp-3"]
        );
    });
}

#[test]
#[ignore = "make proof: starts a bed"]
fn a_backup_of_2a6af6d_is_listed_and_restores() {
    static BED: SharedBed = SharedBed::new(previous::options);
    BED.run(async |bed| {
        let stage = &Stage::unrestored(bed).await;
        let (member, data_key) = (stage.machine_of("cp-1"), BASE64_STANDARD.encode("data"));
        let put = json!({"key": data_key, "value": BASE64_STANDARD.encode(data())});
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
            "backup/manifest.json",
            &own.with_added_extension("json"),
            &values,
        );
        let old: Value = serde_json::from_slice(&manifest).unwrap();
        let key = old["key"].as_str().unwrap();
        let snapshot = load_file("backup/snapshot.zst.age", &own, &[]);
        fs::write(backups.s3.path(key), snapshot).unwrap();
        fs::write(backups.s3.path(&format!("{key}.json")), manifest).unwrap();

        // A key contains the time in seconds.
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        backups.take().await.unwrap();
        let listed: Value =
            serde_json::from_str(&kubectl(stage, "ichor backup list -o json").await).unwrap();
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
            load_file("backup/age.key", &backups.identity_file, &[]),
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
        let restored = stage.wait("etcd to respond", read).await;
        assert_eq!(restored["kvs"][0]["value"], BASE64_STANDARD.encode(RELEASE));
    });
}
