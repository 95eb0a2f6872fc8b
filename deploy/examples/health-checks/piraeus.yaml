# Waits between machines until every LINSTOR satellite is online, and no Node has lost DRBD's quorum.
# No Kubernetes object shows a resynchronization, so set a delay that covers one.
# Merge these fields into your TalosCluster, and apply rbac.yaml.
spec:
  storage:
    drivers:
      linstor.csi.linbit.com: HealthChecked
  workers:
    maxUnavailable: 1
  rollout:
    healthChecks:
      - apiVersion: piraeus.io/v1
        kind: LinstorSatellite
        expression: status.conditions.exists(c, c.type == 'Available' && c.status == 'True')
      - apiVersion: v1
        kind: Node
        expression: "!has(spec.taints) || spec.taints.all(t, !t.key.startsWith('drbd.linbit.com/'))"
    delay: 10m
