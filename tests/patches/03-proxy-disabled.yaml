# Expected: accepted; control planes have cluster.proxy.disabled: true (Talos 1.13).
cluster:
  proxy:
    disabled: true
