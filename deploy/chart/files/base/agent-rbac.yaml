# The agent's permissions. Access to Secrets outside ichor-system is granted per namespace
# (components/credentials).
#
# The token of this account can wipe every managed machine, because it can read talosconfigs with
# the role os:admin. It can also drain and delete Nodes, and list pods. It cannot change webhook
# configurations, create Secrets or pods, or request the tokens of other accounts.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: ichor-agent
rules:
  # patch: finalizers and annotations.
  - apiGroups: [ichor.maesh.dev]
    resources: [talosclusters]
    verbs: [get, list, watch, patch]
  # create: Kubernetes cannot undo a deletion, so a canceled removal recreates the object.
  # delete: deleting a TalosCluster deletes its machines.
  - apiGroups: [ichor.maesh.dev]
    resources: [talosmachines]
    verbs: [get, list, watch, create, patch, delete]
  # create: automatic reboots. delete: finished operations expire.
  - apiGroups: [ichor.maesh.dev]
    resources: [talosoperations]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [ichor.maesh.dev]
    resources: [talosconfigpatches]
    verbs: [get, list, watch]
  - apiGroups: [ichor.maesh.dev]
    resources:
      - talosclusters/status
      - talosconfigpatches/status
      - talosmachines/status
      - talosoperations/status
    verbs: [update, patch]
  - apiGroups: [ichor.maesh.dev]
    resources: [taloshistories]
    verbs: [get, create]
  - apiGroups: [ichor.maesh.dev]
    resources: [taloshistories/status]
    verbs: [update]
  # patch: cordon, uncordon, and the labels and taints of workers. delete: the last step of a removal.
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get, list, watch, patch, delete]
  # The conditions DrainInProgress and Drained.
  - apiGroups: [""]
    resources: [nodes/status]
    verbs: [patch]
  # Drain a Node, and report which PodDisruptionBudget blocks an eviction.
  - apiGroups: [""]
    resources: [pods]
    verbs: [get, list, watch]
  - apiGroups: [""]
    resources: [pods/eviction]
    verbs: [create]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [get, list]
  # Check whether the replacements of evicted pods are refused.
  - apiGroups: [apps]
    resources: [replicasets, statefulsets]
    verbs: [get]
  # Wait for the volumes of evicted pods to detach.
  - apiGroups: [storage.k8s.io]
    resources: [volumeattachments]
    verbs: [get, list]
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [get]
  # Before a wipe, check whether the machine has the only copy of a local, Longhorn, Ceph or
  # Mayastor volume. During a rollout, wait for that storage to recover.
  - apiGroups: [""]
    resources: [persistentvolumes]
    verbs: [list]
  - apiGroups: [longhorn.io]
    resources: [nodes, replicas, settings, shards, volumes]
    verbs: [list]
  - apiGroups: [ceph.rook.io]
    resources: [cephblockpools, cephclusters, cephfilesystems, cephobjectstores, cephobjectzones]
    verbs: [list]
  - apiGroups: [openebs.io]
    resources: [diskpools]
    verbs: [list]
  # Before a drain, check whether a virtual machine can migrate.
  - apiGroups: [kubevirt.io]
    resources: [virtualmachineinstances]
    verbs: [get]
  # Observe the cluster locks. Write access is granted per namespace.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get, list, watch]
  # Detect a terminating namespace, and identify the cluster by the UID of kube-system.
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [get]
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create]
  # Check whether a user has the verb override.
  - apiGroups: [authorization.k8s.io]
    resources: [subjectaccessreviews]
    verbs: [create]
  # Determine whether Argo CD or Flux manages an object, and when a sync would revert a change.
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [argocd-cm]
    verbs: [get]
  - apiGroups: [argoproj.io]
    resources: [applications, appprojects]
    verbs: [get]
  - apiGroups: [kustomize.toolkit.fluxcd.io]
    resources: [kustomizations]
    verbs: [get]
  - apiGroups: [helm.toolkit.fluxcd.io]
    resources: [helmreleases]
    verbs: [get]
  - apiGroups: [fluxcd.controlplane.io]
    resources: [resourcesets]
    verbs: [get]
  # Check whether the default GitOps service accounts apply.
  - apiGroups: [admissionregistration.k8s.io]
    resources: [validatingwebhookconfigurations]
    resourceNames: [ichor]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: ichor-agent
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: ichor-agent
subjects:
  - kind: ServiceAccount
    name: ichor-agent
    namespace: ichor-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: ichor-agent
  namespace: ichor-system
rules:
  # Leader election.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create, patch]
  # Each replica issues its serving certificate from this CA (see webhook-ca.yaml).
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [ichor-webhook-tls]
    verbs: [get]
  # The encryption key for sensitive values in TalosMachine status.
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [ichor-records]
    verbs: [get, update]
  # Move the agent's own pod off a draining Node.
  - apiGroups: [""]
    resources: [pods]
    verbs: [delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: ichor-agent
  namespace: ichor-system
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: ichor-agent
subjects:
  - kind: ServiceAccount
    name: ichor-agent
    namespace: ichor-system
---
# The agent stores its encryption key here. The manifest has no `data`, so reapplying it keeps the
# key. The annotations keep the key when Helm uninstalls Ichor, or Argo CD or Flux prunes it.
apiVersion: v1
kind: Secret
metadata:
  name: ichor-records
  namespace: ichor-system
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    kustomize.toolkit.fluxcd.io/prune: disabled
