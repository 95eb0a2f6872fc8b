//! Bad input and missing consent stop a restore before any machine is changed.

use std::fs;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ichor_talos::ApplyMode;
use ichor_test_env::recovery::fixture::{Fixture, destroy, scenario};
use ichor_test_env::recovery::refusals::encrypt;
use serde_json::{Value, json};

#[test]
fn nothing_is_wiped_until_every_check_passes() {
    scenario(async || {
        let (fixture, other) = tokio::join!(Fixture::start(3), Fixture::start(1));
        let (workstation, survivor) = (&fixture.workstation, fixture.node("cp-1"));
        fs::copy(
            other.workstation.path("backup.snap"),
            workstation.path("other.snap"),
        )
        .unwrap();
        drop(other);
        let stored: Value = serde_json::from_str(include_str!(
            "../../../crates/backup/src/contents/stored.json"
        ))
        .unwrap();
        for path in [
            "/registry/secrets/default/a",
            "/registry/persistentvolumes/a",
        ] {
            fixture
                .put(
                    path,
                    &STANDARD
                        .decode(stored["values"][path].as_str().unwrap())
                        .unwrap(),
                )
                .await;
        }
        let replicas = survivor.host_path("/var/lib/longhorn/replicas").unwrap();
        fs::create_dir_all(&replicas).unwrap();
        fs::write(replicas.join("volume.img"), "data").unwrap();
        fs::write(survivor.host_path("/var/lib/app.db").unwrap(), "data").unwrap();

        workstation.is_refused("--yes", "quorum").await;
        destroy(&fixture.sim, &["cp-2", "cp-3"]).await;

        let mut snapshot = fs::read(workstation.path("backup.snap")).unwrap();
        fs::write(
            workstation.path("backup.age"),
            encrypt(workstation, "key", &snapshot),
        )
        .unwrap();
        encrypt(workstation, "wrong-key", b"");
        snapshot.truncate(snapshot.len() - 32);
        fs::write(workstation.path("truncated.snap"), &snapshot[..8192]).unwrap();
        snapshot[8192..].fill(0);
        snapshot.extend(<sha2::Sha256 as sha2::Digest>::digest(&snapshot));
        fs::write(workstation.path("damaged.snap"), snapshot).unwrap();
        for (flags, rule, named) in [
            ("--from backup.age", "snapshot", "--identity"),
            ("--from backup.age -i wrong-key", "snapshot", "--identity"),
            ("--from truncated.snap", "snapshot", "truncated"),
            ("--from damaged.snap", "snapshot", "page"),
            ("--from other.snap", "identity", "--skip-check identity"),
            ("", "encryption", "key2"),
            (
                "--from backup.age -i key --offline cp-2",
                "members",
                "--offline cp-3",
            ),
            // Only the survivor's newer data knows this volume.
            (
                "--from backup.snap --offline cp-2,cp-3",
                "local-data",
                "cp-1:/var/lib/app.db,cp-1:/var/lib/longhorn,shop/db",
            ),
        ] {
            let message = workstation
                .is_refused(&format!("{flags} --yes"), rule)
                .await;
            assert!(message.contains(named), "{message}");
        }

        let own_key = format!(
            "secret: {}",
            STANDARD.encode("simulated-secret-with-32-bytes..")
        );
        survivor.reconfigure(
            survivor
                .config()
                .replace(&own_key, &format!("secret: {}", stored["key"])),
            ApplyMode::Now,
        );
        let flags = "--offline cp-2,cp-3 --accept-data-loss cp-1:/var/lib/app.db,cp-1:/var/lib/longhorn,shop/db";
        workstation
            .succeeds(&format!("{flags} --dry-run --yes"))
            .await;
        assert_eq!(workstation.run(flags, "").await.code, 2);
        assert_eq!(fixture.changing_calls(), [""; 0]);

        workstation.succeeds(&format!("{flags} --yes")).await;
        fixture.assert_data("new").await;
        assert_eq!(fixture.changing_calls(), ["Reset cp-1", "Bootstrap cp-1"]);
        let reset = fixture
            .sim
            .calls()
            .into_iter()
            .find(|call| call.method == "Reset")
            .unwrap();
        assert_eq!(
            reset.request["system_partitions_to_wipe"],
            json!([{"label": "EPHEMERAL", "wipe": true}])
        );
        assert!(!replicas.exists());
        let files = workstation
            .path("ichor-restore")
            .read_dir()
            .unwrap()
            .flatten();
        let rescues =
            files.filter(|file| file.file_name().to_string_lossy().starts_with("rescue-"));
        assert_eq!(rescues.count(), 1, "repeated runs must not fill the disk");
    });
}
