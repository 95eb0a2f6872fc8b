//! All commands take the same names, and none reports health where it found no cluster.

use serde_json::json;

use super::steps::{prints, without_workers};
use crate::api::resources::MACHINE;

#[test]
fn a_machine_is_found_by_its_address() {
    without_workers(async |world| {
        let address = world.machine("cp-2").address();
        for command in [
            "why",
            "status",
            "plan reboot",
            "reboot --dry-run",
            "approve --dry-run",
            "where",
            "override check",
        ] {
            prints(
                world,
                &format!("kubectl ichor {command} {address}"),
                0,
                &["cp-2"],
            )
            .await;
        }
        for cluster in ["demo", "tcl/demo"] {
            prints(
                world,
                &format!("kubectl ichor why {cluster}"),
                0,
                &["Nothing is blocked"],
            )
            .await;
        }
    });
}

#[test]
fn dry_run_needs_no_value_and_keeps_its_modes() {
    without_workers(async |world| {
        world.declare("cp-4", false);
        for arguments in [
            "cp-4 --dry-run",
            "--dry-run cp-4",
            "--dry-run=server cp-4",
            "cp-4 --dry-run=none",
        ] {
            world
                .types(&format!("kubectl ichor reject {arguments}"))
                .await;
            let rejected = &world.object(MACHINE, "cp-4").unwrap()["spec"]["rejected"];
            assert_eq!(*rejected == json!(true), arguments.ends_with("none"));
        }
    });
}

#[test]
fn a_namespace_without_a_cluster_gets_no_all_clear() {
    without_workers(async |world| {
        for (command, code) in [
            ("config diff", 1),
            ("why", 1),
            ("start", 1),
            ("cancel", 1),
            ("status", 0),
            ("history", 0),
            ("override list", 0),
        ] {
            prints(
                world,
                &format!("kubectl ichor {command} -n nope"),
                code,
                &["o TalosCluster", "-n default"],
            )
            .await;
        }
    });
}
