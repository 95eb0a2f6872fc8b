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
  # With wait: true, a patch counts as healthy once its machines have it, which can take until the next window.
  healthCheckExprs:
    - apiVersion: ichor.maesh.dev/v1alpha1
      kind: TalosConfigPatch
      current: has(status.conditions) && status.conditions.exists(c, c.type == 'Ready' && c.status == 'True')
      failed: has(status.conditions) && status.conditions.exists(c, c.reason in ['Refused', 'Conflict', 'Unusable'])
