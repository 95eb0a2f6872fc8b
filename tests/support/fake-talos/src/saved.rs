//! Saves and loads the machines of an in-memory cluster that is at rest.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::installer::Boot;
use super::{SimCluster, lock};

/// The state of a cluster whose etcd still has its initial members. Faults are not included.
#[derive(Debug, Serialize, Deserialize)]
pub struct Saved {
    raft: Option<Raft>,
    machines: BTreeMap<String, Machine>,
}

/// The position of etcd's log, from which the agent detects a restore.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Raft {
    pub leader: u64,
    pub term: u64,
    pub index: u64,
}

#[derive(Debug, Serialize, Deserialize)]
struct Machine {
    powered: bool,
    boot_id: String,
    boot_time: u64,
    uptime: Duration,
    node_id: Option<String>,
    config: Option<String>,
    active: Option<String>,
    is_written: bool,
    boot: Boot,
}

impl SimCluster {
    /// The current state.
    pub fn save(&self) -> Saved {
        let machines = self.nodes().iter().map(|node| {
            let boot = lock(&node.boot).clone();
            let inner = lock(&node.inner);
            let machine = Machine {
                powered: inner.powered,
                boot_id: inner.boot_id.clone(),
                boot_time: inner.boot_time,
                uptime: inner.booted.elapsed(),
                node_id: inner.disk.node_id.clone(),
                config: inner.disk.config.clone(),
                active: inner.active.clone(),
                is_written: inner.is_written,
                boot,
            };
            (node.name.clone(), machine)
        });
        Saved {
            raft: self.shared.etcd.model().map(super::etcd_model::Model::raft),
            machines: machines.collect(),
        }
    }

    /// Gives running machines a saved state. Components with other settings restart.
    pub async fn load(&self, saved: Saved) -> ichor_test_host::Result<()> {
        for (name, machine) in saved.machines {
            let node = self.node(&name)?;
            *lock(&node.boot) = machine.boot;
            node.update(|inner| {
                (inner.boot_id, inner.boot_time) = (machine.boot_id, machine.boot_time);
                inner.booted = Instant::now() - machine.uptime;
                (inner.disk.node_id, inner.disk.config) = (machine.node_id, machine.config);
                (inner.active, inner.is_written) = (machine.active, machine.is_written);
            });
            node.rewire();
            if !machine.powered {
                node.power_off().await;
            }
        }
        if let Some((model, raft)) = self.shared.etcd.model().zip(saved.raft) {
            model.set_raft(&raft);
        }
        Ok(())
    }
}
