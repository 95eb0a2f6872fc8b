//! Restores etcd on one control plane, and returns the others with their old data.

use ichor_api::ConditionStatus::{False, True};
use ichor_api::conditions::RESTORED;
use ichor_bed::backups::Backups;
use ichor_bed::sim::EtcdClient;
use ichor_talos::{TalosClient, TalosConfig};
use jiff::Timestamp;
use serde_json::json;

use crate::TestEnv;
use crate::recovery::fixture::{destroy, workstation};

pub const OLD: [&str; 2] = ["cp-2", "cp-3"];
pub const MULTIPLE: &str = "MultipleEtcdClusters";

/// Restores etcd on cp-1, and waits for the hold.
pub async fn restore(env: &TestEnv) -> Backups {
    let (sim, etcd) = (env.bed.sim(), EtcdClient::default());
    let backups = Backups::enable(env.bed).await.unwrap();
    // The old cluster has a longer history than the restored one, as in production.
    let url = env.machine_of("cp-1").client_url();
    for _ in 0..100 {
        etcd.kv(&url, "put", json!({"key": "YQ=="})).await.unwrap();
    }
    env.observed_after(Timestamp::now()).await;
    destroy(sim, &OLD).await;
    let flags = "--offline cp-2,cp-3 --yes";
    workstation(sim).await.succeeds(flags).await;
    env.until_cluster(RESTORED, True, "RaftIndexDecreased")
        .await;
    env.observed_after(Timestamp::now()).await;
    backups
}

pub async fn run(env: &TestEnv, command: &str) {
    let words: Vec<_> = command.split(' ').skip(1).chain(["--yes"]).collect();
    let ran = env.kubectl(&words).await;
    assert_eq!(ran.code, 0, "{command}: {ran:?}");
}

pub async fn resume(env: &TestEnv) {
    run(env, "kubectl ichor resume tcl/demo").await;
    env.until_cluster(RESTORED, False, "Acknowledged").await;
}

/// Waits until the old members have a leader, and Talos reports their etcd as healthy.
pub async fn power_returns(env: &TestEnv) {
    for name in OLD {
        env.machine_of(name).power_on().await;
    }
    let config = env.bed.sim().talosconfig().unwrap();
    let config = TalosConfig::parse(&config, Timestamp::now()).unwrap();
    for name in OLD {
        let address = env.machine_of(name).address().to_string();
        let is_healthy = async || {
            let client = TalosClient::connect(&config, &address).unwrap();
            match client.service("etcd").await {
                Ok(Some(etcd)) if etcd.healthy == Some(true) => Ok(()),
                other => Err(format!("{other:?}")),
            }
        };
        env.wait("the old cluster", is_healthy).await;
    }
    env.observed_after(Timestamp::now()).await;
}
