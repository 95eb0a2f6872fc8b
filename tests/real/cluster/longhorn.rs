//! Real Longhorn on three workers, with volumes of one, two and three replicas.
//!
//! The manager, webhooks, engines and replicas of Longhorn 1.12.0 are real. iSCSI, CSI, file systems and the wipe are
//! imitated. The volumes are attached or detached.
//!
//! The tests upgrade Talos, reboot two machines with a power cut during the rebuild, and remove and reinstall a machine
//! with the commands from `why` and the manual. The judge writes through each engine's socket, and reads all blocks at
//! the end. It also reports a drain beside a degraded volume, and an offline volume that has several replicas. As a
//! control, a removal with `--accept-data-loss` must make the judge report lost blocks.

mod attacher;
mod judge;
mod objects;

use std::time::{Duration, Instant};

use ichor_api::conditions::REMOVAL;
use ichor_bed::cluster::{Cluster, Layout, MINUTE};
use ichor_bed::docs;
use ichor_bed::real_talos::{FIRST_WORKER, address};
use kube::ResourceExt as _;
use serde_json::json;

use self::judge::Judge;
use self::objects::{KUBECTL, holders, list, set_attached, until_healthy};
use super::talos_upgrade::{NEW, commit};
use super::{install, reason, report, run, scenario_with, until_machines, until_operations};

const ATTACHED: [&str; 2] = ["two", "three"];
const DETACHED: [&str; 2] = ["idle-two", "idle-three"];

/// Starts with the volumes that have several replicas. At the end, each has all of its blocks.
fn with_longhorn(previous_talos: bool, test: impl AsyncFnOnce(&Cluster, &Judge<'_>)) {
    let layout = Layout {
        workers: 3,
        previous_talos,
        ..Layout::control_planes(1)
    };
    scenario_with(layout, async |cluster| {
        tokio::join!(install(cluster), objects::install(cluster));
        let (judge, all) = (Judge::new(cluster), [ATTACHED, DETACHED].concat());
        let work = async {
            for (volume, replicas) in all.iter().zip([2, 3, 2, 3]) {
                objects::create(cluster, volume, replicas).await;
            }
            futures::future::join_all(all.iter().map(|volume| judge.add(volume))).await;
            until_healthy(cluster, &all).await;
            // A new volume takes writes some seconds before Longhorn calls its replicas healthy.
            judge.offline.take();
            set_attached(cluster, &DETACHED, false).await;
            Box::pin(test(cluster, &judge)).await;
            set_attached(cluster, &all, true).await;
            for volume in &all {
                assert_eq!(judge.lost(volume, 3 * MINUTE).await, [0; 0], "{volume}");
            }
            assert!(judge.offline.borrow().is_empty(), "{:?}", judge.offline);
        };
        tokio::select! {
            () = attacher::run(&cluster.client) => unreachable!(),
            () = judge.run() => unreachable!(),
            () = Box::pin(work) => {}
        }
    });
}

fn number(worker: &str) -> usize {
    FIRST_WORKER - 1 + worker["worker-".len()..].parse::<usize>().unwrap()
}

async fn until_complete(cluster: &Cluster, count: usize, limit: Duration) {
    until_operations(cluster, "the operations to complete", limit, |all| {
        all.len() == count && all.iter().all(|o| o.phase().as_str() == "Complete")
    })
    .await;
}

/// Runs the command in `output` that contains `part`.
async fn follow_advice(cluster: &Cluster, output: &str, part: &str) -> String {
    let mut commands = output.lines().map(str::trim);
    let command = commands.find(|line| line.starts_with("kubectl ") && line.contains(part));
    run(cluster, command.expect(part)).await
}

async fn until_removal(cluster: &Cluster, worker: &str, expected: &str) {
    let what = format!("the removal of {worker} to report {expected}");
    until_machines(cluster, &what, 9 * MINUTE, |machines| {
        let mut all = machines.iter();
        all.any(|m| m.name_any() == worker && reason(m, REMOVAL) == Some(expected))
    })
    .await;
}

/// A container has no partitions, so the test erases the disk at the point of the wipe.
async fn wipe(cluster: &Cluster, worker: &str) {
    until_removal(cluster, worker, "NoPartitions").await;
    cluster.nodes.power_off(number(worker)).await.unwrap();
    let script = format!(
        "rm -r ../nodes/{worker}
        kubectl annotate tm {worker} ichor.maesh.dev/skip-reset=true
        kubectl wait tm/{worker} --for=delete --timeout=8m"
    );
    run(cluster, &script).await;
}

/// Runs the commands under `heading` in the manual for `worker`.
async fn follow_manual(cluster: &Cluster, heading: &str, worker: &str) {
    let commands = docs::section("docs/storage.md", heading).unwrap();
    run(cluster, &commands.join("\n").replace("worker-1", worker)).await;
}

#[test]
fn an_upgrade_needs_no_command_and_drains_only_beside_healthy_volumes() {
    with_longhorn(true, async |cluster, judge| {
        let started = Instant::now();
        commit(cluster, |spec| {
            spec["talos"]["version"] = json!(NEW);
            spec["rollout"] = json!({"allowDowntime": true});
            spec["upgrades"] = json!({"backup": "Skip"});
        })
        .await;
        until_complete(cluster, 1, 25 * MINUTE).await;
        report("Talos 1.13 to 1.14 under Longhorn", started);
        for node in cluster.layout.nodes() {
            assert_eq!(cluster.nodes.boots(node)[1..], [NEW]);
        }
        assert_eq!(*judge.early_drains.borrow(), []);
    });
}

/// A volume that detaches while it is degraded no longer reports that it is degraded.
async fn a_detached_volume_keeps_its_last_replica_online(cluster: &Cluster) {
    const VOLUME: &str = "idle-two";
    let allow_rebuilds = async |limit: u8| {
        let setting = "settings.longhorn.io concurrent-replica-rebuild-per-node-limit";
        let patch = json!({"value": limit.to_string()});
        run(
            cluster,
            &format!("{KUBECTL} patch {setting} --type merge -p '{patch}'"),
        )
        .await;
    };
    set_attached(cluster, &[VOLUME], true).await;
    until_healthy(cluster, &[VOLUME]).await;
    allow_rebuilds(0).await;
    let [last, other] = holders(cluster, VOLUME).await.try_into().unwrap();
    let degrade = format!(
        "{KUBECTL} delete replicas.longhorn.io -l longhornnode={other},longhornvolume={VOLUME}
        {KUBECTL} wait volumes.longhorn.io {VOLUME} --for=jsonpath={{.status.robustness}}=degraded --timeout=2m"
    );
    run(cluster, &degrade).await;
    set_attached(cluster, &[VOLUME], false).await;
    let refused = format!("! kubectl ichor reboot {last} --yes 2>&1");
    let refusal = run(cluster, &refused).await;
    assert!(refusal.contains("Attach the volume"), "{refusal}");
    run(cluster, &format!("kubectl ichor plan reboot {other}")).await;
    allow_rebuilds(5).await;
    set_attached(cluster, &[VOLUME], true).await;
    until_healthy(cluster, &[VOLUME]).await;
    set_attached(cluster, &[VOLUME], false).await;
    run(cluster, &format!("kubectl ichor plan reboot {last}")).await;
}

#[test]
fn reboots_wait_for_a_rebuild_even_after_a_power_cut() {
    with_longhorn(false, async |cluster, judge| {
        for worker in ["worker-1", "worker-2"] {
            run(cluster, &format!("kubectl ichor reboot {worker} --queue")).await;
        }
        let is_rebuilding = async || {
            let replicas = list(&cluster.client, "Replica").await.unwrap_or_default();
            replicas.iter().any(|replica| {
                let spec = &replica["spec"];
                replica["status"]["currentState"] == "running"
                    && spec["nodeID"] == "worker-1"
                    && spec["healthyAt"] == ""
                    && spec["failedAt"] == ""
            })
        };
        let started = Instant::now();
        while !is_rebuilding().await {
            assert!(started.elapsed() < 8 * MINUTE, "no rebuild was seen");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        cluster.nodes.power_off(FIRST_WORKER).await.unwrap();
        cluster.terminal.log("worker-1 lost power during a rebuild");
        tokio::time::sleep(Duration::from_secs(90)).await;
        let why = run(cluster, "kubectl ichor why || [ $? = 4 ]").await;
        assert!(why.contains("worker-1"), "{why}");
        assert_eq!(cluster.nodes.boots(FIRST_WORKER + 1).len(), 1);
        cluster.nodes.power_on(FIRST_WORKER).await.unwrap();
        until_complete(cluster, 2, 15 * MINUTE).await;
        assert_eq!(cluster.nodes.boots(FIRST_WORKER + 1).len(), 2);
        assert_eq!(*judge.early_drains.borrow(), []);
        until_healthy(cluster, &ATTACHED).await;
        Box::pin(a_detached_volume_keeps_its_last_replica_online(cluster)).await;
    });
}

#[test]
fn the_advised_commands_move_a_last_replica_and_replace_its_machine() {
    with_longhorn(false, async |cluster, judge| {
        objects::create(cluster, "one", 1).await;
        judge.add("one").await;
        until_healthy(cluster, &["one"]).await;
        let worker = &holders(cluster, "one").await[0];
        let plan = format!("kubectl ichor plan reboot {worker} || [ $? = 4 ]");
        let plan = run(cluster, &plan).await;
        let volumes = follow_advice(cluster, &plan, "get volumes.longhorn.io one").await;
        assert!(volumes.contains("healthy"), "{volumes}");

        let remove = format!("kubectl ichor remove {worker} --yes --queue");
        run(cluster, &remove).await;
        until_removal(cluster, worker, "LocalData").await;
        let why = run(cluster, "kubectl ichor why || [ $? = 4 ]").await;
        follow_advice(cluster, &why, r#""evictionRequested":true"#).await;
        wipe(cluster, worker).await;
        assert_eq!(judge.lost("one", MINUTE).await, [0; 0]);

        // The machine returns with its name and an empty disk, as after `replace`.
        let node = number(worker);
        cluster.nodes.power_on(node).await.unwrap();
        cluster.nodes.configure(node).await.unwrap();
        let add = format!(
            "kubectl wait node/{worker} --for=create --timeout=5m
            kubectl ichor add {worker} --role worker --address {} --yes",
            address(node)
        );
        run(cluster, &add).await;
        follow_manual(cluster, "Longhorn after a reinstallation", worker).await;
        objects::until_nodes_serve(cluster).await;
        follow_advice(cluster, &why, r#""evictionRequested":false"#).await;
        until_healthy(cluster, &ATTACHED).await;
        assert!(holders(cluster, "three").await.contains(worker));
    });
}

/// The control: the judge notices a loss, and only the loss that the user accepted.
#[test]
fn an_accepted_loss_of_a_last_replica_fails_the_judge() {
    with_longhorn(false, async |cluster, judge| {
        objects::create(cluster, "idle-one", 1).await;
        judge.add("idle-one").await;
        until_healthy(cluster, &["idle-one"]).await;
        let damaged = judge.damage("idle-one").await;
        assert_eq!(judge.lost("idle-one", MINUTE).await, [damaged]);
        set_attached(cluster, &["idle-one"], false).await;
        let worker = &holders(cluster, "idle-one").await[0];
        let plan = format!("kubectl ichor plan reboot {worker} || [ $? = 4 ]");
        let plan = run(cluster, &plan).await;
        follow_advice(cluster, &plan, "allow-if-replica-is-stopped").await;
        let remove = format!("kubectl ichor remove {worker} --yes --queue");
        run(cluster, &remove).await;
        until_removal(cluster, worker, "LocalData").await;
        let accept = format!("{remove} --accept-data-loss=default/idle-one");
        run(cluster, &accept).await;
        wipe(cluster, worker).await;
        run(
            cluster,
            "kubectl -n default scale deploy/idle-one --replicas=1",
        )
        .await;
        assert!(judge.lost("idle-one", MINUTE).await.len() >= 5);

        // Longhorn keeps its Node, which must not stop the work on the remaining machines.
        run(
            cluster,
            &format!("{KUBECTL} get nodes.longhorn.io {worker}"),
        )
        .await;
        let forget = format!(
            "kubectl -n default delete deploy/idle-one pvc/idle-one pv/idle-one --wait=false
            {KUBECTL} delete volumes.longhorn.io idle-one --wait=false"
        );
        run(cluster, &forget).await;
        follow_manual(cluster, "Longhorn after a removal", worker).await;
        until_healthy(cluster, &["two"]).await;
    });
}
