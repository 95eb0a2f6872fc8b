# Lets the agent list the objects of the health checks in cluster.yaml.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: ichor-health-checks
  labels:
    ichor.maesh.dev/aggregate-to-health-checks: "true"
rules:
  - apiGroups: [apps]
    resources: [deployments]
    verbs: [list]
