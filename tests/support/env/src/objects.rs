//! Creates, patches and deletes Ichor's resources as an administrator.

use ichor_api::conditions::JOINED;
use ichor_api::{ConditionStatus, TalosCluster, TalosMachine, names};
use ichor_bed::bed::objects::{CLUSTER, Machine};
use ichor_bed::sim::Role;
use ichor_bed::wait;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams};
use serde_json::{Value, json};

use super::{SOON, TestEnv};

/// Retries a write while the webhook is unavailable, as it can be just after the agent starts.
async fn served<T>(write: impl AsyncFn() -> kube::Result<T>) -> T {
    wait::until(SOON, "admission to be served", async || {
        match write().await {
            Err(kube::Error::Api(status)) if status.message.contains("failed calling webhook") => {
                Err(status.message)
            }
            other => Ok(other),
        }
    })
    .await
    .unwrap()
    .unwrap()
}

impl TestEnv {
    /// Merges `patch` into a TalosMachine.
    pub async fn patch(&self, name: &str, patch: Value) -> TalosMachine {
        served(async || self.try_patch(name, patch.clone()).await).await
    }

    pub async fn try_patch(&self, name: &str, patch: Value) -> kube::Result<TalosMachine> {
        self.machines()
            .patch(name, &PatchParams::default(), &Patch::Merge(patch))
            .await
    }

    /// Merges `patch` into the TalosCluster.
    pub async fn patch_cluster(&self, patch: Value) -> TalosCluster {
        self.clusters()
            .patch(CLUSTER, &PatchParams::default(), &Patch::Merge(patch))
            .await
            .unwrap()
    }

    /// Sets or removes an annotation on a TalosMachine.
    pub async fn annotate(&self, name: &str, key: &str, value: Option<&str>) {
        self.patch(name, json!({"metadata": {"annotations": {key: value}}}))
            .await;
    }

    pub async fn allow_delete(&self, name: &str) {
        self.annotate(name, names::ALLOW_DELETE, Some("true")).await;
    }

    /// `kubectl delete tm NAME --wait=false`.
    pub async fn try_delete(&self, name: &str) -> kube::Result<()> {
        self.machines()
            .delete(name, &DeleteParams::default())
            .await
            .map(drop)
    }

    /// Sets the allow-delete annotation and deletes the TalosMachine.
    pub async fn delete(&self, name: &str) {
        self.allow_delete(name).await;
        served(async || self.try_delete(name).await).await;
    }

    /// Permanently deletes a TalosMachine without changing its machine.
    pub async fn unmanage(&self, name: &str) {
        super::initial_state::strip(&self.admin, name).await;
    }

    /// Asserts that admission denies the deletion with a 403 and returns the message.
    pub async fn refused_delete(&self, name: &str) -> String {
        denied(self.try_delete(name).await)
    }

    /// Approves a running machine and waits until the agent has adopted it.
    pub async fn approve(&self, name: &str) {
        self.patch(name, json!({"spec": {"approved": true}})).await;
        self.until_machine(name, "be joined", |machine| {
            let joined = machine.condition(JOINED);
            match joined {
                Some(c) if c.status == ConditionStatus::True => Ok(()),
                _ => Err(super::waits::said(machine)),
            }
        })
        .await;
    }

    /// The TalosMachine manifest that a user would write for a machine.
    pub fn object(&self, name: &str, approved: bool) -> Value {
        let node = self.machine_of(name);
        Machine {
            name: name.to_owned(),
            role: role(node.role),
            address: node.address().to_string(),
            approved,
        }
        .object()
    }

    /// Creates a TalosMachine.
    pub async fn create(&self, object: Value) -> TalosMachine {
        self.try_create(object).await.unwrap()
    }

    pub async fn try_create(&self, object: Value) -> kube::Result<TalosMachine> {
        let machine: TalosMachine = serde_json::from_value(object).unwrap();
        self.machines()
            .create(&PostParams::default(), &machine)
            .await
    }
}

pub(super) fn role(role: Role) -> &'static str {
    match role {
        Role::ControlPlane => "controlplane",
        Role::Worker => "worker",
    }
}

/// Asserts that the request was denied with a 403 and returns the message.
pub fn denied<T: std::fmt::Debug>(answer: kube::Result<T>) -> String {
    match answer {
        Err(kube::Error::Api(status)) if status.code == 403 => status.message,
        other => panic!("not refused: {other:?}"),
    }
}
