//! Tells the cluster lock whether the cluster is transitioning or has calls with an unknown outcome.

use std::sync::Arc;

use async_trait::async_trait;
use ichor_api::conditions::IntentStep;
use ichor_api::machine::{Intent, MachineRole, TalosMachineStatus};
use ichor_api::names::parse_etcd_id;
use ichor_api::{TalosCluster, TalosMachine};
use ichor_k8s::reader::FreshMachines;
use ichor_lock::{Operation, UnsettledIntent, View, ViewError};
use ichor_rules::count::stable_count;
use ichor_rules::transition::transitioning;
use ichor_talos::config::TalosConfig;
use tokio::sync::{Mutex, OnceCell};

use crate::probe::etcd::{self, History};
use crate::runtime::context::Context;
use crate::status::removal::record_left;

pub struct ClusterView<'c> {
    ctx: &'c Context,
    namespace: String,
    cluster: String,
    /// The machines from the previous query, if that query changed nothing.
    read: Mutex<Option<FreshMachines>>,
    /// Cached, because the credentials do not change while the lock is being acquired.
    config: OnceCell<(Arc<TalosConfig>, History)>,
}

impl<'c> ClusterView<'c> {
    pub fn new(ctx: &'c Context, namespace: &str, cluster: &str) -> Self {
        Self {
            ctx,
            namespace: namespace.to_owned(),
            cluster: cluster.to_owned(),
            read: Mutex::default(),
            config: OnceCell::new(),
        }
    }

    /// The cluster's credentials, and what it records about its etcd.
    async fn credentials(&self) -> Result<(Arc<TalosConfig>, History), ViewError> {
        let cluster = self.ctx.reader.get(&self.namespace, &self.cluster).await;
        let cluster: Option<TalosCluster> = cluster.map_err(|e| ViewError(e.to_string()))?;
        let cluster = cluster
            .ok_or_else(|| ViewError(format!("TalosCluster {} does not exist", self.cluster)))?;
        let config = self.ctx.credentials.talos(&cluster).await;
        let config = config.map_err(|e| ViewError(e.to_string()))?;
        Ok((config, History::of(Some(&cluster))))
    }

    /// Lists only control planes, because only they can block another operation.
    async fn control_planes(&self) -> Result<FreshMachines, ViewError> {
        self.ctx
            .reader
            .machines_with_role(&self.namespace, &self.cluster, MachineRole::ControlPlane)
            .await
            .map_err(|e| ViewError(e.to_string()))
    }

    /// Records another machine's etcd leave as done if a remaining member no longer lists its ID. That
    /// machine's own removal performs the other steps later. Returns whether it was recorded.
    async fn settle_leave(&self, machine: &TalosMachine, intent: &Intent) -> bool {
        if !intent.call().leaves_etcd() {
            return false;
        }
        let Some(id) = intent.member_id.as_deref().and_then(parse_etcd_id) else {
            return false;
        };
        let Ok((config, history)) = self.credentials().await else {
            return false;
        };
        let Ok(machines) = self.control_planes().await else {
            return false;
        };
        let name = machine.metadata.name.as_deref();
        let observation = etcd::observe(self.ctx, &config, &machines, history, name).await;
        let Some(members) = observation.members().filter(|m| !m.all.is_empty()) else {
            return false;
        };
        let identity = machine.identity();
        let still_there = members.all.iter().any(|m| {
            m.listed.id == id || ichor_rules::owners::matches_identity(&m.listed, &identity)
        });
        if still_there {
            return false;
        }
        let boot = intent.boot_id.clone();
        let record = |status: &mut TalosMachineStatus| record_left(status, boot, Some(id));
        if let Err(error) = crate::status::write(&self.ctx.client, machine, record).await {
            tracing::warn!(machine = name, error = %error, "failed to record that the machine has left etcd");
            return false;
        }
        tracing::info!(
            machine = name,
            "confirmed that a control plane whose removal was interrupted has left etcd"
        );
        true
    }
}

/// Whether this machine's unsettled intent can block another operation. Calls to workers and to
/// machines that have left etcd do not affect etcd.
pub fn blocks_others(machine: &TalosMachine, intent: &Intent) -> bool {
    machine.is_control_plane()
        && !(intent.call() == IntentStep::Reset && ichor_rules::count::leave_confirmed(machine))
}

pub fn unsettled(machine: &TalosMachine, intent: &Intent) -> UnsettledIntent {
    let name = machine.metadata.name.clone().unwrap_or_default();
    UnsettledIntent {
        message: format!("{} on {name} (operation {})", intent.step, intent.operation),
        machine: name,
        step: intent.step.clone(),
        operation: intent.operation.clone(),
    }
}

#[async_trait]
impl View for ClusterView<'_> {
    async fn transitioning(&self) -> Result<Option<String>, ViewError> {
        let read = self.read.lock().await.take();
        let machines = match read {
            Some(machines) => machines,
            None => self.control_planes().await?,
        };
        let (config, history) = self.config.get_or_try_init(|| self.credentials()).await?;
        let observation = etcd::observe(self.ctx, config, &machines, history.clone(), None).await;
        let approved = stable_count(machines.iter());
        Ok(transitioning(approved, observation.members())
            .map(|(reason, message)| format!("{reason}: {message}")))
    }

    async fn unsettled_intents(
        &self,
        operation: &Operation,
        settle: bool,
    ) -> Result<Vec<UnsettledIntent>, ViewError> {
        let own = operation.to_string();
        let mut left = Vec::new();
        let mut settled = false;
        let machines = self.control_planes().await?;
        for machine in machines.iter() {
            let Some(intent) = machine.intent() else {
                continue;
            };
            if intent.operation == own || !blocks_others(machine, intent) {
                continue;
            }
            if settle && self.settle_leave(machine, intent).await {
                settled = true;
                continue;
            }
            left.push(unsettled(machine, intent));
        }
        *self.read.lock().await = (!settled).then_some(machines);
        Ok(left)
    }

    async fn intents_of(&self, operation: &Operation) -> Result<Vec<UnsettledIntent>, ViewError> {
        let own = operation.to_string();
        let machines = self
            .ctx
            .reader
            .machines_of(&self.namespace, &self.cluster)
            .await
            .map_err(|e| ViewError(e.to_string()))?;
        Ok(machines
            .iter()
            .filter_map(|m| {
                let intent = m.intent()?;
                (intent.operation == own).then(|| unsettled(m, intent))
            })
            .collect())
    }
}
