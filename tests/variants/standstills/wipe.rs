//! Tests the advice for blocked drains and wipes.

use std::time::Duration;

use ichor_api::conditions::{
    BlockedReason as Removal, ClusterReason as Cluster, MachineReadyReason as Machine,
};
use ichor_bed::proxy::faults::{Fault, Matcher};
use ichor_bed::sim::AfterWipe;
use ichor_test_env::{TestEnv, WORK};
use k8s_openapi::api::apps::v1::Deployment;
use kube::Api;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams};
use serde_json::json;

use super::{Act, Why, command, play};

#[test]
fn why_resolves_worker_wipe_blocks() {
    play(Act::Wipe, async |play| {
        let env = play.env;

        // A powered-off machine is released without a wipe and later reappears.
        let dead = env.machine_of("worker-4");
        dead.vanish().await.unwrap();
        let down = ichor_api::ConditionStatus::False;
        env.until_condition("worker-4", "NodeReady", down, "KubeletNotReady")
            .await;
        let silent = Why::Machine(Machine::NodeUnreachable);
        let remove = command(&play.told("worker-4", silent).await);
        play.run(&remove, "false").await;
        let consent = Why::Removal(Removal::SkipResetNeeded);
        play.fix("worker-4", consent).await;
        play.ended("worker-4", silent).await;
        dead.power_on().await;
        let again = Why::Cluster(Cluster::NotWipedSeenAgain);
        play.fix("worker-4", again).await;

        // A machine is unreachable, then loses its disk.
        let broken = env.machine_of("worker-3");
        broken.slow(Duration::from_mins(5));
        env.delete("worker-3").await;
        let silent = Why::Removal(Removal::NodeUnreachable);
        play.told("worker-3", silent).await;
        broken.disk_gone();
        broken.slow(Duration::ZERO);
        play.ended("worker-3", silent).await;
        let empty = Why::Removal(Removal::NoPartitions);
        let consent = command(&play.told("worker-3", empty).await);
        broken.power_off().await;
        play.run(&consent, "false").await;
        play.ended("worker-3", empty).await;
        env.gone("worker-3").await;

        // The wipe also erases this machine's static address.
        let (old, new) = (
            env.machine_of("worker-2").address(),
            env.bed.sim().spare_address(),
        );
        let moves = AfterWipe::At(new);
        env.machine_of("worker-2").set_after_wipe(moves);
        play.delete_blocked("worker-2").await;
        let lists = Matcher::parse(r"GET /talosmachines(\?|$)").unwrap();
        let faults = env.bed.proxy().faults();
        faults.set(Fault::Delay(Duration::from_secs(6)), lists, None);
        env.free("worker-2").await;
        let slow = Why::Removal(Removal::ReadsTooSlow);
        play.told("worker-2", slow).await;
        faults.clear();
        play.ended("worker-2", slow).await;
        let editor = format!("sed -i s/{old}/{new}/");
        let awaited = Why::Removal(Removal::AwaitingWipe);
        play.edit("worker-2", awaited, &editor).await;

        // The last worker, which its platform reconfigures after the wipe. Under `auto`, the
        // deletion itself would waive the last-worker rule.
        let schedulable = json!({"spec": {"schedulable": "true"}});
        env.patch_cluster(schedulable).await;
        web(env).await;
        env.delete("worker-1").await;
        let budget = Why::Removal(Removal::DrainFailed);
        play.told("worker-1", budget).await;
        let schedulable = json!({"spec": {"schedulable": "false"}});
        env.patch_cluster(schedulable).await;
        play.fix("worker-1", Why::Removal(Removal::LastWorker))
            .await;
        let reset = async || match env.calls_of("Reset").last() {
            Some(call) if call.node == "worker-1" => Ok(()),
            other => Err(format!("{other:?}")),
        };
        // If this were set before the reset, the agent would detect it and power the machine off.
        let configured = async {
            env.wait("its reset", reset).await;
            env.machine_of("worker-1").set_platform_config(true);
        };
        let (scaled, ()) = tokio::join!(play.fix("worker-1", budget), configured);
        assert_eq!(
            scaled,
            format!("kubectl scale deployment/web --replicas=3 -n {WORK}")
        );
        play.fix("worker-1", Why::Removal(Removal::Rejoined)).await;
        let deployments: Api<Deployment> = Api::namespaced(env.admin.clone(), WORK);
        let params = DeleteParams::foreground();
        deployments.delete("web", &params).await.unwrap();
    });
}

/// Runs two pods, one on worker-1, with a PodDisruptionBudget that allows no eviction.
async fn web(env: &TestEnv) {
    for node in ["worker-1", &env.voters[0]] {
        let labelled = Patch::Merge(json!({"metadata": {"labels": {"group": "why"}}}));
        let params = PatchParams::default();
        env.nodes().patch(node, &params, &labelled).await.unwrap();
    }
    let deployment = json!({
        "metadata": {"name": "web"},
        "spec": {
            "replicas": 2,
            "selector": {"matchLabels": {"app": "web"}},
            "template": {
                "metadata": {"labels": {"app": "web"}},
                "spec": {
                    "nodeSelector": {"group": "why"},
                    "tolerations": [{"operator": "Exists"}],
                    "terminationGracePeriodSeconds": 0,
                    "containers": [{"name": "main", "image": "none"}],
                },
            },
        },
    });
    let deployment = serde_json::from_value(deployment).unwrap();
    let deployments: Api<Deployment> = Api::namespaced(env.admin.clone(), WORK);
    let params = PostParams::default();
    deployments.create(&params, &deployment).await.unwrap();
    let on_worker = async || {
        let pods = env.pods().list(&ListParams::default()).await.unwrap();
        let mut nodes = pods.into_iter().filter_map(|pod| pod.spec?.node_name);
        let there = nodes.any(|node| node == "worker-1");
        there.then_some(()).ok_or_else(String::new)
    };
    env.wait("a pod on worker-1", on_worker).await;
    env.budget("web", "web", 2).await;
}
