//! `why` finds a machine whose address, name or hardware has changed, and its command corrects the record.

use ichor_fake_talos::installer::ImageFault;
use serde_json::json;

use super::alerts::{alerts, clears};
use super::steps::{on_workers, prints};
use crate::clock;

#[test]
fn two_machines_that_exchange_addresses_need_one_command_each() {
    on_workers(2, async |world| {
        let [one, two] = ["worker-1", "worker-2"].map(|name| world.machine(name));
        let (first, second) = (one.address(), two.address());
        for (machine, address) in [
            (one, world.sim.spare_address()),
            (two, first),
            (one, second),
        ] {
            machine.change_address(address).await.unwrap();
        }
        clock::minutes(3).await;
        prints(
            world,
            "kubectl ichor why worker-1",
            4,
            &["worker-2", &second.to_string()],
        )
        .await;
        assert!(
            !world
                .run_command("kubectl ichor why")
                .await
                .text()
                .contains("accept-hardware")
        );
        assert_eq!(world.converge().await.len(), 2);
    });
}

#[test]
fn doctor_names_the_new_address_for_an_administrator_of_one_namespace() {
    on_workers(1, async |world| {
        let new = world.sim.spare_address();
        world.machine("worker-1").change_address(new).await.unwrap();
        clock::minutes(3).await;
        let doctor = world
            .run_command("kubectl ichor doctor --timeout=0 --context responder")
            .await
            .text();
        assert!(doctor.contains(&new.to_string()) && !doctor.contains("edit machineconfig"));
    });
}

#[test]
fn a_new_host_name_after_a_power_failure_alerts() {
    on_workers(1, async |world| {
        clock::minutes(1).await;
        world.cut_power("worker-1").await;
        world.machine("worker-1").rename("dhcp-7");
        world.restore_power("worker-1").await;
        alerts(world, "NotRecovered").await;
        world.follow_advice("NotRecovered").await;
        clears(world).await;
    });
}

#[test]
fn a_failed_installation_blocks_the_plan_and_hides_no_new_hardware() {
    on_workers(2, async |world| {
        world.edit_cluster(json!({"talos": {"version": "v1.14.2"}}));
        world.reach("after-Reboot", "cp-1").await;
        world
            .sim
            .registry()
            .set_fault("v1.14.2", Some(ImageFault::InstallerFailsLate));
        world.operation_with("InstallFailed").await;
        clock::minutes(2).await;
        prints(
            world,
            "kubectl ichor plan reboot worker-1",
            4,
            &["next boot"],
        )
        .await;
        world
            .types("kubectl ichor reboot worker-1 --override --dry-run")
            .await;
        world
            .machine("worker-1")
            .tell_hardware_uuid(Some("4c4c4544-0042-3510-8052-b4c04f4e3332"));
        clock::minutes(2).await;
        prints(
            world,
            "kubectl ichor why worker-1",
            4,
            &["IdentityMismatch"],
        )
        .await;
    });
}
