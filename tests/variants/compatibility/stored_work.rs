//! The current agent finishes the upgrades and rollouts of 2a6af6d, and keeps its holds.
//!
//! The fixtures contain versions and hashes, so each test starts a new bed.
//!
//! Needs kube-apiserver: it applies the current schemas and defaults to the stored objects.

use ichor_api::operation::OperationPhase;
use ichor_api::{ConditionStatus, TalosOperation};
use ichor_bed::bed::objects::{CLUSTER, NAMESPACE};
use ichor_bed::shared::SharedBed;
use ichor_bed::sim::installer::ImageFault;
use ichor_test_env::compatibility::fixture::{load, upgrade};
use ichor_test_env::compatibility::stored_work::{WORKERS, crash_at};
use ichor_test_env::compatibility::{LOCK, create, object, patch, until_phase};
use ichor_test_env::rollout::{kubectl, until, until_complete, until_reason};
use ichor_test_env::{SOON, TestEnv, patches};
use jiff::Timestamp;
use kube::api::ListParams;
use kube::{Api, ResourceExt as _};
use serde_json::json;

use crate::compatibility::previous::current;

const KUBERNETES: &str = "v1.36.4";
const TALOS_CLUSTER: (&str, &str) = ("TalosCluster", CLUSTER);

fn on_new(bed: &'static SharedBed, test: impl AsyncFnOnce(&TestEnv)) {
    bed.run(async |bed| test(&TestEnv::unrestored(bed).await).await);
}

async fn operations(env: &TestEnv) -> Vec<String> {
    let api: Api<TalosOperation> = Api::namespaced(env.admin.clone(), NAMESPACE);
    let all = api.list(&ListParams::default()).await.unwrap();
    all.iter().map(TalosOperation::name_any).collect()
}

/// Waits for an automatic operation, deletes it, and waits until the cluster has `hold`.
async fn cancel(env: &TestEnv, hold: &str) {
    let exists = async || operations(env).await.pop().ok_or_else(String::new);
    let name = env.wait("an automatic operation", exists).await;
    let is_reported = |o: &TalosOperation| o.status.iter().any(|s| !s.conditions.is_empty());
    until(env, &name, "the agent to report", is_reported).await;
    kubectl(env, &format!("delete talosoperation {name}")).await;
    let is_held = async || {
        let status = json!(env.cluster().await.status);
        status.pointer(hold).map(drop).ok_or(status.to_string())
    };
    env.wait(hold, is_held).await;
    env.until_unlocked().await;
}

/// Starts the current agent, checks that it begins nothing, and ends the hold as `why` advises.
///
/// `code` is the exit code that `why` had for this hold in the release.
async fn is_held_until_resumed(env: &TestEnv, code: i32) {
    let before = (env.changing_calls(), operations(env).await);
    upgrade(env).await;
    env.observed_after(Timestamp::now()).await;
    let is_idle = async || {
        let now = (env.changing_calls(), operations(env).await);
        (now == before).then_some(()).ok_or(format!("{now:?}"))
    };
    env.stays("the work is held", is_idle).await;
    let why = env.kubectl(&["ichor", "why"]).await;
    assert!(
        why.code == code && why.stdout.contains("kubectl ichor resume tcl/demo"),
        "{why:?}"
    );
    kubectl(env, "ichor resume tcl/demo --yes").await;
}

async fn request_kubernetes(env: &TestEnv) {
    let spec = json!({"spec": {"kubernetes": {"version": KUBERNETES}}});
    env.patch_cluster(spec).await;
}

/// Waits for the upgrade, and checks that each machine was configured once in each of its steps.
async fn until_kubernetes_is_upgraded(env: &TestEnv) {
    env.until_cluster("UpToDate", ConditionStatus::True, "VersionsMatch")
        .await;
    let mut steps = ["cp-1", "cp-2", "cp-3"].repeat(2);
    steps.extend(WORKERS);
    let calls: Vec<_> = steps
        .iter()
        .map(|name| format!("ApplyConfiguration of {name}"))
        .collect();
    assert_eq!(env.changing_calls(), calls);
}

#[test]
fn an_automatic_kubernetes_upgrade_of_2a6af6d_finishes() {
    static BED: SharedBed = SharedBed::own(current);
    on_new(&BED, async |env| {
        crash_at(env, "kubernetes-after-call", request_kubernetes(env)).await;
        let [name] = operations(env).await.try_into().unwrap();
        let objects = [
            TALOS_CLUSTER,
            ("TalosOperation", &name),
            ("TalosMachine", "cp-1"),
            LOCK,
        ];
        load(env, "2a6af6d", "kubernetes-upgrade", &objects).await;

        upgrade(env).await;
        until_reason(env, &name, "IchorUpgraded").await;
        assert_eq!(env.changing_calls(), ["ApplyConfiguration of cp-1"]);
        kubectl(env, "ichor resume tcl/demo").await;
        until_kubernetes_is_upgraded(env).await;
        until_phase(env, &name, OperationPhase::Complete).await;
        assert_eq!(operations(env).await, [name]);
    });
}

#[test]
fn a_rolling_reboot_of_2a6af6d_finishes() {
    static BED: SharedBed = SharedBed::own(current);
    on_new(&BED, async |env| {
        let spec = json!({"reboot": {"target": {"machines": WORKERS}}});
        let operation = [object("TalosOperation", "rolling", spec)];
        crash_at(env, "reboot-after-call", create(env, &operation, &[])).await;
        let objects = [
            ("TalosOperation", "rolling"),
            ("TalosMachine", "worker-1"),
            LOCK,
        ];
        load(env, "2a6af6d", "rollout", &objects).await;

        upgrade(env).await;
        until_reason(env, "rolling", "IchorUpgraded").await;
        assert_eq!(env.changing_calls(), ["Reboot of worker-1"]);
        kubectl(env, "ichor resume tcl/demo").await;
        assert_eq!(until_complete(env, "rolling").await, [""; 0]);
        assert_eq!(
            env.changing_calls(),
            ["Reboot of worker-1", "Reboot of worker-2"]
        );
        env.until_cordoned("worker-1", false).await;
    });
}

#[test]
fn an_upgrade_hold_of_2a6af6d_lasts_until_it_is_resumed() {
    static BED: SharedBed = SharedBed::own(current);
    on_new(&BED, async |env| {
        let registry = env.bed.sim().registry();
        registry.set_fault(KUBERNETES, Some(ImageFault::Missing));
        request_kubernetes(env).await;
        cancel(env, "/upgrade/hold").await;
        load(env, "2a6af6d", "upgrade-hold", &[TALOS_CLUSTER]).await;
        registry.set_fault(KUBERNETES, None);

        is_held_until_resumed(env, 4).await;
        until_kubernetes_is_upgraded(env).await;
    });
}

#[test]
fn a_rollout_hold_of_2a6af6d_lasts_until_it_is_resumed() {
    static BED: SharedBed = SharedBed::own(current);
    on_new(&BED, async |env| {
        env.blocked_pod("cp-1").await;
        let automatic =
            json!({"spec": {"configuration": {"reboots": "Automatic", "settle": "1s"}}});
        env.patch_cluster(automatic).await;
        let text = "cluster: {etcd: {extraArgs: {snapshot-count: \"20000\"}}}";
        create(env, &[patch("etcd", "cp-1", text)], &[]).await;
        env.until_cordoned("cp-1", true).await;
        cancel(env, "/rolloutHold").await;
        let leader = json!(env.cluster().await.status)["etcd"]["leader"].take();
        env.until_cordoned("cp-1", false).await;
        let objects = [
            TALOS_CLUSTER,
            ("TalosConfigPatch", "etcd"),
            ("TalosMachine", "cp-1"),
        ];
        load(env, "2a6af6d", "rollout-hold", &objects).await;
        env.free("cp-1").await;

        let mut expected = vec!["ApplyConfiguration of cp-1", "Reboot of cp-1"];
        if leader == "cp-1" {
            expected.insert(1, "EtcdForfeitLeadership of cp-1");
        }
        is_held_until_resumed(env, 0).await;
        patches::until(env, "etcd", "Applied").await;
        assert_eq!(env.changing_calls(), expected);
    });
}

#[test]
fn a_restore_hold_of_2a6af6d_lasts_until_it_is_resumed() {
    static BED: SharedBed = SharedBed::own(current);
    on_new(&BED, async |env| {
        let spec = json!({"node": {"machineRef": {"name": "worker-1"}, "action": "Reboot"}});
        let operation = [object("TalosOperation", "held", spec)];
        env.observed_after(Timestamp::now()).await;
        crash_at(env, "reboot-after-cordon", create(env, &operation, &[])).await;
        for name in &env.voters {
            env.machine_of(name).power_cycle().await;
        }
        env.bed.sim().until_settled(SOON).await.unwrap();
        upgrade(env).await;
        env.until_cluster(
            "Restored",
            ConditionStatus::True,
            "AllControlPlanesRebooted",
        )
        .await;
        until_reason(env, "held", "Restored").await;
        load(
            env,
            "2a6af6d",
            "restore-hold",
            &[TALOS_CLUSTER, ("TalosOperation", "held")],
        )
        .await;

        is_held_until_resumed(env, 4).await;
        until_complete(env, "held").await;
        assert_eq!(env.changing_calls(), ["Reboot of worker-1"]);
    });
}
