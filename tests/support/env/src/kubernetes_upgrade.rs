//! Helpers for the tests of Kubernetes upgrades.

use ichor_api::TalosOperation;
use ichor_bed::bed::objects::{CLUSTER, NAMESPACE};
use ichor_bed::shared::SharedBed;
use ichor_bed::sim::{Node, configuration};
use ichor_talos::ApplyMode;
use kube::Api;
use kube::api::PostParams;
use serde_json::json;

use crate::TestEnv;
use crate::rollout::kubectl;

pub const OLD: &str = "v1.36.3";
pub const MACHINES: [&str; 5] = ["cp-1", "cp-2", "cp-3", "worker-1", "worker-2"];

pub fn on_old_version(shared: &'static SharedBed, test: impl AsyncFnOnce(&TestEnv)) {
    shared.run(async |bed| {
        let env = TestEnv::unrestored(bed).await;
        env.patch_cluster(json!({"spec": {"upgrades": {"backup": "Skip"}}}))
            .await;
        for name in MACHINES {
            let node = env.machine_of(name);
            node.reconfigure(configuration(node.role), ApplyMode::Now);
        }
        test(&env).await;
    });
}

pub fn edit(node: &std::sync::Arc<Node>, from: &str, to: &str) {
    assert!(node.config().contains(from), "{from}");
    node.reconfigure(node.config().replace(from, to), ApplyMode::Now);
}

pub async fn request(env: &TestEnv, name: &str, version: &str) {
    let spec = json!({"clusterRef": {"name": CLUSTER}, "upgrade": {"kubernetes": version}});
    let operation = TalosOperation::new(name, serde_json::from_value(spec).unwrap());
    let api = Api::namespaced(env.admin.clone(), NAMESPACE);
    api.create(&PostParams::default(), &operation)
        .await
        .unwrap();
}

/// The receiver of each configuration, in order.
pub fn configured(env: &TestEnv) -> Vec<String> {
    env.calls_of("ApplyConfiguration")
        .into_iter()
        .map(|call| call.node)
        .collect()
}

pub async fn system(env: &TestEnv, line: &str) -> String {
    kubectl(env, &format!("-n kube-system {line}")).await
}
