apiVersion: v1
kind: Namespace
metadata:
  name: ichor-system
  labels:
    pod-security.kubernetes.io/enforce: restricted
  # Deleting the namespace would delete the encryption key in the Secret ichor-records.
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    kustomize.toolkit.fluxcd.io/prune: disabled
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: ichor-agent
  namespace: ichor-system
automountServiceAccountToken: false
