//! Tests the upgrades that the agent starts from a TalosCluster's spec.

mod from_git;

use ichor_api::{TalosCluster, TalosOperation};
use ichor_bed::bed::objects::CLUSTER;
use ichor_test_env::TestEnv;
use kube::ResourceExt as _;

async fn kubectl(env: &TestEnv, code: i32, line: &str) -> String {
    let args: Vec<_> = line.split(' ').collect();
    let Ok(ran) = tokio::time::timeout(env.patience, env.kubectl(&args)).await else {
        panic!("kubectl {line} did not finish\n{}", env.picture().await);
    };
    println!("$ kubectl {line}\n{}{}", ran.stderr, ran.stdout);
    assert_eq!(ran.code, code, "{line}\n{}", env.picture().await);
    ran.stdout
}

/// Waits until `UpToDate` has `reason` for the current spec, and returns the current operation.
async fn until(env: &TestEnv, reason: &str) -> String {
    let generation = env.cluster().await.metadata.generation;
    let check = |cluster: &TalosCluster| match cluster.up_to_date() {
        Some(c) if c.reason.as_str() == reason && c.observed_generation == generation => {
            Ok(cluster
                .upgrade_status()
                .unwrap()
                .operation
                .clone()
                .unwrap_or_default())
        }
        other => Err(format!("{other:?}")),
    };
    env.history
        .clusters
        .until(env, CLUSTER, reason, check)
        .await
}

/// The names of the operations without their suffixes, in the order of their creation.
fn created(env: &TestEnv) -> Vec<String> {
    let mut seen = std::collections::BTreeSet::new();
    let versions: Vec<TalosOperation> = env.history.operations.versions();
    let first = versions.iter().filter(|o| seen.insert(o.uid()));
    first
        .filter_map(|o| Some(o.name_any().rsplit_once('-')?.0.to_owned()))
        .collect()
}

/// The number of installer runs on each of `names`.
fn installations<const N: usize>(env: &TestEnv, names: [&str; N]) -> [usize; N] {
    names.map(|name| env.machine_of(name).installations().len())
}

/// No step may time out on a busy host.
const PATIENT: [&str; 5] = [
    "--install-deadline=2m",
    "--return-wait=10m",
    "--hold-after=20m",
    "--reset-not-started=5m",
    "--configuration-boot=4m",
];
