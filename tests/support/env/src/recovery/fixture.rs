//! Simulated control planes without Kubernetes, and the disasters that happen to them.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ichor_backup::bump::STORAGE_VERSIONS;
use ichor_bed::assets::ControlPlanePrograms;
use ichor_bed::process::Supervisor;
use ichor_bed::shared::reserve_slot;
use ichor_bed::sim::{EtcdClient, Node, Role, SimCluster, SimOptions};
use ichor_bed::wait::until;
use ichor_talos::{TalosClient, TalosConfig};
use serde_json::{Value, json};

use crate::recovery::workstation::Workstation;
use crate::{CHANGING, SOON};

pub struct Fixture {
    pub sim: SimCluster,
    pub workstation: Workstation,
    _directory: tempfile::TempDir,
}

/// Runs a test in one of the beds' slots.
pub fn scenario(test: impl AsyncFnOnce()) {
    reserve_slot();
    tokio::runtime::Runtime::new().unwrap().block_on(test());
}

impl Fixture {
    pub async fn start(control_planes: usize) -> Self {
        Self::with(|options| options.control_planes = control_planes).await
    }

    /// The key `data` is `old` in the file `backup.snap`, and `new` in the cluster.
    pub async fn with(change: impl FnOnce(&mut SimOptions)) -> Self {
        let programs = ControlPlanePrograms::find(|line| eprintln!("{line}"))
            .await
            .unwrap();
        let directory = tempfile::tempdir().unwrap();
        let supervisor = Supervisor::new(directory.path(), &[]).unwrap();
        let mut options =
            SimOptions::new(directory.path().join("nodes"), supervisor, programs.etcd());
        (options.workers, options.spare) = (0, false);
        change(&mut options);
        let sim = SimCluster::start(options).await.unwrap();
        let fixture = Self {
            workstation: workstation(&sim).await,
            sim,
            _directory: directory,
        };
        for node in fixture.sim.nodes() {
            let has_version = async || match EtcdClient::default().status(&node.client_url()).await
            {
                // Until etcd has stored its version, it reports 3.5.0.
                Ok(status) if STORAGE_VERSIONS.contains(&&*status.storage_version) => Ok(()),
                other => Err(format!("{other:?}")),
            };
            until(SOON, "a storage version", has_version).await.unwrap();
        }
        fixture.put("data", b"old").await;
        fixture.snapshot("backup.snap").await;
        fixture.put("data", b"new").await;
        fixture
    }

    pub fn node(&self, name: &str) -> &Arc<Node> {
        self.sim.node(name).unwrap()
    }

    /// Sends an idempotent request to cp-1.
    pub async fn kv(&self, method: &str, request: Value) -> Value {
        kv(self.node("cp-1"), method, request).await
    }

    pub async fn put(&self, key: &str, value: &[u8]) {
        self.kv(
            "put",
            json!({"key": STANDARD.encode(key), "value": STANDARD.encode(value)}),
        )
        .await;
    }

    pub async fn snapshot(&self, file: &str) {
        let snapshot = EtcdClient::default()
            .snapshot(&self.node("cp-1").client_url())
            .await;
        std::fs::write(self.workstation.path(file), snapshot.unwrap()).unwrap();
    }

    /// Checks that the running machines form one writable cluster in which `data` has this value.
    pub async fn assert_data(&self, value: &str) {
        let unique = STANDARD.encode(rand::random::<[u8; 8]>());
        self.kv("put", json!({"key": unique})).await;
        for node in control_planes(&self.sim).filter(|node| node.now().powered) {
            let data = kv(node, "range", json!({"key": STANDARD.encode("data")})).await;
            assert_eq!(
                data["kvs"][0]["value"],
                STANDARD.encode(value),
                "{}",
                node.name
            );
            assert_eq!(
                kv(node, "range", json!({"key": unique})).await["count"],
                "1",
                "{}",
                node.name
            );
        }
    }

    pub fn changing_calls(&self) -> Vec<String> {
        let calls = self
            .sim
            .calls()
            .into_iter()
            .filter(|call| CHANGING.contains(&call.method.as_str()));
        calls
            .map(|call| format!("{} {}", call.method, call.node))
            .collect()
    }
}

pub async fn kv(node: &Node, method: &str, request: Value) -> Value {
    let send = async || {
        EtcdClient::default()
            .kv(&node.client_url(), method, request.clone())
            .await
            .map_err(|e| e.to_string())
    };
    until(SOON, "etcd to respond", send).await.unwrap()
}

pub fn control_planes(sim: &SimCluster) -> impl Iterator<Item = &Arc<Node>> {
    sim.nodes()
        .iter()
        .filter(|node| node.role == Role::ControlPlane && node.now().configured)
}

pub async fn workstation(sim: &SimCluster) -> Workstation {
    Workstation::new(
        &sim.talosconfig().unwrap(),
        control_planes(sim).map(|node| node.address()),
    )
    .await
}

/// Waits until Talos reports this state for a machine's etcd service.
pub async fn until_service(sim: &SimCluster, name: &str, state: &str) {
    let config = TalosConfig::parse(&sim.talosconfig().unwrap(), jiff::Timestamp::now()).unwrap();
    let address = sim.node(name).unwrap().address().to_string();
    let has_state = async || match TalosClient::connect(&config, &address)
        .unwrap()
        .service("etcd")
        .await
    {
        Ok(Some(service)) if service.state == state => Ok(()),
        other => Err(format!("{other:?}")),
    };
    until(SOON, state, has_state).await.unwrap();
}

/// Powers machines off once all members have caught up, and waits until the rest have no leader.
pub async fn destroy(sim: &SimCluster, names: &[&str]) {
    for node in control_planes(sim) {
        kv(node, "range", json!({"key": "AA=="})).await;
    }
    for name in names {
        sim.node(name).unwrap().power_off().await;
    }
    for node in control_planes(sim).filter(|node| node.now().powered) {
        until_leaderless(node).await;
    }
}

pub async fn until_leaderless(node: &Node) {
    let is_leaderless = async || match EtcdClient::default().status(&node.client_url()).await {
        Ok(status) if status.leader == 0 => Ok(()),
        other => Err(format!("{other:?}")),
    };
    until(SOON, "quorum to be lost", is_leaderless)
        .await
        .unwrap();
}

/// Deletes every database.
pub async fn lose_all(sim: &SimCluster) {
    for node in control_planes(sim) {
        node.power_off().await;
    }
    for node in control_planes(sim) {
        node.lose_etcd_data().await;
        until_service(sim, &node.name, "Preparing").await;
    }
}
