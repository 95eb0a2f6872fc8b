//! One commit raises both versions and changes the configuration.
//!
//! Needs Git: a sync applies the commit, while real controllers keep a Deployment available.

use std::collections::BTreeSet;
use std::time::Duration;

use ichor_api::operation::OperationPhase;
use ichor_bed::backups::Backups;
use ichor_bed::bed::objects::{CLUSTER, NAMESPACE};
use ichor_bed::bed::{Bed, BedOptions, EtcdMode};
use ichor_bed::gitops::{BRANCH, Manager};
use ichor_bed::shared::SharedBed;
use ichor_bed::writes::Writes;
use ichor_test_env::{History, SOON, TestEnv, WORK, patches};
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{ListParams, PostParams};
use kube::{Api, ResourceExt as _};
use serde_json::json;

use super::{created, installations, kubectl, until};

const REPLICAS: usize = 4;

static SMALL: SharedBed = SharedBed::own(|| options(1, 2));
static LARGE: SharedBed = SharedBed::own(|| BedOptions {
    etcd: EtcdMode::Shared,
    ..options(3, 5)
});

fn options(control_planes: usize, workers: usize) -> BedOptions {
    // Git declares one of the workers.
    let mut options = BedOptions {
        control_planes,
        workers: workers - 1,
        talos: "1.13".to_owned(),
        gitops: Manager::Flux,
        ..ichor_test_env::options()
    };
    options.agent_args.extend(super::PATIENT.map(str::to_owned));
    options
}

#[test]
fn one_commit_upgrades_and_configures_a_small_cluster() {
    SMALL.run(async |bed| Box::pin(upgrade(bed, 1)).await);
}

#[test]
fn one_commit_upgrades_eight_machines_without_a_failed_write() {
    LARGE.run(async |bed| {
        let writes = Writes::start(
            bed.client("admin").await.unwrap(),
            Duration::from_millis(100),
        );
        Box::pin(upgrade(bed, 3)).await;
        let tally = writes.finish().await.unwrap();
        println!("{tally:?}");
        assert!(tally.total > 0 && tally.failed.is_empty());
    });
}

async fn upgrade(bed: &'static Bed, control_planes: usize) {
    let mut env = TestEnv::unrestored(bed).await;
    env.patience = SOON * 5;
    let _backups = Backups::enable(bed).await.unwrap();
    let pods = deploy(&env).await;
    env.wait("the machines to report what they run", async || {
        let ran = env
            .kubectl(&["ichor", "plan", "upgrade", "--talos=v1.14.1", "-o=json"])
            .await;
        let plan: serde_json::Value = serde_json::from_str(&ran.stdout).map_err(|_| ran.stderr)?;
        (plan["blockers"] == json!([]))
            .then_some(())
            .ok_or(ran.stdout)
    })
    .await;
    assert_eq!(created(&env), [""; 0]);

    commit(&env, control_planes == 1).await;
    kubectl(&env, 0, "ichor upgrade -w").await;
    for name in ["sysctl", "etcd"] {
        patches::until(&env, name, "Applied").await;
    }
    until(&env, "VersionsMatch").await;
    kubectl(&env, 0, "ichor history").await;
    let columns = kubectl(&env, 0, "get tcl").await;
    assert!(columns.contains("v1.14.1") && columns.contains("v1.37.0"));

    let machines = env.machines().list(&ListParams::default()).await.unwrap();
    for machine in machines.iter().filter(|m| m.spec.approved) {
        let name = machine.name_any();
        let node = env.machine_of(&name);
        assert_eq!(
            (node.system().version.as_str(), installations(&env, [&name])),
            ("v1.14.1", [1]),
            "{name}"
        );
        assert!(
            node.kubernetes_images()
                .values()
                .all(|image| image.ends_with(":v1.37.0")),
            "{name}"
        );
        let setting = if machine.is_control_plane() {
            "snapshot-count"
        } else {
            "vm.dirty_ratio"
        };
        assert!(node.active_config().contains(setting), "{name}");
        env.until_cordoned(&name, false).await;
    }
    let mut order = created(&env);
    order.dedup();
    assert_eq!(
        order,
        [
            "talos-v1.14.1",
            "upgrade-backup",
            "kubernetes-v1.37.0",
            "upgrade-backup",
            "configuration"
        ]
    );
    assert_backups_came_first(&env, control_planes);
    assert_eq!(fewest_ready(&pods), REPLICAS - 1);
}

async fn commit(env: &TestEnv, allow_downtime: bool) {
    let mut spec = json!(env.cluster().await.spec);
    spec["talos"]["version"] = json!("v1.14.1");
    spec["kubernetes"]["version"] = json!("v1.37.0");
    spec["workers"] = json!({"maxUnavailable": 2});
    spec["rollout"] = json!({"allowDowntime": allow_downtime});
    spec["configuration"] = json!({"reboots": "Automatic"});
    let documents = [
        json!({"apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosCluster", "metadata": {"name": CLUSTER}, "spec": spec}),
        json!(patches::patch(
            "sysctl",
            "worker",
            "machine: {sysctls: {vm.dirty_ratio: \"15\"}}"
        )),
        json!(patches::patch(
            "etcd",
            "controlplane",
            "cluster: {etcd: {extraArgs: {snapshot-count: \"20000\"}}}"
        )),
    ];
    let documents = documents.map(|mut document| {
        document["metadata"]["namespace"] = json!(NAMESPACE);
        document.to_string()
    });
    let (git, text) = (env.bed.gitops().unwrap(), documents.join("\n---\n"));
    git.host()
        .repository(|r| r.write(BRANCH, "clusters/demo/cluster.yaml", Some(text.as_bytes())));
    git.sync().await.unwrap();
}

/// Runs a Deployment whose PodDisruptionBudget allows one eviction at a time.
async fn deploy(env: &TestEnv) -> History<Pod> {
    let deployment = json!({"metadata": {"name": "shop"}, "spec": {
        "replicas": REPLICAS, "selector": {"matchLabels": {"app": "shop"}},
        "template": {"metadata": {"labels": {"app": "shop"}}, "spec": {"terminationGracePeriodSeconds": 1, "containers": [{"name": "shop", "image": "shop"}]}},
    }});
    let api: Api<Deployment> = Api::namespaced(env.admin.clone(), WORK);
    api.create(
        &PostParams::default(),
        &serde_json::from_value(deployment).unwrap(),
    )
    .await
    .unwrap();
    kubectl(env, 0, &format!("rollout status deployment/shop -n {WORK}")).await;
    env.budget("shop", "shop", i32::try_from(REPLICAS - 1).unwrap())
        .await;
    History::record(env.pods()).await
}

/// The lowest number of pods that had become Ready and were not yet evicted. A pod that only loses
/// its readiness, because a slow simulated kubelet missed its heartbeat, was not disrupted.
fn fewest_ready(pods: &History<Pod>) -> usize {
    let mut ready = BTreeSet::new();
    let counts = pods.versions().into_iter().map(|pod| {
        let mut conditions = pod
            .status
            .iter()
            .flat_map(|s| s.conditions.iter().flatten());
        if pod.metadata.deletion_timestamp.is_some() {
            ready.remove(&pod.name_any());
        } else if conditions.any(|c| c.type_ == "Ready" && c.status == "True") {
            ready.insert(pod.name_any());
        }
        ready.len()
    });
    counts.skip(REPLICAS).min().unwrap()
}

/// Replays the operations in the order in which etcd stored their changes.
fn assert_backups_came_first(env: &TestEnv, control_planes: usize) {
    let mut verified = BTreeSet::new();
    for operation in env.history.operations.versions() {
        let Some(status) = &operation.status else {
            continue;
        };
        if status.backup.is_some() && operation.phase() == OperationPhase::Complete {
            verified.insert(
                operation
                    .annotation(ichor_api::names::AUTOMATIC)
                    .unwrap()
                    .to_owned(),
            );
        }
        let started = status
            .machines
            .iter()
            .filter(|m| m.started_at.is_some())
            .count();
        if operation.spec.upgrade.is_some() && started > 0 {
            let which = if started < control_planes {
                "first"
            } else {
                "last"
            };
            assert!(
                verified.contains(&format!("backup-{which}-{}", operation.uid().unwrap())),
                "{status:?}"
            );
        }
    }
    assert_eq!(verified.len(), 2 * control_planes.min(2));
}
