//! Operations that a webhook of an earlier release admitted, and finalizers that users add.

use ichor_api::names;
use serde_json::{Value, json};

use super::scenario;
use crate::api::resources::OPERATION;
use crate::world::Topology::Dedicated;
use crate::world::World;

/// Creates an operation with Ichor's finalizer, as any editor can.
fn create(world: &World, name: &str, annotations: &Value, mut spec: Value) {
    spec["clusterRef"] = json!({"name": "demo"});
    let finalizers = [names::OPERATION_FINALIZER];
    let metadata = json!({"name": name, "annotations": annotations, "finalizers": finalizers});
    let operation = json!({"metadata": metadata, "spec": spec});
    world.api.create(OPERATION, "default", operation);
}

fn installer(world: &World) -> Value {
    let version = world.machine("worker-1").system().version;
    let image = format!("factory.test/metal-installer/{}:{version}", "d".repeat(64));
    json!({"upgrade": {"image": image, "target": {"machines": ["worker-1"]}}})
}

#[test]
fn a_privileged_operation_without_a_record_changes_nothing() {
    scenario(Dedicated, async |world| {
        world.api.settings().records_admissions = false;
        world.edit_cluster(json!({"talos": {"version": world.machine("cp-1").system().version}}));
        let node =
            json!({"machineRef": {"name": "worker-1"}, "action": "Reboot", "override": true});
        let rollback = json!({"rollback": {"target": {"machines": ["worker-1"]}}});
        let operations = [
            ("up", json!({}), installer(world)),
            ("marked", json!({names::AUTOMATIC: "x"}), installer(world)),
            ("back", json!({}), rollback),
            ("forced", json!({}), json!({"node": node})),
        ];
        for (name, annotations, spec) in &operations {
            create(world, name, annotations, spec.clone());
        }
        for (name, ..) in operations {
            assert!(world.end_of(name).await.contains("no admission record"));
            let operation = world.object(OPERATION, name).unwrap();
            assert_eq!(operation.reason("Failed"), "NotActedOn");
            world.api.delete(OPERATION, &operation, false);
            world.gone(OPERATION, name).await;
        }
        assert_eq!(world.changing_requests().len(), 0);
        assert_eq!(world.cluster()["status"]["upgrade"]["hold"], Value::Null);
    });
}

#[test]
fn history_names_the_user_of_an_operation_if_the_webhook_has_recorded_one() {
    scenario(Dedicated, async |world| {
        world.api.settings().records_admissions = false;
        create(world, "up", &json!({}), installer(world));
        world.edit(
            OPERATION,
            "up",
            json!({"status": {"admission": {"machineUID": "", "requestedBy": "alice"}}}),
        );
        assert!(world.end_of("up").await.starts_with("Complete"));
        let node = json!({"machineRef": {"name": "worker-2"}, "action": "Reboot"});
        world.create(OPERATION, "plain", json!({"node": node}));
        assert!(world.end_of("plain").await.starts_with("Complete"));

        // The record of an upgrade outlives its operation.
        let upgrade = world.object(OPERATION, "up").unwrap();
        world.api.delete(OPERATION, &upgrade, false);
        world.gone(OPERATION, "up").await;
        let history = world.types("kubectl ichor history").await;
        for (kind, user) in [("Talos", "requested by alice"), ("reboot", "<none>")] {
            let row = history.lines().find(|row| row.contains(kind));
            assert!(row.is_some_and(|row| row.contains(user)), "{history}");
        }
    });
}

#[test]
fn a_privileged_operation_that_began_without_a_record_finishes() {
    scenario(Dedicated, async |world| {
        create(world, "up", &json!({}), installer(world));
        world.reach("after-Install", "worker-1").await;
        world.edit(OPERATION, "up", json!({"status": {"admission": null}}));
        assert!(world.end_of("up").await.starts_with("Complete"));
    });
}

#[test]
fn a_finalizer_does_not_block_the_deletion_of_a_backup_operation() {
    scenario(Dedicated, async |world| {
        create(world, "backup", &json!({}), json!({"etcdSnapshot": {}}));
        world.end_of("backup").await;
        let operation = world.object(OPERATION, "backup").unwrap();
        world.api.delete(OPERATION, &operation, false);
        world.gone(OPERATION, "backup").await;
    });
}

#[test]
fn storage_waivers_on_the_cluster_are_audited() {
    super::steps::on_workers(0, async |world| {
        for (waiver, detail) in [
            ("skip-storage-wait=true", "StorageWaitSkipped"),
            ("ignore-storage=shop/data", "shop/data"),
        ] {
            world
                .types(&format!(
                    "kubectl annotate tcl demo ichor.maesh.dev/{waiver}"
                ))
                .await;
            world
                .until(1, "the waiver is recorded", || {
                    world.cluster()["status"]["audit"]
                        .to_string()
                        .contains(detail)
                })
                .await;
        }
    });
}
