//! Joining and replacing machines: the configuration is applied once, and only with permission.

mod base;

use ichor_test_env::joining::{fingerprint, given, in_order, until_healthy};
use ichor_test_env::with_env;

use crate::beds;

#[test]
fn confirming_the_fingerprint_joins_a_fourth_control_plane() {
    with_env(&beds::SEPARATE_ETCD, async |env| {
        let shown = fingerprint(env).await;
        let asked = env
            .types(&format!("kubectl ichor approve {}", env.spare), "y\n", "")
            .await;
        assert_eq!(asked.code, 0, "{asked:?}");
        for part in [shown.as_str(), "/dev/sda"] {
            assert!(asked.stdout.contains(part), "{part}: {asked:?}");
        }
        assert_eq!(env.etcd_voters().await.len(), 4);
        assert_eq!(given(env), 1);
        until_healthy(env).await;
        env.until_unlocked().await;
    });
}

#[test]
fn one_command_replaces_a_running_control_plane() {
    with_env(&beds::SEPARATE_ETCD, async |env| {
        fingerprint(env).await;
        let (old, new) = (&env.voters[1], &env.spare);
        // An existing voter cannot be the replacement.
        let with = format!("--with={}", env.voters[0]);
        let refused = ["ichor", "replace", old, &with, "--yes"];
        let refused = env.kubectl(&refused).await;
        assert_eq!(refused.code, 3, "{refused:?}");
        assert!(!env.machine(old).await.is_being_deleted());

        let line = format!("kubectl ichor replace {old} --with {new}");
        let ran = env.types(&line, &format!("{old}\ny\n"), "").await;
        assert_eq!(ran.code, 0, "{ran:?}");
        env.until_voters(&[&env.voters[0], new, &env.voters[2]])
            .await;
        let configured = format!("ApplyConfiguration of {new}");
        in_order(env, &configured, &format!("EtcdLeaveCluster of {old}"));
    });
}
