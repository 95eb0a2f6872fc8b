# `max by` and `min by` drop the pod label, so that an alert survives a change of leader.
# `make generate` copies the comment above each alert to the manual.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: ichor
spec:
  groups:
    - name: ichor
      rules:
        # No leader has been running or reachable for 10 minutes. Cluster and machine alerts cannot fire meanwhile.
        - alert: IchorNoLeader
          expr: absent(ichor_leader == 1)
          for: 10m
          labels:
            severity: critical
          annotations:
            summary: 'Ichor has no leader'
            description: >-
              No agent is the leader, so removals, reboots, joins and configuration changes are stopped, and cluster alerts cannot fire.
              To find the cause, run: kubectl ichor doctor
        # The command `why` has reported a problem that needs action for 15 minutes, such as a reboot that a PodDisruptionBudget blocks. A more specific alert can fire for the same cause.
        - alert: IchorNeedsAction
          # One alert for each cluster, so that a changing reason does not restart the 15 minutes.
          # During an election, the previous leader's findings count.
          expr: >-
            max by (namespace, cluster) (ichor_needs_action) > 0
            or (max by (namespace, cluster) (max_over_time(ichor_needs_action[5m])) > 0
            unless on (namespace, cluster) ichor_cluster_healthy)
          for: 15m
          labels:
            severity: warning
          annotations:
            summary: 'TalosCluster {{ $labels.cluster }} needs action'
            description: >-
              Work is blocked or a machine is unhealthy, and Ichor cannot resolve the cause.
              For the cause and the fix, run: kubectl ichor why -n {{ $labels.namespace }}
        # A removal has been blocked for 30 minutes, with a reason other than `ClusterLockHeld` or `Yielded`.
        - alert: IchorRemovalStandsStill
          # A removal that waits for the cluster lock, or has yielded it, is only queued behind other work.
          expr: >-
            time() - max by (namespace, cluster, machine, reason)
            (ichor_removal_standing_still_since_timestamp_seconds{reason!~"ClusterLockHeld|Yielded"}) > 1800
          for: 1m
          labels:
            severity: warning
          annotations:
            summary: 'Removal of {{ $labels.machine }} is blocked: {{ $labels.reason }}'
            description: >-
              The removal has been blocked for {{ $value | humanizeDuration }}.
              For the cause and the fix, run: kubectl ichor why {{ $labels.machine }} -n {{ $labels.namespace }}
        # A machine's configuration has needed action for 10 minutes.
        - alert: IchorConfigurationStopped
          expr: >-
            time() - max by (namespace, cluster, machine, reason)
            (ichor_configuration_stopped_since_timestamp_seconds) > 600
          for: 1m
          labels:
            severity: warning
          annotations:
            summary: 'Configuration of {{ $labels.machine }} needs attention: {{ $labels.reason }}'
            description: >-
              A configuration patch could not be applied or made a machine unhealthy, which can block its rollout.
              For details, run: kubectl ichor status {{ $labels.machine }} -n {{ $labels.namespace }}
        # A TalosCluster has been unhealthy for 10 minutes.
        - alert: IchorClusterUnhealthy
          expr: min by (namespace, cluster) (ichor_cluster_healthy) == 0
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: 'TalosCluster {{ $labels.cluster }} is unhealthy'
            description: >-
              Possible causes are an unhealthy etcd, invalid credentials or an abandoned removal.
              For details, run: kubectl ichor status {{ $labels.cluster }} -n {{ $labels.namespace }}
        # An etcd database has been at 70% of its quota for 15 minutes.
        - alert: IchorEtcdNearQuota
          expr: max by (namespace, cluster) (100 * ichor_etcd_database_size_bytes / ichor_etcd_database_quota_bytes) >= 70
          for: 15m
          labels:
            severity: warning
          annotations:
            summary: 'The etcd database of TalosCluster {{ $labels.cluster }} is at {{ $value | printf "%.0f" }}% of its quota'
            description: >-
              At the quota, etcd rejects writes. Defragment etcd,
              or raise the quota if most of the database is in use.
              For the steps in this cluster, run: kubectl ichor doctor
        # An etcd database has been at 90% of its quota for a minute.
        - alert: IchorEtcdNearQuota
          expr: max by (namespace, cluster) (100 * ichor_etcd_database_size_bytes / ichor_etcd_database_quota_bytes) >= 90
          for: 1m
          labels:
            severity: critical
          annotations:
            summary: 'The etcd database of TalosCluster {{ $labels.cluster }} is at {{ $value | printf "%.0f" }}% of its quota'
            description: >-
              At the quota, etcd rejects writes. Defragment etcd,
              or raise the quota if most of the database is in use.
              For the steps in this cluster, run: kubectl ichor doctor
        # Work has been on hold for 5 minutes, after an etcd restore or an outage of all control planes.
        - alert: IchorRestoreHold
          expr: max by (namespace, cluster, reason) (ichor_restore_hold_since_timestamp_seconds)
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: 'TalosCluster {{ $labels.cluster }} holds all work: {{ $labels.reason }}'
            description: >-
              Removals, reboots, joins and configuration changes are paused, because a restore can bring back canceled requests.
              To review the held work, run: kubectl ichor why -n {{ $labels.namespace }}
        # An upgrade has been blocked, held or stalled for 30 minutes.
        - alert: IchorUpgradeStopped
          # IchorRestoreHold covers the reason Restored.
          expr: time() - max by (namespace, cluster, reason) (ichor_upgrade_stopped_since_timestamp_seconds{reason!="Restored"}) > 1800
          labels:
            severity: warning
          annotations:
            summary: 'The upgrade of TalosCluster {{ $labels.cluster }} needs attention: {{ $labels.reason }}'
            description: >-
              For the cause and the fix, run: kubectl ichor why -n {{ $labels.namespace }}
        # A talosconfig expires within 30 days. In the last week, `IchorTalosconfigExpires` replaces this one.
        - alert: IchorTalosconfigRenewalDue
          # IchorTalosconfigExpires covers the last week. A talosconfig that Talos renews lasts only hours.
          expr: min by (namespace, cluster) (ichor_talosconfig_expiry_timestamp_seconds) - time() < 30 * 86400 > 6 * 86400
          for: 1h
          labels:
            severity: warning
          annotations:
            summary: 'The talosconfig of TalosCluster {{ $labels.cluster }} expires within 30 days'
            description: >-
              Backups and all changes to machines stop when the talosconfig expires. The renewal needs your own valid talosconfig.
              For the commands to renew it, run: kubectl ichor doctor
        # A talosconfig expires within a week and is not being renewed.
        - alert: IchorTalosconfigExpires
          # If the expiry changed within the last day, Talos is renewing the certificate.
          expr: >-
            min by (namespace, cluster) (ichor_talosconfig_expiry_timestamp_seconds) - time() < 7 * 86400
            unless changes(min by (namespace, cluster) (ichor_talosconfig_expiry_timestamp_seconds)[1d:10m]) > 0
          for: 12h
          labels:
            severity: warning
          annotations:
            summary: 'The talosconfig of TalosCluster {{ $labels.cluster }} expires in {{ $value | humanizeDuration }}'
            description: >-
              Ichor cannot manage the machines after the talosconfig expires.
              For the commands to renew it, run: kubectl ichor doctor
        # The webhook certificate expires within three days, so renewal has failed.
        - alert: IchorWebhookCertificateExpires
          expr: min(ichor_webhook_certificate_expiry_timestamp_seconds) - time() < 3 * 86400
          for: 1h
          labels:
            severity: critical
          annotations:
            summary: 'The Ichor webhook certificate expires within three days'
            description: >-
              Renewal has failed. After the certificate expires, most changes to Ichor resources are rejected.
              With cert-manager, check the Certificate ichor-webhook. Otherwise, run: kubectl -n ichor-system logs deployment/ichor-webhook-ca
        # A scheduled backup, including the first, is more than an hour late.
        - alert: IchorBackupOverdue
          expr: time() - max by (namespace, cluster) (ichor_backup_due_timestamp_seconds) > 3600
          labels:
            severity: warning
          annotations:
            summary: 'The etcd backup of TalosCluster {{ $labels.cluster }} is more than an hour late'
            description: >-
              No backup has been verified since the scheduled time.
              For the cause, run: kubectl ichor why -n {{ $labels.namespace }}
        # A machine was removed without a wipe.
        - alert: IchorMachineNotWiped
          expr: max by (namespace, cluster) (ichor_machines_not_wiped) > 0
          for: 1h
          labels:
            severity: info
          annotations:
            summary: 'Machines removed from TalosCluster {{ $labels.cluster }} without a wipe: {{ $value }}'
            description: >-
              These machines still contain data and cluster keys. Wipe them before reuse or disposal.
              To list them, run: kubectl ichor status {{ $labels.cluster }} -n {{ $labels.namespace }}
        # An override has been unreconciled for a day.
        - alert: IchorOverrideNotInGit
          expr: max by (namespace, cluster) (ichor_overrides_not_in_git) > 0
          for: 1d
          labels:
            severity: info
          annotations:
            summary: 'Overrides in TalosCluster {{ $labels.cluster }} that are not in Git: {{ $value }}'
            description: >-
              Argo CD or Flux can revert these changes at the next sync. Merge or close their pull requests.
              To list them, run: kubectl ichor override list -n {{ $labels.namespace }}
