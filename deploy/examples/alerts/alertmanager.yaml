# Add this to your Alertmanager configuration. With kube-prometheus-stack, that is alertmanager.config.
#
# An AlertmanagerConfig object does not work here, because it matches only the alerts of its own namespace.
inhibit_rules:
  - source_matchers:
      - alertname = "IchorNodeRestarting"
    target_matchers:
      - alertname =~ "KubeNodeNotReady|KubeNodeUnreachable|KubeNodeReadinessFlapping|KubeletInstanceUnreachable"
    # If several clusters share the Alertmanager and Node names, add the label that tells them apart.
    equal: [node]
