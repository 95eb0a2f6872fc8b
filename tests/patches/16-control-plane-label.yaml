# Expected: accepted for control planes, where Talos does not label with the kubelet's permissions; refused only for workers (Talos 1.13).
machine:
  nodeLabels:
    node-role.kubernetes.io/storage: ""
