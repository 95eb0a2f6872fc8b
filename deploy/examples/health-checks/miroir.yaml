# Waits between machines until every Miroir volume is in sync on all its Nodes.
# Merge these fields into your TalosCluster, and apply rbac.yaml.
spec:
  storage:
    drivers:
      miroir.home-operations.com: HealthChecked
  workers:
    maxUnavailable: 1
  rollout:
    healthChecks:
      - apiVersion: miroir.home-operations.com/v1alpha1
        kind: MiroirVolume
        allowEmpty: true
        expression: status.?phase.orValue('') == 'Ready'
