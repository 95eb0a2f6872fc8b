//! Verifying that a TalosMachine describes the machine that responds.

mod credentials;
mod duplicates;
mod members;

use ichor_api::{TalosMachine, names};
use ichor_talos::Stage;
use kube::api::{Api, Patch, PatchParams};
use serde_json::json;

use super::advice::{advised, advises_edit, resolve};
use super::operations::most_cordoned;
use super::steps::{assert_mentions, on_workers, prints, recreated, unlocked};
use crate::api::resources::{MACHINE, NODE};
use crate::api::{User, items};
use crate::cases::procedures::remove;
use crate::scenarios::steps::{
    FORWARDER, assert_unchanged, blocked, changes, cordoned, healthy, identity, manifest, ready,
    unmanage, with_workers,
};

#[test]
fn machine_with_the_wrong_role_is_neither_adopted_nor_wiped() {
    with_workers(async |world| {
        unmanage(world, "worker-2");
        let mut spec = manifest(world, "worker-2");
        spec["role"] = "controlplane".into();
        world.create(MACHINE, "worker-2", spec);
        let message = ready(world, "worker-2", "False", "RoleMismatch").await;
        assert!(message.contains("worker"), "{message}");
        remove(world, "worker-2");
        world.gone(MACHINE, "worker-2").await;
        assert_unchanged(world);
        assert_eq!(world.machine("worker-2").now().stage, Stage::Running);
    });
}

#[test]
fn reset_reaches_the_verified_machine_even_if_its_address_is_rerouted() {
    with_workers(async |world| {
        // After the intent is recorded, only the first connection reaches the right machine.
        let mut connections = 0;
        world.route(move |world, host| {
            (host == FORWARDER).then(|| {
                let machine = world.object(MACHINE, "worker-1");
                let is_intended = machine.is_some_and(|m| !m["status"]["intent"].is_null());
                let is_due = is_intended && world.calls("Reset").is_empty();
                connections = if is_due { connections + 1 } else { 0 };
                let name = if connections > 1 {
                    "worker-2"
                } else {
                    "worker-1"
                };
                world.machine(name).address()
            })
        });
        world.edit(MACHINE, "worker-1", json!({"spec": {"address": FORWARDER}}));
        remove(world, "worker-1");
        world.gone(MACHINE, "worker-1").await;
        assert_eq!(changes(world), ["Reset of worker-1"]);
    });
}

#[test]
fn machines_sharing_a_hardware_uuid_are_distinct_once_both_respond() {
    with_workers(async |world| {
        let uuid = world.machine("worker-1").hardware_uuid.as_str();
        world.cut_power("worker-1").await;
        world.machine("worker-2").tell_hardware_uuid(Some(uuid));
        world.annotate(MACHINE, "worker-2", names::ACCEPT_HARDWARE, uuid);
        // worker-2 could be worker-1 after a wipe and reinstall.
        let message = ready(world, "worker-2", "False", "DuplicateMachine").await;
        for part in ["default/worker-1 ", "meta write 0x0f"] {
            assert!(message.contains(part), "{message}");
        }
        world.restore_power("worker-1").await;
        healthy(world, "worker-1").await;
        healthy(world, "worker-2").await;
        remove(world, "worker-1");
        world.gone(MACHINE, "worker-1").await;
        assert_eq!(changes(world), ["Reset of worker-1"]);
    });
}

#[test]
fn missing_hardware_uuid_is_reported_and_blocks_the_removal() {
    with_workers(async |world| {
        let machine = world.machine("worker-1");
        machine.tell_hardware_uuid(Some("00000000-0000-0000-0000-000000000000"));
        // As if the machine had been adopted without a UUID.
        let unrecorded = json!({"status": {"identity": {"hardwareUUID": null}}});
        world.edit(MACHINE, "worker-1", unrecorded);
        let message = ready(world, "worker-1", "True", "NoHardwareUUID").await;
        assert!(message.contains("talosctl -n"), "{message}");
        let write = format!(
            "talosctl -n {} meta write 0x0f \"$(uuidgen)\"",
            machine.address()
        );
        assert_eq!(advised(world, "worker-1", "NoHardwareUUID").await, write);
        remove(world, "worker-1");
        let message = blocked(world, "worker-1", "NoHardwareUUID").await;
        assert!(message.contains("meta write 0x0f"), "{message}");
        assert_eq!(advised(world, "worker-1", "NoHardwareUUID").await, write);
        cordoned(world, "worker-1", false).await;
        assert_unchanged(world);
        // Simulate `talosctl meta write`.
        machine.tell_hardware_uuid(Some("11111111-2222-3333-4444-555555555555"));
        world.gone(MACHINE, "worker-1").await;
        assert_eq!(changes(world), ["Reset of worker-1"]);
    });
}

#[test]
fn steps_forged_before_a_removal_are_discarded() {
    on_workers(3, async |world| {
        let then = "2001-01-01T00:00:00Z";
        let step = |name| json!({"name": name, "startedAt": then, "finishedAt": then});
        let steps = ["Lock", "Check", "Drain", "LeaveEtcd", "Reset", "Confirm"].map(step);
        let forged = json!({
            "step": "Finish", "steps": steps, "confirmed": true, "wiped": ["STATE"],
            "lastWorkerWaivedBy": "somebody",
        });
        world.edit(MACHINE, "worker-1", json!({"status": {"removal": forged}}));
        let is_discarded = || {
            let removal = &world.object(MACHINE, "worker-1").unwrap()["status"]["removal"];
            // Another component legitimately writes this field before the removal.
            assert_eq!(removal["lastWorkerWaivedBy"], "somebody");
            removal["step"].is_null()
                && items(&removal["steps"]).is_empty()
                && items(&removal["wiped"]).is_empty()
        };
        world.until(5, "the steps are gone", is_discarded).await;
        remove(world, "worker-1");
        world.gone(MACHINE, "worker-1").await;
        assert_eq!(changes(world), ["Reset of worker-1"]);

        // Only an administrator can write a status, and nonsense in it skips no step either.
        let nonsense = json!({"status": {
            "removal": {"step": "Dance", "steps": [step("Dance")]},
            "drain": {"total": -5, "remaining": 99, "pods": []},
            "conditions": [{
                "type": "Removal", "status": "True", "reason": "Finish", "message": "done",
                "lastTransitionTime": then,
            }],
        }});
        let editor: Api<TalosMachine> =
            Api::namespaced(world.api.client_of(User::Editor, || true), "default");
        let (params, patch) = (PatchParams::default(), Patch::Merge(&nonsense));
        let refusal = editor.patch_status("worker-2", &params, &patch).await;
        assert_mentions(&refusal.unwrap_err().to_string(), &["forbidden"]);
        world.edit(MACHINE, "worker-2", nonsense);
        remove(world, "worker-2");
        world.gone(MACHINE, "worker-2").await;
        assert_eq!(changes(world)[1..], ["Reset of worker-2"]);
        assert_eq!(world.machine("worker-2").now().stage, Stage::Maintenance);
    });
}

#[test]
fn forged_intent_delays_the_removal_until_it_is_resolved() {
    with_workers(async |world| {
        let forged = json!({
            "step": "Reset", "operation": "nobody knows", "instance": "",
            "deadline": "2001-01-01T00:00:00Z", "deadlineSeconds": 1,
            "nodeID": identity(world, "worker-1")["nodeID"],
            "bootID": world.machine("worker-1").now().boot_id,
        });
        world.edit(MACHINE, "worker-1", json!({"status": {"intent": forged}}));
        remove(world, "worker-1");
        // A reset may be in progress, so the agent sends none until it has ruled that out.
        super::steps::condition(
            world,
            MACHINE,
            "worker-1",
            ["Removal", "True", "Confirm"],
            "",
        )
        .await;
        assert_unchanged(world);
        world.gone(MACHINE, "worker-1").await;
        assert_eq!(world.calls("Reset").len(), 1);
    });
}

#[test]
fn identity_mismatch_blocks_the_removal_until_the_address_is_corrected() {
    on_workers(2, async |world| {
        // DHCP gives worker-1 another address, and its old one to worker-2.
        let [one, two] = ["worker-1", "worker-2"].map(|name| world.machine(name));
        let old = one.address();
        one.change_address(world.sim.spare_address()).await.unwrap();
        two.change_address(old).await.unwrap();
        assert_mentions(
            &ready(world, "worker-1", "False", "IdentityMismatch").await,
            &[&one.hardware_uuid, &two.hardware_uuid],
        );
        remove(world, "worker-1");
        assert_mentions(
            &blocked(world, "worker-1", "IdentityMismatch").await,
            &[&two.hardware_uuid, "spec.address"],
        );
        advises_edit(world, "worker-1", "IdentityMismatch").await;
        unlocked(world).await;
        assert_eq!(most_cordoned(world), 0);
        assert_eq!(
            identity(world, "worker-1")["hardwareUUID"],
            one.hardware_uuid
        );
        assert_unchanged(world);
        for machine in [one, two] {
            let patch = json!({"spec": {"address": machine.address()}});
            world
                .types(&format!("kubectl patch tm {} -p '{patch}'", machine.name))
                .await;
        }
        world.gone(MACHINE, "worker-1").await;
        assert_eq!(changes(world), ["Reset of worker-1"]);
        healthy(world, "worker-2").await;
    });
}

#[test]
fn wrong_node_name_is_detected() {
    on_workers(3, async |world| {
        let rename = |node: Option<&str>| {
            let patch = json!({"spec": {"nodeName": node}});
            format!("kubectl patch tm worker-1 -p '{patch}'")
        };
        let parts = ["denied", "spec.nodeName", "TalosMachine worker-2"];
        prints(world, &rename(Some("worker-2")), 1, &parts).await;

        // No TalosMachine claims this Node, so only the Talos API reveals the mismatch.
        unmanage(world, "worker-3");
        world.types(&rename(Some("worker-3"))).await;
        assert_mentions(
            &ready(world, "worker-1", "False", "IdentityMismatch").await,
            &["spec.nodeName", "worker-1"],
        );
        remove(world, "worker-1");
        assert_mentions(
            &blocked(world, "worker-1", "NodeUnknown").await,
            &["spec.nodeName"],
        );
        let before = world.object(MACHINE, "worker-1").unwrap();
        assert_mentions(
            &resolve(world, "worker-1", "NodeUnknown").await,
            &["ichor cancel"],
        );
        recreated(world, &before).await;
        advises_edit(world, "worker-1", "IdentityMismatch").await;
        world.types(&rename(None)).await;
        healthy(world, "worker-1").await;
        assert!(world.object(NODE, "worker-3").is_some());
        assert_eq!(most_cordoned(world), 0);
        assert_unchanged(world);
    });
}
