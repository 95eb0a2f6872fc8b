//! Writes numbered blocks to each volume, and watches Longhorn. The judge knows nothing of Ichor, and
//! keeps the acknowledgments outside the cluster.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use futures::future::join_all;
use ichor_bed::cluster::Cluster;
use ichor_bed::real_talos::{FIRST_WORKER, name};
use k8s_openapi::api::core::v1::Node;
use kube::api::ListParams;
use kube::{Api, ResourceExt as _};
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;

use super::objects::{is_healthy, list};

const BLOCK: u32 = 4096;
const WORKERS: [usize; 3] = [FIRST_WORKER, FIRST_WORKER + 1, FIRST_WORKER + 2];

/// The message types of an engine's socket.
#[derive(Clone, Copy)]
enum Message {
    Read,
    Write,
    Response,
}

pub struct Judge<'c> {
    cluster: &'c Cluster,
    /// The numbers of the acknowledged blocks, by volume.
    acknowledged: RefCell<BTreeMap<&'static str, BTreeSet<u32>>>,
    /// The volumes with several replicas that had no healthy replica on a running machine.
    pub offline: RefCell<BTreeSet<String>>,
    /// The Nodes that were cordoned while an attached volume was not healthy, with that volume.
    pub early_drains: RefCell<Vec<(String, String)>>,
}

fn content(number: u32) -> Vec<u8> {
    (!number).to_le_bytes().repeat(BLOCK as usize / 4)
}

impl<'c> Judge<'c> {
    pub fn new(cluster: &'c Cluster) -> Self {
        Self {
            cluster,
            acknowledged: RefCell::default(),
            offline: RefCell::default(),
            early_drains: RefCell::default(),
        }
    }

    /// Starts to write to `volume`, and waits for some acknowledgments.
    pub async fn add(&self, volume: &'static str) {
        self.acknowledged.borrow_mut().entry(volume).or_default();
        let started = Instant::now();
        while self.acknowledged.borrow()[volume].len() < 5 {
            assert!(started.elapsed().as_secs() < 300, "{volume} takes no write");
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    /// Never returns.
    pub async fn run(&self) {
        tokio::join!(self.write(), self.watch());
    }

    /// Reads `volume`, which must have a pod, and returns the acknowledged blocks that it lacks.
    pub async fn lost(&self, volume: &str, patience: Duration) -> Vec<u32> {
        let mut missing = self.acknowledged.borrow()[volume].clone();
        let (started, count) = (Instant::now(), missing.len());
        let size = (missing.last().unwrap() + 1) * BLOCK;
        while started.elapsed() < patience {
            if let Some(stored) = self.send(volume, Message::Read, 0, size, &[]).await {
                let blocks: Vec<_> = stored.chunks(BLOCK as usize).collect();
                missing.retain(|number| blocks[*number as usize] != content(*number));
                break;
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        println!(
            "proof: volume {volume}: {count} acknowledged blocks, {} lost",
            missing.len()
        );
        Vec::from_iter(missing)
    }

    /// Overwrites the first acknowledged block of `volume`, and returns its number.
    pub async fn damage(&self, volume: &str) -> u32 {
        let number = *self.acknowledged.borrow()[volume].first().unwrap();
        let other = content(number + 1);
        let sent = self.send(volume, Message::Write, number * BLOCK, BLOCK, &other);
        sent.await.unwrap();
        number
    }

    async fn write(&self) {
        for number in 0..u32::MAX {
            let volumes: Vec<_> = self.acknowledged.borrow().keys().copied().collect();
            let writes = volumes.into_iter().map(async |volume| {
                let (offset, data) = (number * BLOCK, content(number));
                let sent = self.send(volume, Message::Write, offset, BLOCK, &data);
                if sent.await.is_some() {
                    let mut all = self.acknowledged.borrow_mut();
                    all.get_mut(volume).unwrap().insert(number);
                }
            });
            join_all(writes).await;
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    }

    /// Sends a request to the engine of `volume`, and returns the data of its acknowledgment.
    async fn send(
        &self,
        volume: &str,
        kind: Message,
        offset: u32,
        size: u32,
        data: &[u8],
    ) -> Option<Vec<u8>> {
        let exchange = async |mut engine: UnixStream| {
            let mut request = 0x1b01_u16.to_le_bytes().to_vec();
            // The sequence number, the type, both halves of the offset, and two sizes.
            for field in [1, kind as u32, offset, 0, size, data.len().try_into().ok()?] {
                request.extend(field.to_le_bytes());
            }
            request.extend(data);
            engine.write_all(&request).await.ok()?;
            let mut header = [0; 26];
            engine.read_exact(&mut header).await.ok()?;
            let field = |at: usize| u32::from_le_bytes(header[at..at + 4].try_into().unwrap());
            let mut response = vec![0; field(22) as usize];
            engine.read_exact(&mut response).await.ok()?;
            (field(6) == Message::Response as u32).then_some(response)
        };
        for worker in WORKERS {
            let disk = self.cluster.nodes.dir().join(name(worker));
            let socket = format!("var/lib/longhorn/unix-domain-socket/longhorn-{volume}.sock");
            if let Ok(engine) = UnixStream::connect(disk.join(socket)).await {
                let limited = tokio::time::timeout(Duration::from_secs(30), exchange(engine));
                return limited.await.ok()?;
            }
        }
        None
    }

    async fn watch(&self) {
        let (client, mut states) = (&self.cluster.client, BTreeMap::new());
        let (mut cordoned, mut rebuilt_at) = (BTreeSet::new(), None::<Instant>);
        let mut unhealthy = BTreeSet::<String>::new();
        loop {
            tokio::time::sleep(Duration::from_millis(500)).await;
            // In this order, a drain cannot be the cause of a state that was seen before its cordon.
            let (Some(volumes), Some(replicas), Some(now_cordoned)) = (
                list(client, "Volume").await,
                list(client, "Replica").await,
                self.cordoned().await,
            ) else {
                continue;
            };
            let was_degraded = !unhealthy.is_empty();
            unhealthy.clear();
            for volume in &volumes {
                let name = volume["metadata"]["name"].as_str().unwrap();
                let state = self.judge(name, volume, &replicas);
                if states.insert(name.to_owned(), state.clone()).as_ref() != Some(&state) {
                    self.cluster.terminal.log(format_args!("  {name}: {state}"));
                }
                let (status, wanted) = (&volume["status"], &volume["spec"]["numberOfReplicas"]);
                let is_short = wanted.as_u64() > Some(holders(name, &replicas).len() as u64);
                if status["robustness"] == "degraded" || (is_short && status["state"] != "detached")
                {
                    unhealthy.insert(name.to_owned());
                }
            }
            if was_degraded && unhealthy.is_empty() {
                rebuilt_at = Some(Instant::now());
            }
            for node in now_cordoned.difference(&cordoned) {
                let early = unhealthy.iter().map(|name| (node.clone(), name.clone()));
                self.early_drains.borrow_mut().extend(early);
                self.cluster.terminal.log(format_args!("  cordon {node}"));
                if let Some(at) = rebuilt_at.take() {
                    let gap = at.elapsed().as_secs();
                    println!("proof: from the last rebuild to the drain of {node}: {gap} s");
                }
            }
            cordoned = now_cordoned;
        }
    }

    /// Records whether `volume` is offline, and describes its state.
    fn judge(&self, name: &str, volume: &Value, replicas: &[Value]) -> String {
        let nodes = holders(name, replicas);
        let status = &volume["status"];
        let is_served = status["robustness"] != "faulted" && nodes.iter().any(|node| is_on(node));
        let written = self.acknowledged.borrow().get(name).map(BTreeSet::len);
        if !is_served && written > Some(0) && volume["spec"]["numberOfReplicas"] != 1 {
            self.offline.borrow_mut().insert(name.to_owned());
        }
        let (state, robustness) = (&status["state"], &status["robustness"]);
        let at = &status["currentNodeID"];
        format!("{state} {at}, {robustness}, healthy on {nodes:?}").replace('"', "")
    }

    async fn cordoned(&self) -> Option<BTreeSet<String>> {
        let nodes = Api::<Node>::all(self.cluster.client.clone());
        let selection = ListParams::default().fields("spec.unschedulable=true");
        let listed = tokio::time::timeout(Duration::from_secs(5), nodes.list(&selection)).await;
        Some(listed.ok()?.ok()?.iter().map(Node::name_any).collect())
    }
}

/// The Nodes that have a healthy replica of the volume `name`.
fn holders<'r>(name: &str, replicas: &'r [Value]) -> BTreeSet<&'r str> {
    let replicas = replicas.iter().filter(|r| r["spec"]["volumeName"] == name);
    let healthy = replicas.filter(|replica| is_healthy(replica));
    healthy
        .filter_map(|replica| replica["spec"]["nodeID"].as_str())
        .collect()
}

/// A node has its network namespace only while it has power.
fn is_on(node: &str) -> bool {
    std::path::Path::new("/run/netns").join(node).exists()
}
