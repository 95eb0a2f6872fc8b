# Goes in the path that you bootstrapped Flux with, and applies talos/demo.
apiVersion: kustomize.toolkit.fluxcd.io/v1
kind: Kustomization
metadata:
  name: ichor-clusters
  namespace: flux-system
spec:
  sourceRef: {kind: GitRepository, name: flux-system}
  path: ./talos/demo
  targetNamespace: ichor-clusters
  interval: 10m
  # Admission rejects the pruning of a machine until `kubectl ichor remove` has allowed it.
  prune: true
