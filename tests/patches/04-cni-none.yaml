# Expected: accepted; the CNI's name is none, and the subnets beside it stay as they are (Talos 1.13).
cluster:
  network:
    cni:
      name: none
