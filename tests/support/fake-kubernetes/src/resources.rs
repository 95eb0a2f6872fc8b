//! The kinds that the in-memory API server stores, and their discovery documents.

use serde_json::{Value, json};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Resource {
    pub plural: &'static str,
    pub kind: &'static str,
    pub api_version: &'static str,
    pub is_namespaced: bool,
}

macro_rules! resources {
    ($list:ident: $($name:ident = $api_version:literal $kind:literal $plural:literal $is_namespaced:literal;)+) => {
        $(pub const $name: Resource = Resource {
            plural: $plural,
            kind: $kind,
            api_version: $api_version,
            is_namespaced: $is_namespaced,
        };)+
        pub const $list: &[Resource] = &[$($name),+];
    };
}

// Every server begins with these kinds.
resources! {
    ALL:
    CLUSTER = "ichor.maesh.dev/v1alpha1" "TalosCluster" "talosclusters" true;
    MACHINE = "ichor.maesh.dev/v1alpha1" "TalosMachine" "talosmachines" true;
    OPERATION = "ichor.maesh.dev/v1alpha1" "TalosOperation" "talosoperations" true;
    PATCH = "ichor.maesh.dev/v1alpha1" "TalosConfigPatch" "talosconfigpatches" true;
    HISTORY = "ichor.maesh.dev/v1alpha1" "TalosHistory" "taloshistories" true;
    NODE = "v1" "Node" "nodes" false;
    NAMESPACE = "v1" "Namespace" "namespaces" false;
    POD = "v1" "Pod" "pods" true;
    SECRET = "v1" "Secret" "secrets" true;
    CONFIG_MAP = "v1" "ConfigMap" "configmaps" true;
    CORE_EVENT = "v1" "Event" "events" true;
    VOLUME = "v1" "PersistentVolume" "persistentvolumes" false;
    CLAIM = "v1" "PersistentVolumeClaim" "persistentvolumeclaims" true;
    EVENT = "events.k8s.io/v1" "Event" "events" true;
    LEASE = "coordination.k8s.io/v1" "Lease" "leases" true;
    BUDGET = "policy/v1" "PodDisruptionBudget" "poddisruptionbudgets" true;
    DEPLOYMENT = "apps/v1" "Deployment" "deployments" true;
    REPLICA_SET = "apps/v1" "ReplicaSet" "replicasets" true;
    STATEFUL_SET = "apps/v1" "StatefulSet" "statefulsets" true;
    DAEMON_SET = "apps/v1" "DaemonSet" "daemonsets" true;
    ATTACHMENT = "storage.k8s.io/v1" "VolumeAttachment" "volumeattachments" false;
    STORAGE_CLASS = "storage.k8s.io/v1" "StorageClass" "storageclasses" false;
    CEPH_CLUSTER = "ceph.rook.io/v1" "CephCluster" "cephclusters" true;
    CEPH_POOL = "ceph.rook.io/v1" "CephBlockPool" "cephblockpools" true;
    DISK_POOL = "openebs.io/v1beta2" "DiskPool" "diskpools" true;
    LONGHORN_VOLUME = "longhorn.io/v1beta2" "Volume" "volumes" true;
    KUSTOMIZATION = "kustomize.toolkit.fluxcd.io/v1" "Kustomization" "kustomizations" true;
    JOB = "batch/v1" "Job" "jobs" true;
    DATABASE = "postgresql.cnpg.io/v1" "Cluster" "clusters" true;
    LONGHORN_NODE = "longhorn.io/v1beta2" "Node" "nodes" true;
    LONGHORN_REPLICA = "longhorn.io/v1beta2" "Replica" "replicas" true;
    VIRTUAL_MACHINE = "kubevirt.io/v1" "VirtualMachineInstance" "virtualmachineinstances" true;
    LONGHORN_SETTING = "longhorn.io/v1beta2" "Setting" "settings" true;
    LONGHORN_SHARD = "longhorn.io/v1beta2" "Shard" "shards" true;
}

// A server has one of these kinds only after `Api::put` or `Api::serve`.
resources! {
    OPTIONAL:
    APPLICATION = "argoproj.io/v1alpha1" "Application" "applications" true;
    APP_PROJECT = "argoproj.io/v1alpha1" "AppProject" "appprojects" true;
    HELM_RELEASE = "helm.toolkit.fluxcd.io/v2" "HelmRelease" "helmreleases" true;
    GIT_REPOSITORY = "source.toolkit.fluxcd.io/v1" "GitRepository" "gitrepositories" true;
    RESOURCE_SET = "fluxcd.controlplane.io/v1" "ResourceSet" "resourcesets" true;
    CEPH_FILESYSTEM = "ceph.rook.io/v1" "CephFilesystem" "cephfilesystems" true;
    CEPH_OBJECT_STORE = "ceph.rook.io/v1" "CephObjectStore" "cephobjectstores" true;
    TALOS_ACCOUNT = "talos.dev/v1alpha1" "ServiceAccount" "serviceaccounts" true;
    DEFINITION = "apiextensions.k8s.io/v1" "CustomResourceDefinition" "customresourcedefinitions" false;
    CLUSTER_ROLE = "rbac.authorization.k8s.io/v1" "ClusterRole" "clusterroles" false;
    ROLE = "rbac.authorization.k8s.io/v1" "Role" "roles" true;
    ROLE_BINDING = "rbac.authorization.k8s.io/v1" "RoleBinding" "rolebindings" true;
    WEBHOOKS = "admissionregistration.k8s.io/v1" "ValidatingWebhookConfiguration" "validatingwebhookconfigurations" false;
    POLICY_BINDING = "admissionregistration.k8s.io/v1" "ValidatingAdmissionPolicyBinding" "validatingadmissionpolicybindings" false;
}

impl Resource {
    /// The API group, which is empty for the core kinds.
    pub fn group(self) -> &'static str {
        self.api_version.split_once('/').unwrap_or_default().0
    }

    /// The URL path of the collection.
    pub fn path(self, namespace: &str) -> String {
        let root = if self.api_version.contains('/') {
            "apis"
        } else {
            "api"
        };
        let scope = if self.is_namespaced {
            format!("/namespaces/{namespace}")
        } else {
            String::new()
        };
        format!("/{root}/{}{scope}/{}", self.api_version, self.plural)
    }

    /// The resource that kubectl means by `word`, such as `tcl` or `pod`.
    pub fn named(word: &str) -> Option<Self> {
        let plural = match word {
            "tcl" => CLUSTER.plural,
            "tm" => MACHINE.plural,
            "top" => OPERATION.plural,
            "tcp" => PATCH.plural,
            "pdb" => BUDGET.plural,
            "nodes.longhorn.io" => return Some(LONGHORN_NODE),
            "settings.longhorn.io" => return Some(LONGHORN_SETTING),
            word => word.split('.').next()?,
        };
        let is_named = |r: &&Self| r.plural == plural || r.kind.eq_ignore_ascii_case(word);
        ALL.iter().find(is_named).copied()
    }
}

/// The list of the resources in one API version.
pub(crate) fn discovery(served: &[Resource], api_version: &str) -> Option<Value> {
    let served = served.iter().filter(|r| r.api_version == api_version);
    let resources: Vec<Value> = served
        .map(|r| {
            json!({
                "name": r.plural, "singularName": "", "kind": r.kind, "namespaced": r.is_namespaced,
                "verbs": ["create", "delete", "get", "list", "patch", "update", "watch"],
            })
        })
        .collect();
    let list =
        json!({"kind": "APIResourceList", "groupVersion": api_version, "resources": resources});
    (!resources.is_empty()).then_some(list)
}
