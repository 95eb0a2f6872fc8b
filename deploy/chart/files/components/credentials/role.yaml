# Secrets: the credentials and configurations that TalosClusters and TalosConfigPatches refer to.
# To restrict access further, add resourceNames with a patch.
# Leases: the lock of each TalosCluster.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: ichor-agent-clusters
rules:
  - apiGroups: [""]
    resources: [secrets]
    verbs: [get]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: ichor-agent-clusters
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: ichor-agent-clusters
subjects:
  - kind: ServiceAccount
    name: ichor-agent
    namespace: ichor-system
