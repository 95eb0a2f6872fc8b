//! Installs the shipped manifests, the test users' permissions and the cluster `demo`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use ichor_api::{TalosCluster, TalosMachine, names};
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{Secret, Service};
use k8s_openapi::api::rbac::v1::RoleBinding;
use kube::api::{ApiResource, DeleteParams, DynamicObject, Patch, PatchParams, PostParams};
use kube::core::GroupVersionKind;
use kube::{Api, Client};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::error::{BedError, Result};
use crate::wait::until;

/// Name of the TalosCluster.
pub const CLUSTER: &str = "demo";
/// Its namespace.
pub const NAMESPACE: &str = "default";
/// Name of the Secret with its talosconfig.
pub const TALOSCONFIG: &str = "demo-talosconfig";
/// Name of the Secret with the configurations for new machines.
pub const CONFIGURATIONS: &str = "demo-configurations";

/// A TalosMachine to create.
#[derive(Clone, Debug)]
pub struct Machine {
    /// Its name, and that of its Node.
    pub name: String,
    /// `controlplane` or `worker`.
    pub role: &'static str,
    /// The address of the Talos API.
    pub address: String,
    /// Whether it is approved.
    pub approved: bool,
}

/// Installs Ichor as an administrator would, from the shipped manifests or with a shell command.
pub async fn install(kubectl: &Path, kubeconfig: &Path, line: Option<&str>) -> Result<()> {
    let line = line.unwrap_or(
        "kubectl apply --server-side --validate=false -k deploy/overlays/default-namespace",
    );
    let mut path = kubectl.parent().unwrap_or(kubectl).as_os_str().to_owned();
    path.push(":");
    path.push(std::env::var_os("PATH").unwrap_or_default());
    let output = tokio::process::Command::new("sh")
        .args(["-ec", line])
        .current_dir(crate::assets::workspace_root())
        .env("PATH", path)
        .env("KUBECONFIG", kubeconfig)
        .kill_on_drop(true)
        .output()
        .await
        .map_err(|e| BedError::io("failed to run a shell", e))?;
    if output.status.success() {
        return Ok(());
    }
    Err(BedError::Refused(format!(
        "{line} failed:\n{}",
        String::from_utf8_lossy(&output.stderr)
    )))
}

/// Scales a Deployment in the agent's namespace.
pub async fn scale(client: &Client, name: &str, replicas: usize) -> Result<Deployment> {
    let api: Api<Deployment> = Api::namespaced(client.clone(), names::AGENT_NAMESPACE);
    let patch = Patch::Merge(json!({"spec": {"replicas": replicas}}));
    api.patch(name, &PatchParams::default(), &patch)
        .await
        .map_err(|e| BedError::api(format!("failed to scale Deployment {name}"), e))
}

/// Deletes the webhook configuration. Without an agent, the webhook would block every write to
/// Ichor's resources.
pub async fn remove_webhooks(client: &Client) -> Result<()> {
    use k8s_openapi::api::admissionregistration::v1::ValidatingWebhookConfiguration;
    let api: Api<ValidatingWebhookConfiguration> = Api::all(client.clone());
    match api.delete("ichor", &DeleteParams::default()).await {
        Err(kube::Error::Api(status)) if status.is_not_found() => Ok(()),
        Err(error) => Err(BedError::api(
            "failed to delete the webhook configuration",
            error,
        )),
        Ok(_) => Ok(()),
    }
}

/// `ClusterIP:443` of the webhook's Service.
pub async fn webhook_service(client: &Client) -> Result<String> {
    let api: Api<Service> = Api::namespaced(client.clone(), names::AGENT_NAMESPACE);
    let service = api
        .get("ichor-webhook")
        .await
        .map_err(|e| BedError::api("failed to read the webhook's Service", e))?;
    service
        .spec
        .and_then(|s| s.cluster_ip)
        .map(|ip| format!("{ip}:443"))
        .ok_or_else(|| BedError::Refused("the webhook's Service has no ClusterIP".to_owned()))
}

/// Gives `editor` and `viewer` the shipped roles in the cluster's namespace, and nothing else.
pub async fn bind_users(client: &Client) -> Result<()> {
    let api: Api<RoleBinding> = Api::namespaced(client.clone(), NAMESPACE);
    for (user, role) in [("editor", "ichor-editor"), ("viewer", "ichor-viewer")] {
        let binding = json!({
            "metadata": {"name": format!("bed-{user}")},
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": role},
            "subjects": [{"apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": user}],
        });
        create(&api, binding, &format!("RoleBinding of {user}")).await?;
    }
    Ok(())
}

/// Creates the Secret with the talosconfig.
pub async fn create_talosconfig(client: &Client, talosconfig: &str) -> Result<()> {
    let api: Api<Secret> = Api::namespaced(client.clone(), NAMESPACE);
    let secret = json!({
        "metadata": {"name": TALOSCONFIG, "labels": {names::CREDENTIALS: "talos"}},
        "stringData": {"talosconfig": talosconfig},
    });
    create(&api, secret, "Secret with the talosconfig").await
}

/// Creates the Secret with the configurations for new machines.
pub async fn create_configurations(
    client: &Client,
    control_plane: &str,
    worker: &str,
) -> Result<()> {
    let api: Api<Secret> = Api::namespaced(client.clone(), NAMESPACE);
    let secret = json!({
        "metadata": {"name": CONFIGURATIONS, "labels": {names::CREDENTIALS: "configuration"}},
        "stringData": {
            "controlplane.yaml": control_plane,
            "worker.yaml": worker,
        },
    });
    create(&api, secret, "Secret with the machine configurations").await
}

/// Creates the TalosCluster and its machines. If a webhook is configured, waits until it responds.
/// `gitops` is the value of `spec.gitops`.
pub async fn create_cluster(
    client: &Client,
    count: i32,
    gitops: Option<Value>,
    machines: &[Machine],
) -> Result<()> {
    let clusters: Api<TalosCluster> = Api::namespaced(client.clone(), NAMESPACE);
    let mut cluster = json!({
        "apiVersion": "ichor.maesh.dev/v1alpha1",
        "kind": "TalosCluster",
        "metadata": {"name": CLUSTER},
        "spec": {
            "controlPlane": {"count": count},
            "talos": {"credentialsSecretRef": {"name": TALOSCONFIG}, "configSecretRef": {"name": CONFIGURATIONS}},
        },
    });
    if let Some(gitops) = gitops {
        cluster["spec"]["gitops"] = gitops;
    }
    create(&clusters, cluster, "TalosCluster").await?;
    let api: Api<TalosMachine> = Api::namespaced(client.clone(), NAMESPACE);
    for machine in machines {
        create(
            &api,
            machine.object(),
            &format!("TalosMachine {}", machine.name),
        )
        .await?;
    }
    Ok(())
}

impl Machine {
    /// The TalosMachine.
    pub fn object(&self) -> Value {
        json!({
            "apiVersion": "ichor.maesh.dev/v1alpha1",
            "kind": "TalosMachine",
            "metadata": {"name": self.name},
            "spec": {
                "clusterRef": {"name": CLUSTER},
                "role": self.role,
                "approved": self.approved,
                "address": self.address,
            },
        })
    }
}

/// Creates any object, cluster-scoped where it has no namespace, as [`create`] does.
pub(crate) async fn ensure(client: &Client, object: Value) -> Result<()> {
    let text = |pointer: &str| object.pointer(pointer).and_then(Value::as_str);
    let (group, version) = match text("/apiVersion").unwrap_or_default() {
        core if !core.contains('/') => ("", core),
        both => both.split_once('/').unwrap_or_default(),
    };
    let kind = text("/kind").unwrap_or_default();
    let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, kind));
    let api: Api<DynamicObject> = match text("/metadata/namespace") {
        Some(namespace) => Api::namespaced_with(client.clone(), namespace, &resource),
        None => Api::all_with(client.clone(), &resource),
    };
    let what = format!("{kind} {}", text("/metadata/name").unwrap_or_default());
    create(&api, object, &what).await
}

/// Creates an object. Retries for a minute while a dependency is still starting (a webhook, a CRD,
/// a namespace's controller).
pub async fn create<K>(api: &Api<K>, object: Value, what: &str) -> Result<()>
where
    K: kube::Resource + Clone + std::fmt::Debug + DeserializeOwned + serde::Serialize,
{
    let object: K = serde_json::from_value(object)
        .map_err(|e| BedError::Refused(format!("failed to describe the {what}: {e}")))?;
    let what = format!("the {what} to be created");
    until(Duration::from_mins(1), &what, async || {
        match api.create(&PostParams::default(), &object).await {
            Ok(_) => Ok(Ok(())),
            Err(kube::Error::Api(status)) if status.is_already_exists() => Ok(Ok(())),
            Err(kube::Error::Api(status)) if status.is_invalid() => {
                Ok(Err(kube::Error::Api(status)))
            }
            Err(error) => Err(error.to_string()),
        }
    })
    .await?
    .map_err(|e| BedError::api(format!("failed to create {what}"), e))
}

/// Writes the kubeconfig of a bed.
pub fn write_kubeconfig(state: &Path, text: &str) -> Result<PathBuf> {
    let path = state.join("kubeconfig");
    crate::agents::write_private(&path, text)?;
    Ok(path)
}
