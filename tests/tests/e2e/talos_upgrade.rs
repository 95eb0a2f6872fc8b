//! Tests the installation of Talos by `upgrade` and `rollback` operations.

mod daemon_sets;
mod failures;
mod installers;
mod interruptions;

use std::sync::atomic::{AtomicU32, Ordering};

use ichor_api::TalosOperation;
use ichor_api::installation::{Installation, InstallationState};
use ichor_api::operation::OperationPhase;
use ichor_talos::ApplyMode;
use ichor_tests::bed::BedOptions;
use ichor_tests::bed::objects::{CLUSTER, NAMESPACE};
use ichor_tests::shared::SharedBed;
use ichor_tests::sim::installer::ImageFault;
use k8s_openapi::api::core::v1::Node;
use kube::api::PostParams;
use kube::{Api, ResourceExt as _};
use serde_json::{Value, json};

use crate::common::{self, History, SOON, Stage};
use crate::in_cluster::single_node::on_single_node;
use crate::rollout::{kubectl, until_complete, until_reason};

const WORKER: &str = "worker-1";

/// Only one test changes the minor version. The others work with either.
static BED: SharedBed = SharedBed::slow(options);

fn options() -> BedOptions {
    let mut options = BedOptions {
        talos: "1.13".to_owned(),
        ..common::options()
    };
    options.agent_args.extend(
        [
            "--return-wait=5m",
            "--hold-after=10m",
            "--reset-not-started=5m",
            "--install-deadline=45s",
        ]
        .map(str::to_owned),
    );
    options
}

fn on_bed(test: impl AsyncFnOnce(&Stage)) {
    BED.run(async |bed| {
        let mut stage = Stage::unrestored(bed).await;
        // One wait can cover the upgrade of every machine.
        stage.patience = SOON * 3;
        test(&stage).await;
    });
}

/// A patch release of the machine's minor version that no test has used.
fn new_version(stage: &Stage, machine: &str) -> String {
    static PATCH: AtomicU32 = AtomicU32::new(100);
    let running = stage.machine_of(machine).system().version;
    format!(
        "{}.{}",
        running.rsplit_once('.').unwrap().0,
        PATCH.fetch_add(1, Ordering::Relaxed)
    )
}

/// Creates an operation, and returns its name.
async fn create(stage: &Stage, mut spec: Value) -> String {
    spec["clusterRef"] = json!({"name": CLUSTER});
    let operation =
        serde_json::from_value(json!({"metadata": {"generateName": "test-"}, "spec": spec}))
            .unwrap();
    let api: Api<TalosOperation> = Api::namespaced(stage.admin.clone(), NAMESPACE);
    api.create(&PostParams::default(), &operation)
        .await
        .unwrap()
        .name_any()
}

async fn upgrade(stage: &Stage, machines: &[&str], version: &str) -> String {
    create(
        stage,
        json!({"upgrade": {"talos": version, "target": {"machines": machines}}}),
    )
    .await
}

async fn rollback(stage: &Stage, machine: &str) -> String {
    create(
        stage,
        json!({"rollback": {"target": {"machines": [machine]}}}),
    )
    .await
}

async fn cancel(stage: &Stage, name: &str) {
    kubectl(stage, &format!("delete talosoperation {name}")).await;
}

async fn resume(stage: &Stage, name: &str) {
    kubectl(stage, &format!("ichor resume {name}")).await;
}

fn set_fault(stage: &Stage, part: &str, fault: Option<ImageFault>) {
    stage.bed.sim().registry().set_fault(part, fault);
}

fn receivers(stage: &Stage, method: &str) -> Vec<String> {
    stage
        .calls_of(method)
        .into_iter()
        .map(|call| call.node)
        .collect()
}

fn was_cordoned(nodes: &History<Node>) -> bool {
    nodes
        .versions()
        .into_iter()
        .any(|node| node.spec.unwrap().unschedulable == Some(true))
}

async fn until_record(
    stage: &Stage,
    machine: &str,
    holds: impl Fn(&Installation) -> bool,
) -> Installation {
    let check = async || {
        let record = stage.machine(machine).await.installation().cloned();
        record.clone().filter(&holds).ok_or(format!("{record:?}"))
    };
    stage.wait("the installation record", check).await
}

/// Waits until the operation has paused for the worker's installation, and has released the cluster.
async fn until_paused(stage: &Stage, name: &str, reason: &str) -> Installation {
    assert_eq!(
        until_reason(stage, name, reason).await.phase(),
        OperationPhase::Paused
    );
    stage.until_cordoned(WORKER, false).await;
    stage.until_unlocked().await;
    until_record(stage, WORKER, |record| record.reported).await
}

/// Checks that one installer run and one power cycle have brought the machine to `version`.
async fn assert_upgraded_once(stage: &Stage, machine: &str, version: &str) {
    let node = stage.machine_of(machine);
    let runs = node.installations();
    assert_eq!(
        runs.iter().filter(|image| image.ends_with(version)).count(),
        1,
        "{runs:?}"
    );
    assert_eq!(node.system().version, version);
    assert_ne!(
        node.boot_slots()[1].version,
        version,
        "the previous version was overwritten"
    );
    let reboots = stage
        .calls_of("Reboot")
        .into_iter()
        .filter(|call| call.node == machine);
    assert_eq!(
        reboots
            .map(|call| call.request["mode"].clone())
            .collect::<Vec<_>>(),
        ["POWERCYCLE"]
    );
    let status = stage.machine(machine).await.status.unwrap();
    assert_eq!(status.talos_version.as_deref(), Some(version));
    assert_eq!(
        status.installation.unwrap().state,
        InstallationState::Booted
    );
    stage.until_cordoned(machine, false).await;
}

/// Removes the kubelet's image from the machine's configuration.
fn omit_kubelet_image(stage: &Stage, machine: &str) {
    let node = stage.machine_of(machine);
    let config = node.config();
    let omitted: String = config
        .split_inclusive('\n')
        .filter(|line| !line.contains("/kubelet:v"))
        .collect();
    assert_ne!(omitted, config);
    node.reconfigure(omitted, ApplyMode::Now);
}

#[test]
fn a_minor_upgrade_pulls_first_keeps_each_image_and_cannot_be_rolled_back_below_etcd() {
    on_bed(async |stage| {
        let (worker, schematic) = (stage.machine_of(WORKER), "c".repeat(64));
        worker.edit_system(|system| {
            (system.schematic, system.platform, system.secure_boot) =
                (Some(schematic.clone()), "aws".to_owned(), true);
            system.signed = true;
        });
        worker.power_cycle().await;
        let is_reported = async || {
            let facts = stage.machine(WORKER).await.installer_facts().cloned();
            facts
                .filter(|facts| facts.secure_boot)
                .ok_or_else(|| "no Secure Boot".to_owned())
        };
        assert_eq!(
            stage.wait("the new facts", is_reported).await.schematic,
            Some(schematic.clone())
        );
        omit_kubelet_image(stage, WORKER);
        stage
            .patch_cluster(json!({"spec": {"upgrades": {"backup": "Skip"}}}))
            .await;
        let (before, nodes) = (worker.system(), History::record(stage.nodes()).await);

        // Only a worker's image is missing, but no control plane starts.
        set_fault(stage, &schematic, Some(ImageFault::Missing));
        let name = create(stage, json!({"upgrade": {"talos": "v1.14.1"}})).await;
        let blocked = until_reason(stage, &name, "InstallerUnavailable").await;
        assert!(!was_cordoned(&nodes));
        assert_eq!(stage.lock_holder().await, None);
        let order: Vec<_> = blocked
            .status
            .unwrap()
            .machines
            .into_iter()
            .map(|m| m.name)
            .collect();
        assert_eq!(order[3..], [WORKER, "worker-2"]);

        set_fault(stage, &schematic, None);
        assert_eq!(until_complete(stage, &name).await, [""; 0]);
        assert_eq!(receivers(stage, "Upgrade"), order);
        for machine in &order {
            assert_upgraded_once(stage, machine, "v1.14.1").await;
        }
        let image = format!("factory.talos.dev/aws-installer-secureboot/{schematic}:v1.14.1");
        assert_eq!(worker.installations().last(), Some(&image));
        assert!(worker.config().contains("/kubelet:v1.36."));
        assert_eq!(receivers(stage, "ApplyConfiguration"), [WORKER]);

        let name = rollback(stage, "cp-1").await;
        until_reason(stage, &name, "EtcdDowngrade").await;
        cancel(stage, &name).await;
        assert_eq!(receivers(stage, "Upgrade"), order);

        // talos#9088: unlike Talos' own rollback, the installer rejects a configuration that it cannot read.
        let config = worker.config();
        worker.reconfigure(format!("{config}---\napiVersion: v1alpha1\nkind: SysctlConfig\nparams:\n    vm.swappiness: \"1\"\n"), ApplyMode::Now);
        let (boot_id, name) = (worker.now().boot_id, rollback(stage, WORKER).await);
        until_paused(stage, &name, "InstallFailed").await;
        assert_eq!(worker.now().boot_id, boot_id);
        worker.reconfigure(config, ApplyMode::Now);
        resume(stage, &name).await;
        until_complete(stage, &name).await;
        assert_eq!(worker.system(), before);

        assert_eq!(
            until_complete(stage, &rollback(stage, WORKER).await).await,
            [WORKER]
        );
        assert_eq!(worker.system(), before);
        until_complete(stage, &upgrade(stage, &[WORKER], "v1.14.1").await).await;
    });
}

/// tuppr#65
#[test]
fn a_single_node_upgrades_under_its_own_agent_only_with_allow_downtime() {
    on_single_node(async |stage| {
        let (version, nodes) = (
            new_version(stage, "cp-1"),
            History::record(stage.nodes()).await,
        );
        stage
            .patch_cluster(json!({"spec": {"talos": {"version": version}}}))
            .await;
        let is_untouched = async || {
            stage
                .calls_of("Upgrade")
                .is_empty()
                .then_some(())
                .ok_or_else(|| "installed".to_owned())
        };
        stage.stays("nothing is installed", is_untouched).await;

        stage
            .patch_cluster(json!({"spec": {"rollout": {"allowDowntime": true}}}))
            .await;
        let planned = async || {
            let mut operations = stage.history.operations.versions().into_iter();
            operations
                .find(TalosOperation::installs_talos)
                .ok_or_else(|| "none".to_owned())
        };
        until_complete(
            stage,
            &stage.wait("an upgrade operation", planned).await.name_any(),
        )
        .await;
        assert_upgraded_once(stage, "cp-1", &version).await;
        assert!(!was_cordoned(&nodes));
        stage
            .bed
            .agents()
            .unwrap()
            .wait_ready(2, SOON)
            .await
            .unwrap();
        stage
            .patch_cluster(json!({"spec": {"talos": {"version": null}, "rollout": null}}))
            .await;
        cancel(stage, "--all").await;
    });
}

#[test]
#[ignore = "make proof: needs the log of Talos reads"]
fn an_unchanged_machine_is_not_asked_for_its_image_again() {
    on_bed(async |stage| {
        until_complete(
            stage,
            &upgrade(stage, &[WORKER], &new_version(stage, WORKER)).await,
        )
        .await;
        let reads = |kind: &str| {
            stage
                .calls_of("Get")
                .iter()
                .filter(|call| call.node == WORKER && call.request["type"] == kind)
                .count()
        };
        let mut counts = Vec::new();
        for _ in 0..2 {
            let probes = reads("Identities.cluster.talos.dev");
            let is_probed = async || {
                (reads("Identities.cluster.talos.dev") > probes + 2)
                    .then_some(())
                    .ok_or_else(String::new)
            };
            stage.wait("three more probes", is_probed).await;
            counts.push(reads("SecurityStates.talos.dev"));
        }
        assert_eq!(counts[0], counts[1]);
    });
}
