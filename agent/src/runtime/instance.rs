//! The flags that identify this agent's pod and locate Argo CD.

use clap::Args;

/// The agent's pod. The Deployment sets these values through the downward API.
#[derive(Clone, Debug, Args)]
pub struct Instance {
    /// Name of this pod.
    #[arg(long, env = "POD_NAME", default_value = "ichor-agent")]
    pub pod_name: String,
    /// Namespace of this pod.
    #[arg(long, env = "POD_NAMESPACE", default_value = ichor_api::names::AGENT_NAMESPACE)]
    pub pod_namespace: String,
    /// UID of this pod. Identifies the holder of a cluster lock, so that a restarted container
    /// resumes its locks.
    #[arg(long, env = "POD_UID")]
    pub pod_uid: String,
    /// ServiceAccount of this pod.
    #[arg(long, env = "POD_SERVICE_ACCOUNT", default_value = ichor_api::names::AGENT_SERVICE_ACCOUNT)]
    pub pod_service_account: String,
    /// Name of the Node that this pod runs on.
    #[arg(long, env = "NODE_NAME", default_value = "")]
    pub node_name: String,
    /// Namespace of Argo CD. Its application controller counts as a GitOps service account, unless
    /// the default accounts were replaced.
    #[arg(long, env = "ICHOR_ARGOCD_NAMESPACE", default_value = "argocd")]
    pub argocd_namespace: String,
}
