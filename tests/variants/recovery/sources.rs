//! The files, buckets and machines that people have in an emergency, and the state directory.
//!
//! Needs etcd: `restore` reads real snapshots and database files, also from an S3 server.

use std::fs;

use ichor_bed::s3::{BUCKET, S3Server};
use ichor_test_env::recovery::fixture;
use ichor_test_env::recovery::fixture::{Fixture, destroy, scenario};
use ichor_test_env::recovery::sources::copies;

#[test]
fn previews_keep_copies_only_of_members_without_quorum() {
    scenario(async || {
        let fixture = Fixture::start(3).await;
        for value in [b"1", b"2"] {
            fixture.put("data", value).await;
            let flags = "--from backup.snap --dry-run";
            let plan = fixture.workstation.succeeds(flags).await;
            assert_eq!(copies(&fixture.workstation), [""; 0]);
            assert!(!plan.contains("earlier run"), "{plan}");
        }
        destroy(&fixture.sim, &["cp-2", "cp-3"]).await;
        let flags = "--offline cp-2,cp-3 --dry-run";
        fixture.workstation.succeeds(flags).await;
        assert_eq!(copies(&fixture.workstation).len(), 1);
    });
}

#[test]
fn a_prefix_selects_the_newest_verified_backup() {
    scenario(async || {
        let fixture = Fixture::start(1).await;
        let workstation = &fixture.workstation;
        let s3 = S3Server::start(&workstation.path("s3"), [127, 0, 0, 1].into())
            .await
            .unwrap();
        let key = |day| format!("demo/demo-0123abcd-2026-01-0{day}T03:00:00Z.snap.zst.age");
        fs::create_dir_all(s3.path("demo")).unwrap();
        fs::copy(workstation.path("backup.snap"), s3.path(&key(1))).unwrap();
        fs::write(s3.path(&format!("{}.json", key(1))), "{}").unwrap();
        fs::write(s3.path(&key(2)), "damaged").unwrap();
        let flags = |from: &str| format!("--from {from} --s3-endpoint {} --dry-run", s3.endpoint);

        let plan = workstation
            .succeeds(&flags(&format!("s3://{BUCKET}/demo/")))
            .await;
        assert!(plan.contains("skipped 1 newer upload"), "{plan}");
        assert!(plan.contains(&format!("Restore s3://{BUCKET}/{}", key(1))));

        let without_slash = flags(&format!("s3://{BUCKET}/demo"));
        let error = workstation.run(&without_slash, "").await.stderr;
        let advised = error.lines().find_map(|l| l.split_once("use --from "));
        workstation.succeeds(&flags(advised.expect(&error).1)).await;
    });
}

#[test]
fn a_member_in_maintenance_mode_need_not_be_declared_offline() {
    scenario(async || {
        let fixture = Fixture::start(3).await;
        let wiped = fixture.node("cp-2");
        wiped.disk_gone();
        wiped.power_off().await;
        wiped.disk_replaced();
        wiped.power_on().await;
        let mut state = wiped.state();
        let is_up = state.wait_for(|now| now.stage == ichor_talos::Stage::Maintenance);
        drop(is_up.await.unwrap());

        // The second workstation does not list cp-2 in --nodes.
        for workstation in [
            &fixture.workstation,
            &fixture::workstation(&fixture.sim).await,
        ] {
            let plan = workstation.succeeds("--dry-run").await;
            assert!(plan.contains("cp-2: in maintenance mode"), "{plan}");
            assert!(!plan.contains("talosconfig"), "{plan}");
        }
        let flags = "--from backup.snap --rollback --yes";
        let workstation = &fixture.workstation;
        workstation.is_killed(flags, "restore-after-wipe").await;
        let summary = workstation.succeeds(flags).await;
        assert!(!summary.contains("Wipe cp-2"), "{summary}");
        fixture.assert_data("old").await;
    });
}
