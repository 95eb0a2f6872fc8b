# Fails while an upgrade needs action. Goes beside clusters/demo/ichor.yaml.
#
# This Kustomization is separate, so that a failed check never delays the commit that fixes the cause.
# Let no other Kustomization depend on it, and exclude it from spec.rollout.healthChecks.
apiVersion: kustomize.toolkit.fluxcd.io/v1
kind: Kustomization
metadata:
  name: ichor-health
  namespace: flux-system
spec:
  sourceRef: {kind: GitRepository, name: flux-system}
  path: ./talos/health
  interval: 1m
  timeout: 30s
  prune: false
  healthChecks:
    - {apiVersion: ichor.maesh.dev/v1alpha1, kind: TalosCluster, name: demo, namespace: ichor-clusters}
  healthCheckExprs:
    - apiVersion: ichor.maesh.dev/v1alpha1
      kind: TalosCluster
      # The agent has not seen the latest spec, or a machine has not reported its versions.
      inProgress: >-
        !has(status.conditions) || status.conditions.exists(c, c.type == 'UpToDate' &&
        (c.observedGeneration < metadata.generation || c.status == 'Unknown'))
      failed: >-
        status.conditions.exists(c, c.type == 'UpToDate' &&
        !(c.reason in ['VersionsMatch', 'Upgrading', 'UpgradeWaiting', 'ObserveMode']))
      current: "true"
