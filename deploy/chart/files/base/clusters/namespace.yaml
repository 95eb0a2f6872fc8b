apiVersion: v1
kind: Namespace
metadata:
  name: ichor-clusters
  labels:
    # Admission refuses to delete this namespace while it contains TalosMachines.
    ichor.maesh.dev/guard: "true"
    pod-security.kubernetes.io/enforce: restricted
  annotations:
    helm.sh/resource-policy: keep
