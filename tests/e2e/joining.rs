//! Joining and replacing machines: the configuration is applied once, and only with permission.

mod base;

use ichor_test_env::joining::{fingerprint, given, in_order, until_healthy};
use ichor_test_env::on_stage;

use crate::beds;

#[test]
fn confirming_the_fingerprint_joins_a_fourth_control_plane() {
    on_stage(&beds::SEPARATE_ETCD, async |stage| {
        let shown = fingerprint(stage).await;
        let asked = stage
            .types(&format!("kubectl ichor approve {}", stage.spare), "y\n", "")
            .await;
        assert_eq!(asked.code, 0, "{asked:?}");
        for part in [shown.as_str(), "/dev/sda"] {
            assert!(asked.stdout.contains(part), "{part}: {asked:?}");
        }
        assert_eq!(stage.etcd_voters().await.len(), 4);
        assert_eq!(given(stage), 1);
        until_healthy(stage).await;
        stage.until_unlocked().await;
    });
}

#[test]
fn one_command_replaces_a_running_control_plane() {
    on_stage(&beds::SEPARATE_ETCD, async |stage| {
        fingerprint(stage).await;
        let (old, new) = (&stage.voters[1], &stage.spare);
        // An existing voter cannot be the replacement.
        let with = format!("--with={}", stage.voters[0]);
        let refused = ["ichor", "replace", old, &with, "--yes"];
        let refused = stage.kubectl(&refused).await;
        assert_eq!(refused.code, 3, "{refused:?}");
        assert!(!stage.machine(old).await.is_being_deleted());

        let line = format!("kubectl ichor replace {old} --with {new}");
        let ran = stage.types(&line, &format!("{old}\ny\n"), "").await;
        assert_eq!(ran.code, 0, "{ran:?}");
        stage
            .until_voters(&[&stage.voters[0], new, &stage.voters[2]])
            .await;
        let configured = format!("ApplyConfiguration of {new}");
        in_order(stage, &configured, &format!("EtcdLeaveCluster of {old}"));
    });
}
