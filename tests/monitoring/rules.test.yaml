# For `promtool test rules`; tests/tests/extended/monitoring.rs puts the shipped rules beside it.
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
    alert_rule_test:
      - eval_time: 40m
        alertname: IchorRemovalStandsStill
      - eval_time: 70m
        alertname: IchorRemovalStandsStill
        exp_alerts:
          - exp_labels: {severity: warning, namespace: default, cluster: demo, machine: cp-1, reason: DrainFailed}
            exp_annotations:
              summary: 'The removal of cp-1 stands still: DrainFailed'
              description: 'It has for 1h 0m 0s. What it waits for and what to do: kubectl ichor why cp-1 -n default'
      - eval_time: 100m
        alertname: IchorRemovalStandsStill
      - eval_time: 100m
        alertname: IchorNoLeader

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
              summary: No agent of Ichor leads
              description: "No machine is removed, and the other alerts of Ichor see nothing. See why: kubectl ichor doctor; kubectl -n ichor-system logs deployment/ichor-agent"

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
              summary: Cluster demo needs a person
              description: "etcd is not healthy, the credentials do not work, or something was left behind. What it is and what to do: kubectl ichor status demo -n default"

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
              summary: The talosconfig of cluster by-hand expires in 6d 0h 0m 0s
              description: 'After that no machine of it can be removed. The commands that renew it: kubectl ichor doctor'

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
              summary: The certificate of Ichor's webhook is not renewed
              description: "Once it has expired, writes to Ichor's resources are refused. See why: kubectl -n ichor-system logs deployment/ichor-webhook-ca (with cert-manager: kubectl -n ichor-system describe certificate)"

  - name: a patch that a machine went back from
    interval: 1m
    input_series:
      - series: ichor_configuration_stopped_since_timestamp_seconds{namespace="default",cluster="demo",machine="w-1",reason="Refused"}
        values: 0x30
    alert_rule_test:
      - eval_time: 9m
        alertname: IchorConfigurationStopped
      - eval_time: 20m
        alertname: IchorConfigurationStopped
        exp_alerts:
          - exp_labels: {severity: warning, namespace: default, cluster: demo, machine: w-1, reason: Refused}
            exp_annotations:
              summary: 'The configuration of w-1 waits for somebody: Refused'
              description: "It does not have what its patches say, or is not well with it, and the others may not be given it either. What it is and what to do: kubectl ichor status w-1 -n default"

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
              summary: 'Cluster demo has let machines go with their data: 2'
              description: "Wipe them before they are used again. Which they are, and how to forget one that is scrapped: kubectl ichor status demo -n default"
      - eval_time: 30h
        alertname: IchorOverrideNotInGit
        exp_alerts:
          - exp_labels: {severity: info, namespace: default, cluster: demo}
            exp_annotations:
              summary: 'Cluster demo has overrides that are not in Git: 1'
              description: "Argo CD or Flux takes them back as soon as nothing holds it. Merge or close their pull requests: kubectl ichor override list -n default"
