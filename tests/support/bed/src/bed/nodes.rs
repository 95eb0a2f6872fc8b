//! Connects the simulated machines to their kubelets, and applies faults to them.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use kube::api::{Patch, PatchParams};
use serde_json::json;
use tokio_util::task::AbortOnDropHandle;

use crate::error::{BedError, Result};
use crate::kubelet::{Kubelets, NodeIdentity, NodeRole};
use crate::playground::command::{EtcdAlarm, NodeAction, Place, Uuid};
use crate::sim::{AfterWipe, Call, Member, Node, Role};

use super::{Bed, NodeInfo};

/// Runs a machine's kubelet while the machine is running, configured and reachable. The kubelet
/// restarts at each boot.
pub(super) fn follow(
    node: Arc<Node>,
    kubelets: Arc<Kubelets>,
    schedulable: bool,
) -> AbortOnDropHandle<()> {
    AbortOnDropHandle::new(tokio::spawn(async move {
        let mut states = node.state();
        let mut boot = None;
        let mut shutdowns = 0;
        let mut name = node.host_name();
        loop {
            let state = states.borrow_and_update().clone();
            let kubelet = format!(
                "{}/{}/{}",
                state.boot_id, state.kubelet_version, state.address
            );
            if name != state.name {
                kubelets.stop(&name);
                name.clone_from(&state.name);
            }
            if shutdowns != state.graceful_shutdowns {
                shutdowns = state.graceful_shutdowns;
                kubelets.shut_down(&state.name).await;
            }
            if state.in_cluster && state.kubelet_crashes {
                kubelets.crash(&state.name);
                // The kubelet registers again when its configuration is fixed.
                boot = Some(String::new());
            } else if state.in_cluster && boot.as_ref() != Some(&kubelet) {
                let identity = NodeIdentity {
                    name: state.name.clone(),
                    role: match state.role {
                        Role::ControlPlane => NodeRole::ControlPlane { schedulable },
                        Role::Worker => NodeRole::Worker,
                    },
                    address: IpAddr::V4(state.address),
                    system_uuid: node.hardware_uuid.clone(),
                    boot_id: state.boot_id.clone(),
                    kubelet_version: state.kubelet_version.clone(),
                    machine: Some(Arc::clone(&node)),
                    os_image: format!("Talos ({})", node.system().version),
                };
                match kubelets.run(identity).await {
                    Ok(()) => boot = Some(kubelet),
                    Err(error) => {
                        // The API server may be unavailable, for example if etcd lost quorum.
                        tracing::debug!(node = state.name, %error, "the kubelet does not come up yet");
                        let _ =
                            tokio::time::timeout(Duration::from_secs(1), states.changed()).await;
                        continue;
                    }
                }
            } else if !state.in_cluster && boot.take().is_some() {
                if state.stage == ichor_talos::Stage::Resetting {
                    kubelets.wiped(&state.name).await;
                } else {
                    kubelets.stop(&state.name);
                }
            }
            if states.changed().await.is_err() {
                return;
            }
        }
    }))
}

/// A machine's name, role and `spec.address`.
pub(super) fn info(node: &Node) -> NodeInfo {
    NodeInfo {
        name: node.name.clone(),
        role: match node.role {
            Role::ControlPlane => "controlplane",
            Role::Worker => "worker",
        },
        address: node.address().to_string(),
    }
}

impl Bed {
    /// A simulated machine, by its name.
    pub fn node(&self, name: &str) -> Result<&Arc<Node>> {
        self.sim.node(name)
    }

    /// The simulated machines.
    pub fn sim(&self) -> &crate::sim::SimCluster {
        &self.sim
    }

    /// Performs an action on a machine. Returns the text to print.
    pub async fn node_action(&self, name: &str, action: NodeAction) -> Result<String> {
        let node = self.node(name)?;
        match action {
            NodeAction::PowerOff { drop: false } => node.power_off().await,
            NodeAction::PowerOff { drop: true } => node.vanish().await?,
            NodeAction::PowerOn => node.power_on().await,
            NodeAction::Cut => node.cut(),
            NodeAction::Heal => {
                node.slow(Duration::ZERO);
                node.heal();
            }
            NodeAction::Slow { ms } => node.slow(Duration::from_millis(ms)),
            NodeAction::EtcdStop => node.etcd_stop(),
            NodeAction::EtcdStart => node.etcd_start(),
            NodeAction::EtcdLose => node.lose_etcd_data().await,
            NodeAction::EtcdFreeze => node.etcd_freeze(),
            NodeAction::EtcdThaw => node.etcd_thaw(),
            NodeAction::EtcdAlarm { alarm, disarm } => {
                let alarm = match alarm {
                    EtcdAlarm::Nospace => "NOSPACE",
                    EtcdAlarm::Corrupt => "CORRUPT",
                };
                node.etcd_alarm(alarm, !disarm).await?;
            }
            NodeAction::HoldStaticPods { release } => node.hold_static_pods(!release),
            NodeAction::DiskPressure => {
                let api =
                    kube::Api::<k8s_openapi::api::core::v1::Node>::all(self.client("bed").await?);
                let full = Patch::Strategic(
                    json!({"status": {"conditions": [{"type": "DiskPressure", "status": "True"}]}}),
                );
                let written = api
                    .patch_status(&node.host_name(), &PatchParams::default(), &full)
                    .await;
                written.map_err(|e| BedError::api("failed to write the status of the Node", e))?;
            }
            NodeAction::Rename => {
                node.power_off().await;
                node.rename(&format!("dhcp-{}", node.name));
                node.power_on().await;
            }
            NodeAction::NewAddress => node.change_address(self.sim.spare_address()).await?,
            NodeAction::DiskGone => node.disk_gone(),
            NodeAction::NewDisk => {
                node.power_off().await;
                node.disk_gone();
                node.disk_replaced();
                node.power_on().await;
            }
            NodeAction::Uuid { uuid } => node.tell_hardware_uuid(match uuid {
                Uuid::Own => Some(&node.hardware_uuid),
                Uuid::None => None,
                Uuid::Zeros => Some("00000000-0000-0000-0000-000000000000"),
                Uuid::Common => Some("03000200-0400-0500-0006-000700080009"),
            }),
            NodeAction::AfterWipe { place } => {
                let elsewhere = self.sim.spare_address();
                node.set_after_wipe(match place {
                    Place::Same => AfterWipe::Same,
                    Place::Elsewhere => AfterWipe::At(elsewhere),
                    Place::Lost => AfterWipe::Lost,
                });
                if place == Place::Elsewhere {
                    return Ok(format!(
                        "{name} will have the address {elsewhere} after a wipe\n"
                    ));
                }
            }
            NodeAction::Cloud => node.set_platform_config(true),
            NodeAction::Join => {
                node.join().await?;
                self.kubelets
                    .wait_ready(&node.host_name(), "True", Duration::from_secs(30))
                    .await?;
            }
        }
        Ok(String::new())
    }

    /// The Talos calls that reached the named machine, or any machine.
    pub fn calls(&self, node: Option<&str>) -> Result<Vec<Call>> {
        let mut calls = self.sim.calls();
        if let Some(name) = node {
            let node = self.node(name)?;
            calls.retain(|call| call.node == node.name);
        }
        Ok(calls)
    }

    /// Lists the members directly from the machines' etcd.
    pub async fn etcd_members(&self) -> Result<Vec<Member>> {
        self.sim.etcd_members().await
    }
}
