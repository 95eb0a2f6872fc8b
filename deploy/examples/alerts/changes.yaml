# Fires for ten minutes after a change has ended, so that Alertmanager can send a message about it.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: ichor-changes
  namespace: ichor-system
spec:
  groups:
    - name: ichor-changes
      rules:
        - alert: IchorChangeFinished
          # During an election, the previous leader's report counts.
          expr: >-
            time() - max by (namespace, cluster, type, change, result)
            (max_over_time(ichor_change_finished_timestamp_seconds{type!="Backup"}[5m])) < 600
          labels:
            severity: info
          annotations:
            summary: 'TalosCluster {{ $labels.cluster }}: {{ $labels.change }} ended as {{ $labels.result }}'
            description: >-
              For the details, run: kubectl ichor history -n {{ $labels.namespace }}
