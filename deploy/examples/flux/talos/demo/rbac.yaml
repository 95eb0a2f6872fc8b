# Lets the agent list the objects of the health checks in cluster.yaml.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: ichor-health-checks
  labels:
    ichor.maesh.dev/aggregate-to-health-checks: "true"
rules:
  - apiGroups: [kustomize.toolkit.fluxcd.io]
    resources: [kustomizations]
    verbs: [list]
  - apiGroups: [batch]
    resources: [jobs]
    verbs: [list]
