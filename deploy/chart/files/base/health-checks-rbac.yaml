# Lets the agent list the objects of spec.rollout.healthChecks. Kubernetes fills this role from the
# ClusterRoles that have the label below.
#
# Do not add `rules`, not even an empty list: Argo CD and Flux would report drift, and each sync
# would remove the aggregated permissions.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: ichor-agent-health-checks
aggregationRule:
  clusterRoleSelectors:
    - matchLabels:
        ichor.maesh.dev/aggregate-to-health-checks: "true"
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: ichor-agent-health-checks
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: ichor-agent-health-checks
subjects:
  - kind: ServiceAccount
    name: ichor-agent
    namespace: ichor-system
