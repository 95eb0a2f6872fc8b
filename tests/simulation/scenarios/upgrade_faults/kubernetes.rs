//! Kubernetes upgrades with lost responses, concurrent edits and broken components.

use std::time::Duration;

use ichor_fake_talos::Fault;
use ichor_fake_talos::TalosVersion::{V1_13, V1_14};
use ichor_talos::ApplyMode;
use ichor_upgrade::kubernetes::Component;
use serde_json::json;

use super::{cancel, talos_client, until_complete, until_reason};
use crate::api::resources::OPERATION;
use crate::clock;
use crate::scenarios::configuration::fixture::{
    History, changes, on_cluster, status, stays, until_unlocked,
};
use crate::world::Topology::{AllPurpose, Single};
use crate::world::World;

const OLD: &str = "v1.36.3";
const NEW: &str = "v1.37.0";
const MACHINES: [&str; 5] = ["cp-1", "cp-2", "cp-3", "worker-1", "worker-2"];

fn request(world: &World, name: &str, version: &str) {
    world.create(OPERATION, name, json!({"upgrade": {"kubernetes": version}}));
}

/// The receiver of each configuration, in order.
fn configured(world: &World) -> Vec<String> {
    world.calls("ApplyConfiguration")
}

/// The calls of a complete upgrade: one for each machine and step.
fn each_step_once() -> Vec<&'static str> {
    [&MACHINES[..3], &MACHINES].concat()
}

#[test]
fn lost_responses_and_other_clients_cost_no_configuration() {
    on_cluster(AllPurpose, 2, V1_14, async |world| {
        let [cp_1, cp_2, cp_3, worker, _] = MACHINES.map(|name| world.machine(name));
        cp_1.fault("ApplyConfiguration", Fault::AnswerLate);
        cp_2.fault(
            "ApplyConfiguration",
            Fault::ActLate(Duration::from_secs(36)),
        );
        let concurrent = cp_3.config() + "# a concurrent edit\n";
        cp_3.write_before_next_apply(concurrent.clone());
        // `BOOT_` tells the safety checks that the reboot is useful.
        let staged = worker.config() + "# a staged BOOT_ edit\n";
        worker.reconfigure(staged.clone(), ApplyMode::Staged);

        request(world, "lost", NEW);
        until_reason(world, "lost", "ConfigurationInProgress").await;
        assert_eq!(configured(world), [""; 0]);
        world
            .types("kubectl ichor reboot worker-1 --queue -w")
            .await;
        until_complete(world, "lost").await;

        let mut expected = each_step_once();
        expected.insert(3, "cp-3");
        assert_eq!(configured(world), expected);
        assert_eq!(cp_3.config(), concurrent.replace(OLD, NEW));
        assert_eq!(worker.config(), staged.replace(OLD, NEW));
        assert!(status(world, "cp-3")["overwrittenConfiguration"].is_null());
    });
}

#[test]
fn a_broken_api_server_pauses_the_upgrade_and_a_dead_worker_can_be_skipped() {
    on_cluster(AllPurpose, 2, V1_14, async |world| {
        let cp_1 = world.machine("cp-1");
        cp_1.break_image(Some(NEW));
        world.cut_power("worker-2").await;
        request(world, "broken", NEW);
        until_reason(world, "broken", "NodeUnreachable").await;
        world
            .types("kubectl ichor resume broken --skip worker-2")
            .await;

        let is_paused =
            || world.object(OPERATION, "broken").unwrap()["status"]["phase"] == "Paused";
        world.until(15, "the upgrade pauses", is_paused).await;
        until_reason(world, "broken", "ComponentNotReady").await;
        until_unlocked(world).await;
        assert_eq!(configured(world), ["cp-1"]);
        let mut upgraded = cp_1.kubernetes_images();
        upgraded.retain(|_, image| image.ends_with(NEW));
        assert_eq!(
            upgraded.into_keys().collect::<Vec<_>>(),
            [Component::ApiServer]
        );

        cp_1.break_image(None);
        world.restore_power("worker-2").await;
        world.types("kubectl ichor resume broken").await;
        assert_eq!(until_complete(world, "broken").await, ["worker-2"]);
        assert_eq!(configured(world), each_step_once()[..7]);
    });
}

#[test]
fn a_failure_in_the_combined_step_names_its_component() {
    for component in ["kube-controller-manager", "kube-scheduler", "kubelet"] {
        on_cluster(AllPurpose, 0, V1_14, async |world| {
            let cp_1 = world.machine("cp-1");
            cp_1.break_image(Some(&format!("{component}:{NEW}")));
            request(world, "broken", NEW);
            let status = || world.object(OPERATION, "broken").unwrap()["status"].clone();
            world
                .until(25, "the upgrade pauses", || status()["phase"] == "Paused")
                .await;
            let message = status()["message"].to_string();
            assert!(message.contains(&format!("{component} ")), "{message}");
            assert_eq!(configured(world), ["cp-1", "cp-2", "cp-3", "cp-1"]);

            cp_1.break_image(None);
            world.types("kubectl ichor resume broken").await;
            until_complete(world, "broken").await;
            assert_eq!(configured(world), each_step_once()[..6]);
        });
    }
}

#[test]
fn an_unhealthy_control_plane_blocks_the_others_and_cancellation_changes_nothing() {
    on_cluster(AllPurpose, 0, V1_14, async |world| {
        let history = History::record(world, OPERATION).await;
        let etcd_leader = async || {
            talos_client(world, "cp-1")
                .etcd_status()
                .await
                .unwrap()
                .leader
        };
        let leader = etcd_leader().await;
        world.machine("cp-3").hold_api_server(true);
        for (name, version, reason) in [
            ("downgrade", "v1.35.0", "PreflightFailed"),
            ("peer", NEW, "ComponentNotReady"),
        ] {
            request(world, name, version);
            until_reason(world, name, reason).await;
            cancel(world, name).await;
            clock::seconds(1).await;
            let last = history.versions().pop().unwrap();
            assert_eq!(last["metadata"]["name"], name);
            assert_eq!(last["status"]["phase"], "Canceled");
        }
        world.machine("cp-3").hold_api_server(false);
        until_unlocked(world).await;
        assert_eq!(changes(world), [""; 0]);
        assert_eq!(etcd_leader().await, leader);
    });
}

#[test]
fn a_single_node_needs_consent_and_survives_the_loss_of_its_api_server() {
    // Talos 1.13 has the older configuration layout.
    on_cluster(Single, 0, V1_13, async |world| {
        let (before, is_untouched) = (world.machine("cp-1").config(), || {
            configured(world).is_empty()
        });
        world.edit_cluster(
            json!({"kubernetes": {"version": "v1.36.4"}, "rollout": {"paused": true}}),
        );
        stays(world, "a paused cluster is untouched", is_untouched).await;
        world.edit_cluster(json!({"rollout": null}));
        stays(
            world,
            "a cluster without consent is untouched",
            is_untouched,
        )
        .await;

        world.edit_cluster(json!({"rollout": {"allowDowntime": true}}));
        let operation = world.unfinished_operations().remove(0);
        until_complete(world, operation.name()).await;
        assert!(world.journal().contains("the API is down"));
        assert_eq!(configured(world), ["cp-1"; 2]);
        assert_eq!(
            world.machine("cp-1").config(),
            before.replace(OLD, "v1.36.4")
        );
        let events = world.events("APIDowntime").concat();
        assert!(events.contains("talosctl"), "{events}");
    });
}
