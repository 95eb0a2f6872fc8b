//! The files, buckets and machines that people have in an emergency, and the state directory.

use std::fs;

use ichor_talos::recovery::ETCD_DATABASE;
use ichor_test_env::recovery::fixture;
use ichor_test_env::recovery::fixture::{Fixture, scenario};
use ichor_test_env::recovery::sources::copies;

#[test]
fn a_database_file_is_restored_and_an_interruption_protects_the_rescued_data() {
    scenario(async || {
        let fixture = Fixture::start(1).await;
        let (workstation, node) = (&fixture.workstation, fixture.node("cp-1"));
        // A snapshot makes etcd write its pending changes to the file.
        fixture.snapshot("flushed.snap").await;
        fs::copy(
            node.host_path(ETCD_DATABASE).unwrap(),
            workstation.path("db"),
        )
        .unwrap();
        fixture.put("data", b"newest").await;
        let plan = workstation.succeeds("--from db --dry-run").await;
        assert!(plan.contains("without a checksum"), "{plan}");
        fs::write(workstation.path("db.gz"), [0x1F, 0x8B, 8, 0]).unwrap();
        let flags = "--from db.gz --dry-run";
        let message = workstation.is_refused(flags, "snapshot").await;
        assert!(message.contains("not an etcd snapshot"), "{message}");

        let flags = "--from db --rollback --yes";
        node.hold_boot(true);
        let ran = workstation
            .execute(flags, "", Some("Reset requested"))
            .await;
        assert_eq!(ran.code, 130);
        assert!(ran.stderr.contains("Keep ichor-restore"), "{ran:?}");
        let preview = workstation.succeeds(&format!("{flags} --dry-run")).await;
        assert!(preview.contains("can contain the only copy"), "{preview}");
        node.hold_boot(false);
        let summary = workstation.succeeds(flags).await;
        fixture.assert_data("new").await;
        let discarded = copies(workstation);
        assert!(discarded[0].starts_with("discarded-"), "{discarded:?}");
        assert!(summary.contains(&discarded[0]), "{summary}");

        fixture::lose_all(&fixture.sim).await;
        let offer = workstation.run("--dry-run", "").await.stdout;
        assert!(offer.contains("an earlier restore discarded"), "{offer}");
    });
}
