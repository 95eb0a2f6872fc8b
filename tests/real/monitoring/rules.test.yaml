# For `promtool test rules`; tests/real/monitoring.rs puts the shipped rules beside it.
rule_files: [rules.yaml]
evaluation_interval: 10m
tests:
  - name: the removal that stands still is told after half an hour, and who waits for it is not
    interval: 1m
    input_series:
      - series: ichor_leader{pod="a"}
        values: 1x120
      # Stands still from minute 10 to minute 80; another agent leads from minute 60 on.
      - series: ichor_removal_standing_still_since_timestamp_seconds{namespace="default",cluster="demo",machine="cp-1",reason="DrainFailed",pod="a"}
        values: _x9 600x50 stale
      - series: ichor_removal_standing_still_since_timestamp_seconds{namespace="default",cluster="demo",machine="cp-1",reason="DrainFailed",pod="b"}
        values: _x59 600x20 stale
      - series: ichor_removal_standing_still_since_timestamp_seconds{namespace="default",cluster="demo",machine="cp-2",reason="ClusterLockHeld",pod="a"}
        values: 0x120
      - series: ichor_removal_standing_still_since_timestamp_seconds{namespace="default",cluster="demo",machine="cp-3",reason="Yielded",pod="a"}
        values: 0x120
    alert_rule_test:
      - eval_time: 40m
        alertname: IchorRemovalStandsStill
      - eval_time: 70m
        alertname: IchorRemovalStandsStill
        exp_alerts:
          - exp_labels: {severity: warning, namespace: default, cluster: demo, machine: cp-1, reason: DrainFailed}
            exp_annotations:
              summary: 'Removal of cp-1 is blocked: DrainFailed'
              description: 'The removal has been blocked for 1h 0m 0s. For the cause and the fix, run: kubectl ichor why cp-1 -n default'
      - eval_time: 100m
        alertname: IchorRemovalStandsStill
      - eval_time: 100m
        alertname: IchorNoLeader

  - name: a lasting finding alerts across a new reason and an election, and a brief finding does not
    interval: 1m
    input_series:
      - series: ichor_needs_action{namespace="default",cluster="demo",kind="TalosOperation",name="cp-1",reason="DrainFailed",pod="a"}
        values: 1x8 stale
      - series: ichor_needs_action{namespace="default",cluster="demo",kind="TalosOperation",name="cp-1",reason="Held",pod="b"}
        values: _x12 1x16 stale
      - series: ichor_needs_action{namespace="default",cluster="brief",kind="TalosMachine",name="w-1",reason="NodeNotReady",pod="a"}
        values: _x9 1x13 stale
      - series: ichor_cluster_healthy{namespace="default",cluster="demo"}
        values: 1x8 stale _x2 1x30
      - series: ichor_cluster_healthy{namespace="default",cluster="brief"}
        values: 1x40
    alert_rule_test:
      - eval_time: 10m
        alertname: IchorNeedsAction
      - eval_time: 20m
        alertname: IchorNeedsAction
        exp_alerts:
          - exp_labels: {severity: warning, namespace: default, cluster: demo}
            exp_annotations:
              summary: 'TalosCluster demo needs action'
              description: 'Work is blocked or a machine is unhealthy, and Ichor cannot resolve the cause. For the cause and the fix, run: kubectl ichor why -n default'
      - eval_time: 30m
        alertname: IchorNeedsAction

  - name: no agent leads
    interval: 1m
    input_series:
      - series: ichor_leader{pod="a"}
        values: 1x20 0x60
    alert_rule_test:
      - eval_time: 20m
        alertname: IchorNoLeader
      - eval_time: 50m
        alertname: IchorNoLeader
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: 'Ichor has no leader'
              description: 'No agent is the leader, so removals, reboots, joins and configuration changes are stopped, and cluster alerts cannot fire. To find the cause, run: kubectl ichor doctor'

  - name: a cluster that needs a person, whatever the reason is by now
    interval: 1m
    input_series:
      - series: ichor_cluster_healthy{namespace="default",cluster="demo",reason="AllHealthy"}
        values: 1x20 stale
      - series: ichor_cluster_healthy{namespace="default",cluster="demo",reason="EtcdUnhealthy"}
        values: _x21 0x10 stale
      - series: ichor_cluster_healthy{namespace="default",cluster="demo",reason="QuorumLost"}
        values: _x32 0x60
    alert_rule_test:
      - eval_time: 20m
        alertname: IchorClusterUnhealthy
      - eval_time: 50m
        alertname: IchorClusterUnhealthy
        exp_alerts:
          - exp_labels: {severity: warning, namespace: default, cluster: demo}
            exp_annotations:
              summary: 'TalosCluster demo is unhealthy'
              description: 'Possible causes are an unhealthy etcd, invalid credentials or an abandoned removal. For details, run: kubectl ichor status demo -n default'

  - name: a talosconfig that nobody renews, and one that Talos renews every three hours
    interval: 10m
    input_series:
      # Expires after 10 days.
      - series: ichor_talosconfig_expiry_timestamp_seconds{namespace="default",cluster="by-hand"}
        values: 864000x600
      # Lasts six hours.
      - series: ichor_talosconfig_expiry_timestamp_seconds{namespace="default",cluster="by-talos"}
        values: 21600x17 32400x17 43200x17 54000x17 64800x17 75600x17 86400x17 97200x17 108000x17 118800x17 129600x17
    alert_rule_test:
      - eval_time: 30h
        alertname: IchorTalosconfigExpires
      - eval_time: 96h
        alertname: IchorTalosconfigExpires
        exp_alerts:
          - exp_labels: {severity: warning, namespace: default, cluster: by-hand}
            exp_annotations:
              summary: 'The talosconfig of TalosCluster by-hand expires in 6d 0h 0m 0s'
              description: 'Ichor cannot manage the machines after the talosconfig expires. For the commands to renew it, run: kubectl ichor doctor'

  - name: a talosconfig is due for renewal 30 days before it expires, unless Talos renews it
    interval: 10m
    input_series:
      # Expires after 31 days.
      - series: ichor_talosconfig_expiry_timestamp_seconds{namespace="default",cluster="by-hand"}
        values: 2678400x200
      - series: ichor_talosconfig_expiry_timestamp_seconds{namespace="default",cluster="by-talos"}
        values: 21600+600x200
    alert_rule_test:
      - eval_time: 23h
        alertname: IchorTalosconfigRenewalDue
      - eval_time: 26h
        alertname: IchorTalosconfigRenewalDue
        exp_alerts:
          - exp_labels: {severity: warning, namespace: default, cluster: by-hand}
            exp_annotations:
              summary: 'The talosconfig of TalosCluster by-hand expires within 30 days'
              description: 'Backups and all changes to machines stop when the talosconfig expires. The renewal needs your own valid talosconfig. For the commands to renew it, run: kubectl ichor doctor'

  - name: the webhook's certificate is renewed by one replica and not by the other
    interval: 10m
    input_series:
      - series: ichor_webhook_certificate_expiry_timestamp_seconds{pod="a"}
        values: 1209600x1199 2419200x500
      - series: ichor_webhook_certificate_expiry_timestamp_seconds{pod="b"}
        values: 1209600x1700
    alert_rule_test:
      - eval_time: 240h
        alertname: IchorWebhookCertificateExpires
      - eval_time: 270h
        alertname: IchorWebhookCertificateExpires
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: 'The Ichor webhook certificate expires within three days'
              description: 'Renewal has failed. After the certificate expires, most changes to Ichor resources are rejected. With cert-manager, check the Certificate ichor-webhook. Otherwise, run: kubectl -n ichor-system logs deployment/ichor-webhook-ca'

  - name: a patch that a machine went back from
    interval: 1m
    input_series:
      - series: ichor_configuration_stopped_since_timestamp_seconds{namespace="default",cluster="demo",machine="w-1",reason="Refused"}
        values: 0x30
    alert_rule_test:
      - eval_time: 9m
        alertname: IchorConfigurationStopped
      - eval_time: 30m
        alertname: IchorConfigurationStopped
        exp_alerts:
          - exp_labels: {severity: warning, namespace: default, cluster: demo, machine: w-1, reason: Refused}
            exp_annotations:
              summary: 'Configuration of w-1 needs attention: Refused'
              description: 'A configuration patch could not be applied or made a machine unhealthy, which can block its rollout. For details, run: kubectl ichor status w-1 -n default'

  - name: what waits for a person and hurts nobody yet
    interval: 10m
    input_series:
      - series: ichor_machines_not_wiped{namespace="default",cluster="demo"}
        values: 0 2x300
      - series: ichor_overrides_not_in_git{namespace="default",cluster="demo"}
        values: 0 1x300
    alert_rule_test:
      - eval_time: 3h
        alertname: IchorOverrideNotInGit
      - eval_time: 3h
        alertname: IchorMachineNotWiped
        exp_alerts:
          - exp_labels: {severity: info, namespace: default, cluster: demo}
            exp_annotations:
              summary: 'Machines removed from TalosCluster demo without a wipe: 2'
              description: 'These machines still contain data and cluster keys. Wipe them before reuse or disposal. To list them, run: kubectl ichor status demo -n default'
      - eval_time: 30h
        alertname: IchorOverrideNotInGit
        exp_alerts:
          - exp_labels: {severity: info, namespace: default, cluster: demo}
            exp_annotations:
              summary: 'Overrides in TalosCluster demo that are not in Git: 1'
              description: 'Argo CD or Flux can revert these changes at the next sync. Merge or close their pull requests. To list them, run: kubectl ichor override list -n default'

  - name: work is held after a restore until somebody resumes it
    interval: 1m
    input_series:
      - series: ichor_restore_hold_since_timestamp_seconds{namespace="default",cluster="demo",reason="RaftIndexDecreased"}
        values: 60x30 stale
    alert_rule_test:
      - eval_time: 20m
        alertname: IchorRestoreHold
        exp_alerts:
          - exp_labels: {severity: warning, namespace: default, cluster: demo, reason: RaftIndexDecreased}
            exp_annotations:
              summary: 'TalosCluster demo is on hold after a possible etcd restore: RaftIndexDecreased'
              description: 'Removals, reboots, joins and configuration changes are paused, because a restore can bring back canceled requests. To review the held work, run: kubectl ichor why -n default'
      - eval_time: 50m
        alertname: IchorRestoreHold

  - name: an upgrade has been stopped for half an hour
    interval: 1m
    input_series:
      - series: ichor_upgrade_stopped_since_timestamp_seconds{namespace="default",cluster="demo",reason="RolledBack"}
        values: 60x60
    alert_rule_test:
      - eval_time: 20m
        alertname: IchorUpgradeStopped
      - eval_time: 50m
        alertname: IchorUpgradeStopped
        exp_alerts:
          - exp_labels: {severity: warning, namespace: default, cluster: demo, reason: RolledBack}
            exp_annotations:
              summary: 'The upgrade of TalosCluster demo needs attention: RolledBack'
              description: 'For the cause and the fix, run: kubectl ichor why -n default'

  - name: a backup is overdue until one is verified
    interval: 1m
    input_series:
      - series: ichor_backup_due_timestamp_seconds{namespace="default",cluster="demo"}
        values: 600x90 86400x30
    alert_rule_test:
      - eval_time: 60m
        alertname: IchorBackupOverdue
      - eval_time: 80m
        alertname: IchorBackupOverdue
        exp_alerts:
          - exp_labels: {severity: warning, namespace: default, cluster: demo}
            exp_annotations:
              summary: 'The etcd backup of TalosCluster demo is more than an hour late'
              description: 'No backup has been verified since the scheduled time. For the cause, run: kubectl ichor why -n default'
      - eval_time: 110m
        alertname: IchorBackupOverdue

  - name: one member approaches its quota and is defragmented, and a larger one has no quota
    interval: 1m
    input_series:
      - series: ichor_etcd_database_size_bytes{namespace="default",cluster="demo",member="cp-1"}
        values: 1380x44 1500x44 1900x29 400x30
      - series: ichor_etcd_database_quota_bytes{namespace="default",cluster="demo",member="cp-1"}
        values: 2000x150
      - series: ichor_etcd_database_size_bytes{namespace="default",cluster="demo",member="cp-2"}
        values: 9000x150
    alert_rule_test:
      - eval_time: 40m
        alertname: IchorEtcdNearQuota
      - eval_time: 80m
        alertname: IchorEtcdNearQuota
        exp_alerts:
          - exp_labels: {severity: warning, namespace: default, cluster: demo}
            exp_annotations:
              summary: 'The etcd database of TalosCluster demo is at 75% of its quota'
              description: 'At the quota, etcd rejects writes. Defragment etcd, or raise the quota if most of the database is in use. For the steps in this cluster, run: kubectl ichor doctor'
      - eval_time: 110m
        alertname: IchorEtcdNearQuota
        exp_alerts:
          - exp_labels: {severity: warning, namespace: default, cluster: demo}
            exp_annotations:
              summary: 'The etcd database of TalosCluster demo is at 95% of its quota'
              description: 'At the quota, etcd rejects writes. Defragment etcd, or raise the quota if most of the database is in use. For the steps in this cluster, run: kubectl ichor doctor'
          - exp_labels: {severity: critical, namespace: default, cluster: demo}
            exp_annotations:
              summary: 'The etcd database of TalosCluster demo is at 95% of its quota'
              description: 'At the quota, etcd rejects writes. Defragment etcd, or raise the quota if most of the database is in use. For the steps in this cluster, run: kubectl ichor doctor'
      - eval_time: 130m
        alertname: IchorEtcdNearQuota
