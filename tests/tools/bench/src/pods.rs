//! Measures how the memory of the agent and of `plan upgrade` depends on other people's pods.

use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use ichor_bed::assets::own_program;
use ichor_bed::bed::objects::{CLUSTER, NAMESPACE};
use ichor_bed::bed::{Bed, BedOptions};
use ichor_bed::error::{BedError, Result};
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::Api;
use serde_json::{Value, json};

use crate::command::{kubectl, measure};
use crate::process::Process;
use crate::table::Row;
use crate::{Size, create, rollout};

const GOAL_MIB: f64 = 64.0;

/// Stands for the other Nodes of a large cluster.
const OTHER_NODE: &str = "others";

pub async fn run(size: Size) -> Result<Vec<Row>> {
    let plugin = own_program("kubectl-ichor", "KUBECTL_ICHOR", |line| eprintln!("{line}")).await?;
    let mut rows = Vec::new();
    for &count in size.choose(&[1000, 10_000][..], &[5]) {
        let bed = Bed::start(BedOptions {
            control_planes: 1,
            workers: 2,
            node_monitor_grace: Duration::from_hours(1),
            progress: Arc::new(|line| eprintln!("{line}")),
            ..BedOptions::default()
        })
        .await?;
        rollout::deploy(&bed, &rollout::TINY).await?;
        let pods = format!("{count} pods of {} kB", fill(&bed, count).await? / 1000);
        let agent = Process::agent(&bed).await?;
        let time = rollout::rollout(&bed, &rollout::TINY).await?.as_secs_f64();
        rows.push(
            Row::new(
                format!("rolling reboot beside {pods}: peak agent memory"),
                "MiB",
                agent.peak_mib()?,
            )
            .goal(GOAL_MIB),
        );
        rows.push(Row::new(
            format!("rolling reboot beside {pods}: time"),
            "s",
            time,
        ));

        let downtime = json!({"spec": {"rollout": {"allowDowntime": true}}}).to_string();
        kubectl(
            &bed,
            &["patch", "tcl", CLUSTER, "--type=merge", "-p", &downtime],
        )
        .await?;
        let kubeconfig = bed.kubeconfig().display().to_string();
        let env = [
            ("KUBECONFIG", kubeconfig.as_str()),
            ("ICHOR_FACTORY", bed.factory_url()),
        ];
        let cost = measure(&plugin, &["plan", "upgrade", "--talos", "v1.14.2"], &env, 1)?;
        rows.extend(cost.memory.map(|peak| {
            Row::new(
                format!("plan upgrade beside {pods}: peak memory"),
                "MiB",
                peak,
            )
            .goal(GOAL_MIB)
        }));
        bed.stop().await?;
    }
    Ok(rows)
}

/// Creates pods in the namespace of the drained workload, and returns the bytes of one.
async fn fill(bed: &Bed, count: usize) -> Result<usize> {
    eprintln!("creating {count} pods");
    let client = bed.client("admin").await?;
    create(
        &Api::<Node>::all(client.clone()),
        json!({"metadata": {"name": OTHER_NODE}}),
    )
    .await?;
    let api: Api<Pod> = Api::namespaced(client, NAMESPACE);
    let created = stream::iter(0..count).map(|index| create(&api, pod(index)));
    created.buffer_unordered(8).try_collect::<()>().await?;
    let first = api
        .get("app-0")
        .await
        .map_err(|e| BedError::api("failed to read a pod", e))?;
    Ok(json!(first).to_string().len())
}

fn pod(index: usize) -> Value {
    let env: Vec<_> = (0..28)
        .map(|n| json!({"name": format!("SETTING_{n}"), "value": "example"}))
        .collect();
    let probe = json!({"httpGet": {"path": "/healthz", "port": 8080}});
    let containers = ["app", "proxy"].map(|name| json!({"name": name, "image": "none", "env": env, "readinessProbe": probe, "livenessProbe": probe}));
    json!({
        "metadata": {"name": format!("app-{index}"), "labels": {"app": format!("app-{}", index / 10)}},
        "spec": {"nodeName": OTHER_NODE, "tolerations": [{"operator": "Exists"}], "containers": containers},
    })
}
