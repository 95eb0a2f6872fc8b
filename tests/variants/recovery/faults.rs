//! Restores that are interrupted, or that meet one of Talos' and etcd's pitfalls.
//!
//! Needs etcd: each test checks the restored data, and most kill the `restore` process.

use ichor_bed::sim::{Fault, TalosVersion};
use ichor_talos::ApplyMode;
use ichor_test_env::recovery::faults::{assert_only_cp_1_was_bootstrapped, points};
use ichor_test_env::recovery::fixture::{
    Fixture, destroy, lose_all, scenario, until_leaderless, until_service,
};
use serde_json::json;

#[test]
fn a_restore_killed_at_any_point_bootstraps_one_machine() {
    scenario(async || {
        let fixture = Fixture::start(3).await;
        for point in points() {
            fixture.put("data", point.as_bytes()).await;
            for name in ["cp-2", "cp-3"] {
                fixture.node(name).etcd_stop();
            }
            until_leaderless(fixture.node("cp-1")).await;
            let before = fixture.changing_calls().len();
            fixture.workstation.is_killed("--yes", point).await;
            fixture
                .workstation
                .succeeds("--yes --resend-after 20s")
                .await;
            fixture.assert_data(point).await;
            assert_only_cp_1_was_bootstrapped(&fixture.changing_calls()[before..]);
        }
    });
}

#[test]
fn a_bootstrap_lost_in_a_reboot_is_repeated_on_the_same_machine() {
    scenario(async || {
        let fixture = Fixture::start(3).await;
        let (workstation, first) = (&fixture.workstation, fixture.node("cp-1"));
        let flags = "--from backup.snap --yes";
        lose_all(&fixture.sim).await;
        first.hold_etcd_recovery(true);
        workstation
            .is_killed(flags, "restore-bootstrap-after-call")
            .await;
        first.power_off().await;
        assert_eq!(
            workstation
                .run(&format!("{flags} --timeout 2s"), "")
                .await
                .code,
            1
        );
        workstation
            .is_refused(&format!("{flags} --offline cp-1"), "journal")
            .await;

        first.hold_etcd_recovery(false);
        first.fault("Bootstrap", Fault::ServerStopped);
        first.power_on().await;
        fixture.node("cp-3").give_up_joining_etcd().await;
        workstation.succeeds(flags).await;
        fixture.assert_data("old").await;
        assert_eq!(
            fixture.changing_calls(),
            ["Bootstrap cp-1", "Reboot cp-3", "Bootstrap cp-1"]
        );
    });
}

#[test]
fn an_old_member_that_returns_stops_the_bootstrap() {
    scenario(async || {
        let fixture = Fixture::start(3).await;
        let (workstation, flags) = (&fixture.workstation, "--offline cp-2,cp-3 --yes");
        destroy(&fixture.sim, &["cp-2", "cp-3"]).await;
        workstation.is_killed(flags, "restore-after-upload").await;
        fixture.node("cp-2").power_on().await;
        until_service(&fixture.sim, "cp-2", "Running").await;
        workstation.is_refused(flags, "members").await;
        assert_eq!(fixture.changing_calls(), ["Reset cp-1"]);

        fixture.node("cp-2").power_off().await;
        workstation.succeeds(flags).await;
        fixture.assert_data("new").await;
    });
}

#[test]
fn a_survivor_that_restarted_without_quorum_is_rescued_from_its_file() {
    scenario(async || {
        let fixture = Fixture::with(|options| options.version = TalosVersion::V1_13).await;
        destroy(&fixture.sim, &["cp-2", "cp-3"]).await;
        fixture.node("cp-1").power_cycle().await;
        until_service(&fixture.sim, "cp-1", "Running").await;
        // Talos accepts this Reset, and then drops it.
        fixture.node("cp-1").lock_next_reset();
        fixture
            .workstation
            .succeeds("--offline cp-2,cp-3 --yes --resend-after 3s")
            .await;
        fixture.assert_data("new").await;
        assert!(
            fixture
                .sim
                .calls()
                .iter()
                .any(|call| call.request["path"] == ichor_talos::recovery::ETCD_DATABASE)
        );
    });
}

#[test]
fn a_single_node_with_an_etcd_partition_keeps_its_local_data() {
    scenario(async || {
        let fixture =
            Fixture::with(|options| (options.control_planes, options.etcd_partition) = (1, true))
                .await;
        let node = fixture.node("cp-1");
        let replicas = node.host_path("/var/lib/longhorn/replicas").unwrap();
        std::fs::create_dir_all(&replicas).unwrap();
        std::fs::write(replicas.join("volume.img"), "data").unwrap();
        node.etcd_stop();
        until_service(&fixture.sim, "cp-1", "Waiting").await;
        std::fs::write(
            node.host_path(ichor_talos::recovery::ETCD_DATABASE)
                .unwrap(),
            [0; 16384],
        )
        .unwrap();

        fixture.workstation.is_refused("--yes", "snapshot").await;
        fixture
            .workstation
            .succeeds("--from backup.snap --no-bump --yes")
            .await;
        fixture.assert_data("old").await;
        assert!(replicas.exists());
        let read = |name| std::fs::read(fixture.workstation.path(name)).unwrap();
        assert_eq!(read("ichor-restore/upload.snap"), read("backup.snap"));
    });
}

#[test]
fn a_snapshot_of_a_full_database_accepts_writes_after_the_restore() {
    scenario(async || {
        let fixture = Fixture::start(3).await;
        for _ in 0..8 {
            fixture.put("large", &vec![1; 500_000]).await;
        }
        fixture.kv("deleterange", json!({"key": "bGFyZ2U="})).await;
        fixture
            .node("cp-1")
            .etcd_alarm("NOSPACE", true)
            .await
            .unwrap();
        fixture.snapshot("full.snap").await;
        for node in fixture.sim.nodes() {
            let quota = "\n    etcd:\n        extraArgs: {quota-backend-bytes: \"2000000\"}\n";
            node.reconfigure(
                node.config().replace("\n    etcd:\n", quota),
                ApplyMode::Now,
            );
        }
        lose_all(&fixture.sim).await;
        // Only the raised revision makes etcd discard the deleted values.
        let flags = "--from full.snap --no-bump --yes";
        fixture.workstation.is_refused(flags, "quota").await;
        fixture.workstation.succeeds("--from full.snap --yes").await;
        fixture.assert_data("new").await;
    });
}

#[test]
fn a_cluster_without_the_snapshots_data_is_not_reported_as_restored() {
    scenario(async || {
        let fixture = Fixture::start(1).await;
        let (workstation, node, flags) = (
            &fixture.workstation,
            fixture.node("cp-1"),
            "--from backup.snap --yes",
        );
        fixture.snapshot("other.snap").await;
        lose_all(&fixture.sim).await;
        node.hold_etcd_recovery(true);
        workstation
            .is_killed(flags, "restore-bootstrap-after-call")
            .await;
        // A second administrator, with a journal of their own, overtakes the first.
        workstation
            .is_killed(
                "--from other.snap --state other --yes",
                "restore-after-upload",
            )
            .await;
        node.hold_etcd_recovery(false);
        workstation.is_refused(flags, "restored-data").await;
    });
}

#[test]
fn writes_made_during_an_interruption_are_rescued_and_offered_later() {
    scenario(async || {
        let fixture = Fixture::start(3).await;
        let (workstation, late) = (&fixture.workstation, b"written after the first run");
        let flags = "--from backup.snap --rollback --no-bump --yes --resend-after 20s";
        workstation
            .is_killed(flags, "restore-reset-after-intent")
            .await;
        fixture.put("data", late).await;
        workstation.succeeds(flags).await;
        fixture.assert_data("old").await;

        let plan = workstation.succeeds("--dry-run").await;
        let mut words = plan.split_whitespace();
        let offered = words.find(|word| word.contains("/discarded-"));
        let bytes = std::fs::read(workstation.path(offered.expect(&plan))).unwrap();
        assert!(bytes.windows(late.len()).any(|window| window == late));
    });
}

#[test]
fn a_resumed_restore_wipes_nothing_that_it_could_not_rescue() {
    scenario(async || {
        let fixture = Fixture::start(3).await;
        let (workstation, flags) = (&fixture.workstation, "--from backup.snap --rollback --yes");
        workstation
            .is_killed(flags, "restore-reset-after-intent")
            .await;
        fixture.node("cp-3").power_off().await;
        let flags = format!("{flags} --timeout 10s");
        let message = workstation.is_refused(&flags, "rescue").await;
        assert!(message.contains("cp-3"), "{message}");
        assert_eq!(fixture.changing_calls(), [""; 0]);
    });
}

#[test]
fn a_machine_that_is_unreachable_at_a_resume_is_rescued_before_its_reset() {
    scenario(async || {
        let fixture = Fixture::start(1).await;
        let (workstation, late) = (&fixture.workstation, b"written after the first run");
        let flags = "--from backup.snap --rollback --no-bump --yes --resend-after 20s";
        workstation
            .is_killed(flags, "restore-reset-after-intent")
            .await;
        fixture.put("data", late).await;
        fixture.node("cp-1").cut();
        let returns = async {
            tokio::time::sleep(std::time::Duration::from_secs(50)).await;
            fixture.node("cp-1").heal();
        };
        let (output, ()) = tokio::join!(workstation.succeeds(flags), returns);
        assert!(output.contains("may be resetting"), "{output}");
        let plan = workstation.succeeds("--dry-run").await;
        let offered = plan
            .split_whitespace()
            .find(|word| word.contains("/discarded-"));
        let bytes = std::fs::read(workstation.path(offered.expect(&plan))).unwrap();
        assert!(bytes.windows(late.len()).any(|window| window == late));
    });
}
