# Fires for each Node that Ichor is restarting. alertmanager.yaml uses it to keep that Node's alerts quiet.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: ichor-restarts
  namespace: ichor-system
spec:
  groups:
    - name: ichor-restarts
      rules:
        - alert: IchorNodeRestarting
          # The leader may run on that Node. During the election, the previous leader's report counts.
          expr: >-
            max by (namespace, cluster, machine, node) (ichor_node_restarting)
            or (max by (namespace, cluster, machine, node) (max_over_time(ichor_node_restarting[2m]))
            unless on (namespace, cluster) ichor_cluster_healthy)
          labels:
            severity: info
          annotations:
            summary: 'Ichor is restarting Node {{ $labels.node }}'
            description: >-
              No action is needed. To see the progress, run: kubectl ichor status -n {{ $labels.namespace }}
