//! Benchmarks the time and API calls of a removal and a reboot, and the idle agent's memory.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ichor_api::operation::OperationPhase;
use ichor_api::{ConditionStatus, TalosConfigPatch, TalosMachine, TalosOperation, names};
use ichor_bed::bed::{Bed, BedOptions};
use ichor_bed::error::{BedError, Result};
use ichor_bed::playground::command::NodeAction;
use ichor_bed::wait;
use ichor_talos::Stage;
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::jiff::Timestamp;
use kube::api::{Api, DeleteParams, Patch, PatchParams, PostParams};
use serde_json::json;

use crate::Size;
use crate::padding::Padding;
use crate::process::Process;
use crate::table::Row;

const LIMIT: Duration = Duration::from_secs(300);

fn refused(error: kube::Error) -> BedError {
    BedError::Refused(error.to_string())
}

/// Runs the benchmark and reports progress on stderr.
pub async fn run(size: Size) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    let mut smallest = HashMap::new();
    for machines in size.choose(vec![7, 1000], vec![7]) {
        let bed = Bed::start(BedOptions {
            progress: Arc::new(|line| eprintln!("{line}")),
            ..BedOptions::default()
        })
        .await?;
        let mut padding = Padding::new(6)?;
        match size {
            Size::Full => fill_offline(&bed, &mut padding, machines).await?,
            Size::Tiny => padding.fill(&bed, machines).await?,
        }
        for (what, (own, calls)) in [
            ("reboot", reboot(&bed).await?),
            ("removal", remove(&bed).await?),
        ] {
            rows.push(Row {
                what: format!("{what} among {machines} machines: own time"),
                unit: "s",
                peer: None,
                ours: own,
                wanted: Some(2.0),
            });
            rows.push(Row {
                what: format!("{what} among {machines} machines: API calls"),
                unit: "calls",
                peer: None,
                ours: f64::from(u32::try_from(calls).unwrap_or(u32::MAX)),
                wanted: None,
            });
            let (few, baseline) = *smallest.entry(what).or_insert((machines, own));
            if machines > few {
                rows.push(Row {
                    what: format!("{what} among {machines} machines: own time relative to {few}"),
                    unit: "times",
                    peer: None,
                    ours: own / baseline,
                    wanted: Some(2.0),
                });
            }
        }
        bed.stop().await?;
    }
    Ok(rows)
}

/// Adds the machines while the agent is stopped, which saves a list of all machines for each one.
async fn fill_offline(bed: &Bed, padding: &mut Padding, machines: usize) -> Result<()> {
    let agents = bed.agents()?;
    agents.stop(None, LIMIT).await?;
    padding.fill(bed, machines).await?;
    agents.start_again(None).await?;
    agents.wait_ready(1, LIMIT).await?;
    let api: Api<TalosMachine> = Api::namespaced(bed.client("admin").await?, "default");
    let last = format!("more-{}", machines - 1);
    wait::until(
        LIMIT,
        "the agent to reconcile the added machines",
        || async {
            let machine = api.get(&last).await.map_err(|e| e.to_string())?;
            let ready = machine.condition("Ready");
            ready
                .map(|_| ())
                .ok_or_else(|| format!("{last} has no status"))
        },
    )
    .await
}

/// Reboots cp-2. The reported time excludes the wait for its Node to become Ready again.
async fn reboot(bed: &Bed) -> Result<(f64, usize)> {
    let client = bed.client("admin").await?;
    quiet(bed).await?;
    let operation = json!({
        "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosOperation",
        "metadata": {"name": "bench"},
        "spec": {
            "clusterRef": {"name": "demo"},
            "node": {"machineRef": {"name": "cp-2"}, "action": "Reboot"},
        },
    });
    let operation =
        serde_json::from_value(operation).map_err(|e| BedError::Refused(e.to_string()))?;
    let api: Api<TalosOperation> = Api::namespaced(client.clone(), "default");
    let mut params = PostParams {
        dry_run: true,
        ..PostParams::default()
    };
    let mark = bed.proxy().log().len();
    api.create(&params, &operation).await.map_err(refused)?;
    let reviewed = counted(bed, mark, "cp-2");
    params.dry_run = false;
    let mark = bed.proxy().log().len();
    let began = Instant::now();
    api.create(&params, &operation).await.map_err(refused)?;
    let (machine, before) = (bed.node("cp-2")?.clone(), bed.node("cp-2")?.now().boot_id);
    let back = tokio::spawn(async move {
        let nodes: Api<Node> = Api::all(client);
        loop {
            let now = machine.now();
            if now.boot_id != before && now.stage == Stage::Running {
                let node = nodes.get("cp-2").await.unwrap_or_default();
                let status = node.status.unwrap_or_default();
                let boot = status.node_info.map(|info| info.boot_id);
                let mut conditions = status.conditions.into_iter().flatten();
                let ready = conditions.any(|c| c.type_ == "Ready" && c.status == "True");
                if ready && boot.as_ref() == Some(&now.boot_id) {
                    return Timestamp::now();
                }
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    });
    wait::until(LIMIT, "cp-2 to be back", || async {
        let now = api.get("bench").await.map_err(|e| e.to_string())?;
        let done = now.phase() == OperationPhase::Complete;
        done.then_some(())
            .ok_or_else(|| format!("{:?}", now.status))
    })
    .await?;
    let wall = began.elapsed().as_secs_f64();
    let counted = counted(bed, mark, "cp-2") - reviewed;
    let back = back.await.map_err(|e| BedError::Refused(e.to_string()))?;
    let calls = bed.calls(Some("cp-2"))?;
    let told = calls.iter().rfind(|c| c.method == "Reboot");
    let waited = told.map_or(0.0, |told| back.duration_since(told.time).as_secs_f64());
    Ok(((wall - waited).max(0.0), counted))
}

/// Counts the requests since `mark` that a write to `machine` caused. Callers measure the webhook's
/// own requests with a dry run, and subtract them.
fn counted(bed: &Bed, mark: usize, machine: &str) -> usize {
    let requests = bed.proxy().log().since(mark).into_iter();
    let counted = requests
        .filter(|r| r.verb != "watch" && r.resource != "pods/eviction" && r.resource != "leases")
        // Exclude the probes of other machines, which run every 30 seconds regardless.
        .filter(|r| {
            let path = r.path.split('?').next().unwrap_or_default();
            let mut parts = path
                .split('/')
                .skip_while(|p| !["talosmachines", "nodes"].contains(p));
            parts.nth(1).is_none_or(|name| name == machine)
        })
        .filter(|r| {
            !r.resource.contains("accessreviews") && !r.resource.contains("webhookconfigurations")
        });
    counted
        .inspect(|r| tracing::debug!(at = %r.time, verb = r.verb, path = r.path, "counted"))
        .count()
}

/// Removes cp-1 after cp-4 has joined. The reported time excludes the time from the reset request
/// until the machine is in maintenance mode.
async fn remove(bed: &Bed) -> Result<(f64, usize)> {
    let api: Api<TalosMachine> = Api::namespaced(bed.client("admin").await?, "default");
    let patch = |name: &'static str, patch: serde_json::Value| {
        let api = api.clone();
        async move {
            api.patch(name, &PatchParams::default(), &Patch::Merge(patch))
                .await
                .map_err(refused)
        }
    };
    bed.node_action("cp-4", NodeAction::Join).await?;
    patch("cp-4", json!({"spec": {"approved": true}})).await?;
    wait::until(LIMIT, "cp-4's adoption", || async {
        let machine = api.get("cp-4").await.map_err(|e| e.to_string())?;
        let ready = machine
            .condition("Ready")
            .is_some_and(|c| c.status == ConditionStatus::True);
        if ready {
            Ok(())
        } else {
            Err("it is not Ready".to_owned())
        }
    })
    .await?;
    patch(
        "cp-1",
        json!({"metadata": {"annotations": {names::ALLOW_DELETE: "true"}}}),
    )
    .await?;
    // Keep the reconciles that the setup triggered out of the measurement.
    quiet(bed).await?;
    let machine = bed.node("cp-1")?.clone();
    let wiped = tokio::spawn(async move {
        while machine.now().stage != Stage::Maintenance {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        Timestamp::now()
    });
    let mark = bed.proxy().log().len();
    let dry = DeleteParams::default().dry_run();
    api.delete("cp-1", &dry).await.map_err(refused)?;
    let reviewed = counted(bed, mark, "cp-1");
    let mark = bed.proxy().log().len();
    let began = Instant::now();
    let asked = api.delete("cp-1", &DeleteParams::default()).await;
    asked.map_err(refused)?;
    wait::until(LIMIT, "the end of cp-1", || async {
        match api.get_opt("cp-1").await {
            Ok(None) => Ok(()),
            Ok(Some(_)) => Err("it is there".to_owned()),
            Err(error) => Err(error.to_string()),
        }
    })
    .await?;
    let wall = began.elapsed().as_secs_f64();
    let counted = counted(bed, mark, "cp-1") - reviewed;
    let wiped = wiped.await.map_err(|e| BedError::Refused(e.to_string()))?;
    let waited = bed
        .calls(Some("cp-1"))?
        .iter()
        .rfind(|c| c.method == "Reset")
        .map_or(0.0, |reset| wiped.duration_since(reset.time).as_secs_f64());
    Ok(((wall - waited).max(0.0), counted))
}

/// Waits until the agent has sent no requests for three seconds.
async fn quiet(bed: &Bed) -> Result<()> {
    let mut last = (usize::MAX, Instant::now());
    wait::until(LIMIT, "the agent to have nothing to do", || {
        let log = bed.proxy().log();
        let asked = log.since(0);
        let asked = asked
            .iter()
            .filter(|r| r.verb != "watch" && r.resource != "leases")
            .count();
        if asked != last.0 {
            last = (asked, Instant::now());
        }
        let since = last.1.elapsed();
        async move {
            if since >= Duration::from_secs(3) {
                Ok(())
            } else {
                Err("it is still asking".to_owned())
            }
        }
    })
    .await
}

/// Measures an idle agent with 500 machines and 50 patches.
pub async fn idle(size: Size) -> Result<Vec<Row>> {
    let (machines, count, seconds) = size.choose((500, 50, 45), (7, 2, 1));
    let bed = Bed::start(BedOptions {
        progress: Arc::new(|line| eprintln!("{line}")),
        ..BedOptions::default()
    })
    .await?;
    let mut padding = Padding::new(6)?;
    padding.fill(&bed, machines).await?;
    let patches: Api<TalosConfigPatch> = Api::namespaced(bed.client("admin").await?, "default");
    for patch in crate::configuration::patches(count)? {
        let made = patches.create(&PostParams::default(), &patch).await;
        made.map_err(refused)?;
    }
    // With a target, the upgrade planner runs on every pass.
    let clusters: Api<ichor_api::TalosCluster> =
        Api::namespaced(bed.client("admin").await?, "default");
    let target = Patch::Merge(json!({"spec": {"talos": {"version": "v1.14.1"}}}));
    clusters
        .patch("demo", &PatchParams::default(), &target)
        .await
        .map_err(refused)?;
    eprintln!("the agent idles with {machines} machines and {count} patches");
    tokio::time::sleep(Duration::from_secs(seconds)).await;
    let what = format!("agent idle with {machines} machines and {count} patches: resident memory");
    let resident = Process::agent(&bed).await?.resident_mib()?;
    let rows = vec![Row::new(what, "MiB", resident).goal(48.0)];
    bed.stop().await?;
    Ok(rows)
}
