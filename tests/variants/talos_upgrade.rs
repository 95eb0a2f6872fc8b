//! Tests the installation of Talos by `upgrade` and `rollback` operations.

use std::sync::atomic::{AtomicU32, Ordering};

use ichor_api::TalosOperation;
use ichor_bed::bed::BedOptions;
use ichor_bed::bed::objects::{CLUSTER, NAMESPACE};
use ichor_bed::shared::SharedBed;
use ichor_test_env::rollout::until_complete;
use ichor_test_env::{SOON, TestEnv};
use kube::api::PostParams;
use kube::{Api, ResourceExt as _};
use serde_json::{Value, json};

const WORKER: &str = "worker-1";

/// Only one test changes the minor version. The others work with either.
static BED: SharedBed = SharedBed::slow(options);

fn options() -> BedOptions {
    let mut options = BedOptions {
        talos: "1.13".to_owned(),
        ..ichor_test_env::options()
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

fn on_bed(test: impl AsyncFnOnce(&TestEnv)) {
    BED.run(async |bed| {
        let mut env = TestEnv::unrestored(bed).await;
        // One wait can cover the upgrade of every machine.
        env.patience = SOON * 3;
        test(&env).await;
    });
}

/// A patch release of the machine's minor version that no test has used.
fn new_version(env: &TestEnv, machine: &str) -> String {
    static PATCH: AtomicU32 = AtomicU32::new(100);
    let running = env.machine_of(machine).system().version;
    format!(
        "{}.{}",
        running.rsplit_once('.').unwrap().0,
        PATCH.fetch_add(1, Ordering::Relaxed)
    )
}

/// Creates an operation, and returns its name.
async fn create(env: &TestEnv, mut spec: Value) -> String {
    spec["clusterRef"] = json!({"name": CLUSTER});
    let operation =
        serde_json::from_value(json!({"metadata": {"generateName": "test-"}, "spec": spec}))
            .unwrap();
    let api: Api<TalosOperation> = Api::namespaced(env.admin.clone(), NAMESPACE);
    api.create(&PostParams::default(), &operation)
        .await
        .unwrap()
        .name_any()
}

async fn upgrade(env: &TestEnv, machines: &[&str], version: &str) -> String {
    create(
        env,
        json!({"upgrade": {"talos": version, "target": {"machines": machines}}}),
    )
    .await
}

#[test]
fn an_unchanged_machine_is_not_asked_for_its_image_again() {
    on_bed(async |env| {
        until_complete(
            env,
            &upgrade(env, &[WORKER], &new_version(env, WORKER)).await,
        )
        .await;
        let reads = |kind: &str| {
            env.calls_of("Get")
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
            env.wait("three more probes", is_probed).await;
            counts.push(reads("SecurityStates.talos.dev"));
        }
        assert_eq!(counts[0], counts[1]);
    });
}
