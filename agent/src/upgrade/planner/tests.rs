//! Tests when the planner starts an operation, and what holds it.

use ichor_api::conditions::UpgradeReason as Reason;
use ichor_api::operation::OperationPhase;
use ichor_api::upgrade::Component;
use ichor_api::{TalosCluster, TalosMachine, TalosMachineStatus, TalosOperation, names};
use kube::ResourceExt as _;
use serde_json::{from_value, json};

use super::decide::Facts;

struct World {
    cluster: TalosCluster,
    machines: Vec<TalosMachine>,
    operations: Vec<TalosOperation>,
}

impl World {
    fn new(talos: Option<&str>) -> Self {
        let machines = [("cp-1", "controlplane"), ("w-1", "worker")].map(|(name, role)| json!({
            "metadata": {"name": name},
            "spec": {"clusterRef": {"name": "demo"}, "role": role, "approved": true, "address": "192.0.2.1"},
            "status": {"talosVersion": "v1.14.1", "kubernetesVersion": "v1.36.3", "platform": "metal", "installer": {}},
        }));
        Self {
            cluster: from_value(
                json!({"metadata": {"name": "demo", "generation": 1}, "spec": {
                    "controlPlane": {"count": 1}, "kubernetes": {},
                    "talos": {"credentialsSecretRef": {"name": "t"}, "version": talos},
                }}),
            )
            .unwrap(),
            machines: from_value(json!(machines)).unwrap(),
            operations: Vec::new(),
        }
    }

    fn worker(&mut self) -> &mut TalosMachineStatus {
        self.machines[1].status.as_mut().unwrap()
    }

    /// Runs one pass, and returns the reason and the number of operations afterward.
    fn reconcile(&mut self) -> (Option<Reason>, usize) {
        let cluster = self.cluster.clone();
        let check = Facts {
            cluster: &cluster,
            machines: &self.machines,
            operations: &self.operations,
        }
        .decide();
        check.apply(self.cluster.status.get_or_insert_default(), &cluster);
        if let Some(mut operation) = check.start {
            operation.metadata.uid = Some(operation.name_any());
            self.operations.push(*operation);
        }
        (
            check.condition.map(|(reason, _)| reason),
            self.operations.len(),
        )
    }

    fn end(&mut self, phase: OperationPhase) {
        let operation = self.operations.last_mut().unwrap();
        operation.status =
            from_value(json!({"phase": phase, "finishedAt": jiff::Timestamp::now()})).unwrap();
        operation.metadata.finalizers = None;
    }
}

#[test]
fn a_cluster_without_targets_is_never_upgraded_even_with_mixed_versions() {
    let mut world = World::new(None);
    world.worker().set_talos_version("v1.13.9");
    assert!(!world.cluster.upgrade_is_due());
    assert_eq!(world.reconcile(), (None, 0));
    let status = world.cluster.upgrade_status().unwrap();
    assert_eq!(
        (status.talos_version.as_deref(), status.due, &status.hold),
        (Some("v1.13.9"), false, &None)
    );
}

#[test]
fn a_lost_creation_is_repeated_under_the_same_name() {
    let mut world = World::new(Some("v1.14.2"));
    world.reconcile();
    let lost = world.operations.remove(0);
    for _ in 0..2 {
        assert_eq!(world.reconcile(), (Some(Reason::Upgrading), 1));
    }
    assert_eq!(world.operations[0].name_any(), lost.name_any());
}

#[test]
fn a_failed_operation_blocks_until_the_target_changes() {
    let mut world = World::new(Some("v1.14.2"));
    world.reconcile();
    world.end(OperationPhase::Failed);
    assert_eq!(world.reconcile(), (Some(Reason::UpgradeStalled), 1));
    assert!(!world.cluster.upgrade_is_due());
    world.cluster.spec.talos.version = Some("v1.14.3".into());
    assert_eq!(world.reconcile(), (Some(Reason::Upgrading), 2));
}

#[test]
fn a_rollback_outside_ichor_holds_once_and_a_kubernetes_change_does_not_release_it() {
    let mut world = World::new(Some("v1.14.1"));
    assert_eq!(world.reconcile(), (Some(Reason::VersionsMatch), 0));
    world.worker().set_talos_version("v1.14.0");
    assert_eq!(world.reconcile(), (Some(Reason::RolledBack), 0));
    world.cluster.spec.kubernetes.as_mut().unwrap().version = Some("v1.36.4".into());
    world
        .cluster
        .annotations_mut()
        .insert(names::RESUME_UPGRADE.into(), "outdated".into());
    assert_eq!(world.reconcile(), (Some(Reason::RolledBack), 0));
    let token = world.cluster.upgrade_hold().unwrap().token.clone();
    world
        .cluster
        .annotations_mut()
        .insert(names::RESUME_UPGRADE.into(), token);
    assert_eq!(world.reconcile(), (Some(Reason::Upgrading), 1));
    assert_eq!(
        json!(world.operations[0].spec.upgrade),
        json!({"talos": "v1.14.1", "target": {"machines": ["w-1"]}})
    );
}

#[test]
fn a_hold_on_both_components_ends_after_each_target_has_changed() {
    let mut world = World::new(Some("v1.14.2"));
    world.cluster.spec.kubernetes.as_mut().unwrap().version = Some("v1.36.4".into());
    let cluster = world.cluster.clone();
    let status = world
        .cluster
        .status
        .get_or_insert_default()
        .upgrade
        .get_or_insert_default();
    for component in Component::ALL {
        crate::upgrade::hold(
            status,
            &cluster,
            component,
            Reason::UpgradeCanceled,
            String::new(),
        );
    }
    assert_eq!(world.reconcile(), (Some(Reason::UpgradeCanceled), 0));
    world.cluster.spec.talos.version = Some("v1.14.3".into());
    assert_eq!(world.reconcile(), (Some(Reason::UpgradeCanceled), 0));
    world.cluster.spec.kubernetes.as_mut().unwrap().version = Some("v1.36.5".into());
    assert_eq!(world.reconcile(), (Some(Reason::Upgrading), 1));
}

#[test]
fn a_skip_that_an_earlier_release_stored_still_holds_the_kubernetes_upgrade() {
    for (continues, expected) in [
        (false, (Some(Reason::MachineSkipped), 0)),
        (true, (Some(Reason::Upgrading), 1)),
    ] {
        let mut world = World::new(Some("v1.14.1"));
        world.cluster.spec.kubernetes.as_mut().unwrap().version = Some("v1.36.4".into());
        let hold = json!({
            "reason": "MachineSkipped", "message": "", "token": "t", "machines": ["w-1"],
            "targets": [world.cluster.target_id(Component::Talos)], "continues": continues,
        });
        world.cluster.status = from_value(json!({"upgrade": {"hold": hold}})).unwrap();
        assert_eq!(world.reconcile(), expected);
    }
}

#[test]
fn a_rollback_also_stops_the_running_upgrade() {
    let mut world = World::new(Some("v1.14.2"));
    for (version, is_stopped) in [("v1.14.2", false), ("v1.14.1", true)] {
        world.worker().set_talos_version(version);
        world.reconcile();
        assert_eq!(
            world.operations[0].is_superseded(&world.cluster),
            is_stopped
        );
    }
}

#[test]
fn a_restore_or_a_vanished_operation_holds_the_upgrade() {
    let record = json!({"operation": "gone", "uid": "1", "component": "Talos", "requestedAt": "2026-01-01T00:00:00Z"});
    for (status, reason) in [
        (
            json!({"restoreDetection": {"hold": "token"}}),
            Reason::Restored,
        ),
        (
            json!({"upgrade": {"history": [record]}}),
            Reason::UpgradeCanceled,
        ),
    ] {
        let mut world = World::new(Some("v1.14.2"));
        world.cluster.status = from_value(status).unwrap();
        assert!(super::is_pending(&world.cluster, &world.machines));
        assert_eq!(world.reconcile(), (Some(reason), 0));
    }
}

#[test]
fn a_finished_kubernetes_upgrade_is_not_repeated_while_the_status_lags() {
    let mut world = World::new(None);
    world.cluster.spec.kubernetes.as_mut().unwrap().version = Some("v1.36.4".into());
    world.reconcile();
    world.end(OperationPhase::Complete);
    assert_eq!(world.reconcile(), (Some(Reason::Upgrading), 1));
}

/// A changed ID would release every hold when the agent is upgraded.
#[test]
fn target_ids_are_stable() {
    let mut cluster = World::new(Some("v1.14.2")).cluster;
    cluster.spec.upgrades = from_value(
        json!({"installers": [{"target": {"role": "worker"}, "repository": "example.com/i"}]}),
    )
    .unwrap();
    assert_eq!(cluster.target_id(Component::Talos), "talos-ddec80cf");
}
