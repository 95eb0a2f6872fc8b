//! Benchmarks a rolling reboot against the ideal schedule and a serial kubectl loop.
//!
//! The cluster runs a Deployment of 100 pods. The serial loop runs `kubectl drain`, a power cycle and `kubectl uncordon` on
//! three workers, and its time is scaled to 50. Ichor exceeds the ideal schedule because it confirms each machine's health,
//! and checks and drains the next machine, between two boots. The machines of a batch also start one after another.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ichor_api::operation::OperationPhase;
use ichor_api::{TalosCluster, TalosOperation};
use ichor_bed::bed::objects::{CLUSTER, NAMESPACE};
use ichor_bed::bed::{Bed, BedOptions};
use ichor_bed::error::{BedError, Result};
use ichor_bed::wait;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::Node;
use kube::api::{Api, Patch, PatchParams};
use serde_json::json;

use crate::command::{kubectl, kubectl_drain};
use crate::table::Row;
use crate::{Size, create, use_default_heartbeats};

const NAME: &str = "bench";

pub struct Scenario {
    workers: u8,
    max_unavailable: u8,
    boot: Duration,
    /// How many workers the serial loop reboots. Its time is scaled to all workers.
    sampled: u8,
    timeout: Duration,
}

const FULL: Scenario = Scenario {
    workers: 50,
    max_unavailable: 10,
    boot: Duration::from_secs(20),
    sampled: 3,
    timeout: Duration::from_mins(10),
};

pub const TINY: Scenario = Scenario {
    workers: 2,
    max_unavailable: 1,
    boot: Duration::from_millis(300),
    sampled: 1,
    timeout: Duration::from_mins(5),
};

impl Scenario {
    /// One canary, then full batches, with no time for anything but the boots.
    fn ideal(&self) -> Duration {
        self.boot * u32::from(1 + (self.workers - 1).div_ceil(self.max_unavailable))
    }
}

pub async fn run(size: Size) -> Result<Vec<Row>> {
    let scenario = size.choose(FULL, TINY);
    let Scenario {
        workers,
        max_unavailable,
        sampled,
        ..
    } = scenario;
    let mut options = BedOptions {
        control_planes: 1,
        workers: workers.into(),
        // The test cluster is ready sooner if the agent reports its health more often.
        agent_args: size.choose(Vec::new(), vec!["--observe=3s".to_owned()]),
        progress: Arc::new(|line| eprintln!("{line}")),
        ..BedOptions::default()
    };
    options.timings.boot = scenario.boot;
    use_default_heartbeats(&mut options);
    let bed = Bed::start(options).await?;
    deploy(&bed, &scenario).await?;
    eprintln!("Ichor reboots {workers} workers");
    let ours = rollout(&bed, &scenario).await?.as_secs_f64();
    eprintln!("a kubectl loop reboots {sampled} of them");
    let serial = serial_loop(&bed, &scenario).await?.as_secs_f64();
    bed.stop().await?;

    let ideal = scenario.ideal().as_secs_f64();
    let what = format!("{workers} workers, maxUnavailable {max_unavailable}");
    Ok(vec![
        Row {
            what: format!("{what}: time relative to the ideal {ideal:.1} s"),
            unit: "times",
            peer: None,
            ours: ours / ideal,
            wanted: Some(1.1),
        },
        Row {
            what: format!("{what}: time (serial loop scaled from {sampled})"),
            unit: "s",
            peer: Some(serial * f64::from(workers) / f64::from(sampled)),
            ours,
            wanted: None,
        },
    ])
}

/// Runs two pods per worker, so that drains evict pods and the rollout waits for their replacements.
pub async fn deploy(bed: &Bed, scenario: &Scenario) -> Result<()> {
    let api: Api<Deployment> = Api::namespaced(bed.client("admin").await?, NAMESPACE);
    let replicas = 2 * i32::from(scenario.workers);
    let deployment = json!({
        "metadata": {"name": NAME},
        "spec": {
            "replicas": replicas,
            "selector": {"matchLabels": {"app": NAME}},
            "template": {
                "metadata": {"labels": {"app": NAME}},
                "spec": {
                    "terminationGracePeriodSeconds": 0,
                    "containers": [{"name": "main", "image": "none"}],
                },
            },
        },
    });
    create(&api, deployment).await?;
    wait::until(scenario.timeout, "the pods to be Ready", || async {
        let status = api.get(NAME).await.map_err(|e| e.to_string())?.status;
        let ready = status.and_then(|s| s.ready_replicas).unwrap_or_default();
        (ready == replicas)
            .then_some(())
            .ok_or_else(|| format!("{ready} of {replicas} are Ready"))
    })
    .await
}

pub async fn rollout(bed: &Bed, scenario: &Scenario) -> Result<Duration> {
    let client = bed.client("admin").await?;
    let limit = json!({"spec": {"workers": {"maxUnavailable": scenario.max_unavailable}}});
    Api::<TalosCluster>::namespaced(client.clone(), NAMESPACE)
        .patch(CLUSTER, &PatchParams::default(), &Patch::Merge(limit))
        .await
        .map_err(|e| BedError::api("failed to set maxUnavailable", e))?;
    let api: Api<TalosOperation> = Api::namespaced(client, NAMESPACE);
    let operation = json!({
        "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosOperation",
        "metadata": {"name": NAME},
        "spec": {"clusterRef": {"name": CLUSTER}, "reboot": {"target": {"role": "worker"}}},
    });
    let started = Instant::now();
    create(&api, operation).await?;
    wait::until(scenario.timeout, "the rollout to complete", || async {
        let operation = api.get(NAME).await.map_err(|e| e.to_string())?;
        match operation.phase() {
            OperationPhase::Complete => Ok(()),
            _ => Err(operation.status.unwrap_or_default().message),
        }
    })
    .await?;
    let elapsed = started.elapsed();
    for worker in names(scenario.workers) {
        let calls = bed.calls(Some(&worker))?;
        let reboots = calls.iter().filter(|call| call.method == "Reboot").count();
        if reboots != 1 {
            return Err(BedError::Refused(format!(
                "the rollout rebooted {worker} {reboots} times"
            )));
        }
    }
    Ok(elapsed)
}

/// Drains, reboots and uncordons one worker after another.
async fn serial_loop(bed: &Bed, scenario: &Scenario) -> Result<Duration> {
    let nodes: Api<Node> = Api::all(bed.client("admin").await?);
    let started = Instant::now();
    for worker in names(scenario.sampled) {
        kubectl_drain(bed, &worker, "admin").await?;
        let machine = bed.node(&worker)?;
        let previous_boot = machine.now().boot_id;
        machine.power_cycle().await;
        wait::until(scenario.timeout, "the Node to be Ready", || async {
            let node = nodes.get(&worker).await.map_err(|e| e.to_string())?;
            let status = node.status.unwrap_or_default();
            let mut conditions = status.conditions.into_iter().flatten();
            let is_back = status
                .node_info
                .is_some_and(|info| info.boot_id != previous_boot)
                && conditions.any(|c| c.type_ == "Ready" && c.status == "True");
            is_back
                .then_some(())
                .ok_or_else(|| format!("{worker} is still booting"))
        })
        .await?;
        kubectl(bed, &["uncordon", &worker]).await?;
    }
    Ok(started.elapsed())
}

fn names(workers: u8) -> impl Iterator<Item = String> {
    (1..=workers).map(|n| format!("worker-{n}"))
}
