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

#[test]
fn a_missing_name_keeps_its_kind_in_the_error() {
    super::steps::with_workers(async |world| {
        for command in ["status", "why", "cancel", "resume"] {
            for (name, missing) in [
                ("tcl/worker-1", "TalosCluster worker-1"),
                ("top/demo", "TalosOperation demo"),
                ("tm/demo", "TalosMachine demo"),
            ] {
                let output = world
                    .run_command(&format!("kubectl ichor {command} {name}"))
                    .await;
                assert_eq!(output.code, 1, "{command} {name}");
                super::steps::assert_mentions(&output.stderr, &[&format!("{missing} not found")]);
            }
        }
    });
}

#[test]
fn the_flag_of_limits_a_command_to_one_cluster() {
    super::steps::with_workers(async |world| {
        world.types("kubectl ichor reboot --role worker").await;
        for command in ["pause", "cancel", "status", "why", "history"] {
            let output = world
                .run_command(&format!("kubectl ichor {command} --of other"))
                .await;
            assert_eq!(output.code, 1, "{command}");
        }
        world.types("kubectl ichor pause --of demo").await;
        crate::clock::minutes(10).await;
        let history = world.types("kubectl ichor history --of demo").await;
        super::steps::assert_mentions(&history, &["Paused"]);
        assert_eq!(
            world
                .run_command("kubectl ichor resume --of other")
                .await
                .code,
            1
        );
        world.types("kubectl ichor resume --of demo -w").await;
        assert_eq!(world.calls("Reboot"), ["worker-1", "worker-2"]);
    });
}
