//! Bad input and missing consent stop a restore before any machine is changed.
//!
//! Needs ichor-agent: `restore` runs as a process, with a terminal, an S3 server and real etcd data.

use std::fs;

use ichor_bed::s3::{BUCKET, S3Server};
use ichor_test_env::recovery::fixture::{Fixture, scenario};
use ichor_test_env::recovery::refusals::encrypt;

#[test]
fn every_talos_backup_format_is_read_from_a_bucket() {
    scenario(async || {
        let fixture = Fixture::start(1).await;
        let workstation = &fixture.workstation;
        let s3 = S3Server::start(&workstation.path("s3"), [127, 0, 0, 1].into())
            .await
            .unwrap();
        let plain = fs::read(workstation.path("backup.snap")).unwrap();
        let zstd = std::process::Command::new("zstd")
            .arg("-c")
            .arg(workstation.path("backup.snap"))
            .output()
            .unwrap()
            .stdout;
        let flags = format!(
            "--from s3://{BUCKET}/prod/ --s3-endpoint {} -i key",
            s3.endpoint
        );
        fs::create_dir_all(s3.path("prod")).unwrap();
        for (day, extension, content, is_encrypted) in [
            (1, "", &plain, false),
            (2, ".zst", &zstd, false),
            (3, ".age", &plain, true),
            (4, ".zst.age", &zstd, true),
        ] {
            let key = format!("prod/prod-2026-01-0{day}T03:00:00+02:00.snap{extension}");
            let encrypted = encrypt(workstation, "key", content);
            fs::write(
                s3.path(&key),
                if is_encrypted { &encrypted } else { content },
            )
            .unwrap();
            workstation.succeeds(&format!("{flags} --dry-run")).await;
            assert_eq!(
                fs::read(workstation.path("ichor-restore/source.snap")).unwrap(),
                plain
            );
            // The next run fails unless it selects the newest object.
            fs::write(s3.path(&key), "damaged").unwrap();
        }
        workstation
            .is_refused(&format!("{flags} --rollback --yes"), "snapshot")
            .await;
        assert_eq!(fixture.changing_calls(), [""; 0]);
    });
}

#[test]
fn a_terminal_user_must_type_the_word() {
    scenario(async || {
        let fixture = Fixture::start(1).await;
        let (program, address) = (
            fixture.workstation.program.display(),
            fixture.node("cp-1").address(),
        );
        let line = format!(
            "env -i '{program}' restore --talosconfig talosconfig -n {address} --rollback --from backup.snap"
        );
        for (answer, code, data) in [("y\n", 1, "new"), ("restore\n", 0, "old")] {
            let input = fixture.workstation.path("input");
            fs::write(&input, answer).unwrap();
            let output = tokio::process::Command::new("script")
                .args(["-qec", &line, "/dev/null"])
                .current_dir(fixture.workstation.path(""))
                .stdin(fs::File::open(input).unwrap())
                .output()
                .await
                .unwrap();
            assert_eq!(output.status.code(), Some(code), "{output:?}");
            fixture.assert_data(data).await;
        }
    });
}
