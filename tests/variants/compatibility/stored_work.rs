//! The current agent finishes the upgrades and rollouts of 2a6af6d, and keeps its holds.
//!
//! The fixtures contain versions and hashes, so each test starts a new bed.

use ichor_api::operation::OperationPhase;
use ichor_api::{ConditionStatus, TalosOperation};
use ichor_bed::bed::objects::{CLUSTER, NAMESPACE};
use ichor_bed::shared::SharedBed;
use ichor_bed::sim::installer::ImageFault;
use ichor_test_env::compatibility::fixture::{load, upgrade};
use ichor_test_env::compatibility::stored_work::{WORKERS, crash_at};
use ichor_test_env::compatibility::{LOCK, create, object, patch, until_phase};
use ichor_test_env::rollout::{kubectl, until, until_complete, until_reason};
use ichor_test_env::{SOON, Stage, patches};
use jiff::Timestamp;
use kube::api::ListParams;
use kube::{Api, ResourceExt as _};
use serde_json::json;

use crate::compatibility::previous::current;

const KUBERNETES: &str = "v1.36.4";
const TALOS_CLUSTER: (&str, &str) = ("TalosCluster", CLUSTER);

fn on_new(bed: &'static SharedBed, test: impl AsyncFnOnce(&Stage)) {
    bed.run(async |bed| test(&Stage::unrestored(bed).await).await);
}

async fn operations(stage: &Stage) -> Vec<String> {
    let api: Api<TalosOperation> = Api::namespaced(stage.admin.clone(), NAMESPACE);
    let all = api.list(&ListParams::default()).await.unwrap();
    all.iter().map(TalosOperation::name_any).collect()
}

/// Waits for an automatic operation, deletes it, and waits until the cluster has `hold`.
async fn cancel(stage: &Stage, hold: &str) {
    let exists = async || operations(stage).await.pop().ok_or_else(String::new);
    let name = stage.wait("an automatic operation", exists).await;
    let is_reported = |o: &TalosOperation| o.status.iter().any(|s| !s.conditions.is_empty());
    until(stage, &name, "the agent to report", is_reported).await;
    kubectl(stage, &format!("delete talosoperation {name}")).await;
    let is_held = async || {
        let status = json!(stage.cluster().await.status);
        status.pointer(hold).map(drop).ok_or(status.to_string())
    };
    stage.wait(hold, is_held).await;
    stage.until_unlocked().await;
}

/// Starts the current agent, checks that it begins nothing, and ends the hold as `why` advises.
///
/// `code` is the exit code that `why` had for this hold in the release.
async fn is_held_until_resumed(stage: &Stage, code: i32) {
    let before = (stage.changing_calls(), operations(stage).await);
    upgrade(stage).await;
    stage.observed_after(Timestamp::now()).await;
    let is_idle = async || {
        let now = (stage.changing_calls(), operations(stage).await);
        (now == before).then_some(()).ok_or(format!("{now:?}"))
    };
    stage.stays("the work is held", is_idle).await;
    let why = stage.kubectl(&["ichor", "why"]).await;
    assert!(
        why.code == code && why.stdout.contains("kubectl ichor resume tcl/demo"),
        "{why:?}"
    );
    kubectl(stage, "ichor resume tcl/demo --yes").await;
}

async fn request_kubernetes(stage: &Stage) {
    let spec = json!({"spec": {"kubernetes": {"version": KUBERNETES}}});
    stage.patch_cluster(spec).await;
}

/// Waits for the upgrade, and checks that each machine was configured once in each step.
async fn until_kubernetes_is_upgraded(stage: &Stage) {
    stage
        .until_cluster("UpToDate", ConditionStatus::True, "VersionsMatch")
        .await;
    let control_planes = ["cp-1", "cp-2", "cp-3"];
    let steps = [
        &control_planes[..],
        &control_planes,
        &control_planes,
        &WORKERS,
    ]
    .concat();
    let calls: Vec<_> = steps
        .iter()
        .map(|name| format!("ApplyConfiguration of {name}"))
        .collect();
    assert_eq!(stage.changing_calls(), calls);
}

#[test]
fn an_automatic_kubernetes_upgrade_of_2a6af6d_finishes() {
    static BED: SharedBed = SharedBed::own(current);
    on_new(&BED, async |stage| {
        crash_at(stage, "kubernetes-after-call", request_kubernetes(stage)).await;
        let [name] = operations(stage).await.try_into().unwrap();
        let objects = [
            TALOS_CLUSTER,
            ("TalosOperation", &name),
            ("TalosMachine", "cp-1"),
            LOCK,
        ];
        load(stage, "2a6af6d", "kubernetes-upgrade", &objects).await;

        upgrade(stage).await;
        until_kubernetes_is_upgraded(stage).await;
        until_phase(stage, &name, OperationPhase::Complete).await;
        assert_eq!(operations(stage).await, [name]);
    });
}

#[test]
fn a_rolling_reboot_of_2a6af6d_finishes() {
    static BED: SharedBed = SharedBed::own(current);
    on_new(&BED, async |stage| {
        let spec = json!({"reboot": {"target": {"machines": WORKERS}}});
        let operation = [object("TalosOperation", "rolling", spec)];
        crash_at(stage, "reboot-after-call", create(stage, &operation, &[])).await;
        let objects = [
            ("TalosOperation", "rolling"),
            ("TalosMachine", "worker-1"),
            LOCK,
        ];
        load(stage, "2a6af6d", "rollout", &objects).await;

        upgrade(stage).await;
        assert_eq!(until_complete(stage, "rolling").await, [""; 0]);
        assert_eq!(
            stage.changing_calls(),
            ["Reboot of worker-1", "Reboot of worker-2"]
        );
        stage.until_cordoned("worker-1", false).await;
    });
}

#[test]
fn an_upgrade_hold_of_2a6af6d_lasts_until_it_is_resumed() {
    static BED: SharedBed = SharedBed::own(current);
    on_new(&BED, async |stage| {
        let registry = stage.bed.sim().registry();
        registry.set_fault(KUBERNETES, Some(ImageFault::Missing));
        request_kubernetes(stage).await;
        cancel(stage, "/upgrade/hold").await;
        load(stage, "2a6af6d", "upgrade-hold", &[TALOS_CLUSTER]).await;
        registry.set_fault(KUBERNETES, None);

        is_held_until_resumed(stage, 4).await;
        until_kubernetes_is_upgraded(stage).await;
    });
}

#[test]
fn a_rollout_hold_of_2a6af6d_lasts_until_it_is_resumed() {
    static BED: SharedBed = SharedBed::own(current);
    on_new(&BED, async |stage| {
        stage.blocked_pod("cp-1").await;
        let automatic =
            json!({"spec": {"configuration": {"reboots": "Automatic", "settle": "1s"}}});
        stage.patch_cluster(automatic).await;
        let text = "cluster: {etcd: {extraArgs: {snapshot-count: \"20000\"}}}";
        create(stage, &[patch("etcd", "cp-1", text)], &[]).await;
        stage.until_cordoned("cp-1", true).await;
        cancel(stage, "/rolloutHold").await;
        stage.until_cordoned("cp-1", false).await;
        let objects = [
            TALOS_CLUSTER,
            ("TalosConfigPatch", "etcd"),
            ("TalosMachine", "cp-1"),
        ];
        load(stage, "2a6af6d", "rollout-hold", &objects).await;
        stage.free("cp-1").await;

        is_held_until_resumed(stage, 0).await;
        patches::until(stage, "etcd", "Applied").await;
        assert_eq!(
            stage.changing_calls(),
            ["ApplyConfiguration of cp-1", "Reboot of cp-1"]
        );
    });
}

#[test]
fn a_restore_hold_of_2a6af6d_lasts_until_it_is_resumed() {
    static BED: SharedBed = SharedBed::own(current);
    on_new(&BED, async |stage| {
        let spec = json!({"node": {"machineRef": {"name": "worker-1"}, "action": "Reboot"}});
        let operation = [object("TalosOperation", "held", spec)];
        stage.observed_after(Timestamp::now()).await;
        crash_at(stage, "reboot-after-cordon", create(stage, &operation, &[])).await;
        for name in &stage.voters {
            stage.machine_of(name).power_cycle().await;
        }
        stage.bed.sim().until_settled(SOON).await.unwrap();
        upgrade(stage).await;
        stage
            .until_cluster(
                "Restored",
                ConditionStatus::True,
                "AllControlPlanesRebooted",
            )
            .await;
        until_reason(stage, "held", "Restored").await;
        load(
            stage,
            "2a6af6d",
            "restore-hold",
            &[TALOS_CLUSTER, ("TalosOperation", "held")],
        )
        .await;

        is_held_until_resumed(stage, 4).await;
        until_complete(stage, "held").await;
        assert_eq!(stage.changing_calls(), ["Reboot of worker-1"]);
    });
}
