//! The current release opens the backups and the restore journals of earlier releases.

use std::fs;
use std::path::Path;

use ichor_test_env::compatibility::fixture::{is_capturing, load_file, releases};
use ichor_test_env::compatibility::previous;
use ichor_test_env::compatibility::stored_files::data;
use ichor_test_env::recovery::fixture::{Fixture, scenario, until_service};
use jiff::Timestamp;
use regex::Regex;
use serde_json::Value;

/// Sets the journal's confirmation time to now, because a confirmation expires after 24 hours.
fn confirm_now(journal: &Path) {
    let stored = fs::read_to_string(journal).unwrap();
    let time = Regex::new(r#""confirmedAt":[0-9]+"#).unwrap();
    let now = format!(r#""confirmedAt":{}"#, Timestamp::now().as_second());
    fs::write(journal, &*time.replace(&stored, now)).unwrap();
}

/// The first machine has been told to wipe its database, so the journal holds the only way forward.
fn a_restore_finishes(release: &str) {
    scenario(async || {
        let mut fixture = Fixture::start(3).await;
        fixture.put("data", data(release).as_bytes()).await;
        fixture.snapshot("backup.snap").await;
        fixture.put("data", b"later").await;
        let mut values = Vec::new();
        let current = fixture.workstation.program.clone();
        if is_capturing(release) {
            fixture.workstation.program = previous::directory().join("ichor-agent");
        }
        // While the others have quorum, cp-1 would join them after its wipe, and need another one.
        fixture.node("cp-1").hold_boot(true);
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
            let content = load_file(
                release,
                &format!("restore/{name}"),
                &state.join(name),
                &values,
            );
            fs::write(state.join(name), content).unwrap();
        }
        // Since 3baa22cc, this file names the command that owns the directory.
        let (stored, path) = ("restore/gitignore", state.join(".gitignore"));
        if is_capturing(release) || releases().join(release).join(stored).exists() {
            fs::write(&path, load_file(release, stored, &path, &[])).unwrap();
        }
        confirm_now(&state.join("journal"));

        fixture.workstation.program = current;
        let (output, ()) = tokio::join!(fixture.workstation.succeeds(flags), async {
            for name in ["cp-2", "cp-3"] {
                until_service(&fixture.sim, name, "Preparing").await;
            }
            fixture.node("cp-1").hold_boot(false);
        });
        assert!(output.contains("Resuming"));
        fixture.assert_data(release).await;
        let mut calls = fixture.changing_calls();
        calls.sort();
        assert_eq!(
            calls,
            ["Bootstrap cp-1", "Reset cp-1", "Reset cp-2", "Reset cp-3"]
        );
    });
}

#[test]
#[ignore = "make proof: an earlier release"]
fn a_restore_of_2a6af6d_finishes() {
    a_restore_finishes("2a6af6d");
}

#[test]
#[ignore = "make proof: an earlier release"]
fn a_restore_of_e004a3ce_finishes() {
    a_restore_finishes("e004a3ce");
}

#[test]
#[ignore = "make proof: an earlier release"]
fn a_restore_of_12f40bf1_finishes() {
    a_restore_finishes("12f40bf1");
}

#[test]
#[ignore = "make proof: an earlier release"]
fn a_restore_of_7cbdc2b2_finishes() {
    a_restore_finishes("7cbdc2b2");
}

#[test]
fn a_restore_of_3baa22cc_finishes() {
    a_restore_finishes("3baa22cc");
}
