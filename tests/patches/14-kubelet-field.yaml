# Expected: accepted; the kubelet's configuration has this nested field (Talos 1.13).
machine:
  kubelet:
    extraConfig:
      crashLoopBackOff:
        maxContainerRestartPeriod: 45s
