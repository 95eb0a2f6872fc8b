# Expected: accepted; the label is removed from control planes, and is restored when the patch is deleted (Talos 1.13).
machine:
  nodeLabels:
    node.kubernetes.io/exclude-from-external-load-balancers:
      $patch: delete
