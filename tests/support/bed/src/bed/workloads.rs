//! Workloads that behave like the software that complicates real drains and reboots.

use std::time::Duration;

use k8s_openapi::api::apps::v1::{DaemonSet, Deployment};
use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::{DeleteParams, Patch, PatchParams};
use kube::runtime::reflector::Store;
use kube::{Api, Client, Resource, ResourceExt as _};
use serde_json::{Value, json};
use tokio_util::task::AbortOnDropHandle;

use super::Bed;
use crate::error::{BedError, Result};
use crate::kubelet::{BROKEN_ON, BROKEN_WITH};
use crate::playground::command::Workload;

/// The namespace of these workloads.
pub const NAMESPACE: &str = "default";

impl Bed {
    /// Creates or updates a workload, and returns its name.
    pub async fn add_workload(&self, workload: &Workload) -> Result<String> {
        let client = &self.client("bed").await?;
        let containers = json!([{"name": "main", "image": "none"}]);
        let template = |name: &str, spec: Value| {
            let mut pod =
                json!({"containers": containers, "tolerations": [{"operator": "Exists"}]});
            pod["nodeSelector"] = spec;
            json!({"selector": {"matchLabels": {"app": name}}, "template": {"metadata": {"labels": {"app": name}}, "spec": pod}})
        };
        match workload {
            Workload::Network {
                broken_on,
                broken_with,
            } => {
                let mut spec = template("cni", json!({}));
                spec["template"]["metadata"]["annotations"] = json!({BROKEN_ON: broken_on});
                if let Some(text) = broken_with {
                    spec["template"]["metadata"]["annotations"][BROKEN_WITH] = json!(text);
                }
                apply::<DaemonSet>(client, "cni", json!({"spec": spec})).await
            }
            Workload::Protected { node } => {
                let name = format!("database-{node}");
                let mut spec = template(&name, json!({"kubernetes.io/hostname": node}));
                spec["template"]["spec"]["tolerations"] = json!([]);
                let budget = json!({"maxUnavailable": 0, "selector": spec["selector"]});
                apply::<PodDisruptionBudget>(client, &name, json!({"spec": budget})).await?;
                apply::<Deployment>(client, &name, json!({"spec": spec})).await
            }
            Workload::Returning { node } => {
                let name = format!("operator-{node}");
                let spec = template(&name, json!({"kubernetes.io/hostname": node}));
                apply::<Deployment>(client, &name, json!({"spec": spec})).await
            }
            Workload::InstanceManager { node } => {
                let name = instance_manager(node);
                // The garbage collector leaves a pod alone whose owner's kind it does not know.
                let owner = json!({"apiVersion": "longhorn.io/v1beta2", "kind": "InstanceManager", "name": name, "uid": name, "controller": true});
                let metadata = json!({"labels": {"app": name}, "ownerReferences": [owner]});
                let pod = json!({"metadata": metadata, "spec": {"nodeName": node, "containers": containers}});
                let budget = json!({"minAvailable": 1, "selector": {"matchLabels": {"app": name}}});
                apply::<PodDisruptionBudget>(client, &name, json!({"spec": budget})).await?;
                apply::<Pod>(client, &name, pod).await
            }
        }
    }
}

fn instance_manager(node: &str) -> String {
    format!("instance-manager-{node}")
}

async fn apply<K>(client: &Client, name: &str, mut object: Value) -> Result<String>
where
    K: Resource<DynamicType = (), Scope = k8s_openapi::NamespaceResourceScope>
        + Clone
        + std::fmt::Debug
        + serde::de::DeserializeOwned,
{
    (object["apiVersion"], object["kind"]) = (json!(K::api_version(&())), json!(K::kind(&())));
    object["metadata"]["name"] = json!(name);
    let api: Api<K> = Api::namespaced(client.clone(), NAMESPACE);
    let params = PatchParams::apply("bed").force();
    let applied = api.patch(name, &params, &Patch::Apply(object)).await;
    applied.map_err(|e| BedError::api(format!("failed to apply {name}"), e))?;
    Ok(format!("{}/{name}", K::kind(&()).to_lowercase()))
}

/// Like Longhorn, deletes the PodDisruptionBudget of an instance manager after its Node is cordoned.
pub(super) fn release_instance_managers(
    client: Client,
    pods: Store<Pod>,
    nodes: Store<Node>,
) -> AbortOnDropHandle<()> {
    let budgets: Api<PodDisruptionBudget> = Api::namespaced(client, NAMESPACE);
    AbortOnDropHandle::new(tokio::spawn(async move {
        loop {
            tokio::time::sleep(Duration::from_millis(500)).await;
            for node in nodes.state() {
                let name = instance_manager(&node.name_any());
                if node.spec.as_ref().and_then(|spec| spec.unschedulable) == Some(true)
                    && pods.find(|pod| pod.name_any() == name).is_some()
                {
                    let _ = budgets.delete(&name, &DeleteParams::default()).await;
                }
            }
        }
    }))
}
