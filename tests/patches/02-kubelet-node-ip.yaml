# Expected: accepted; the subnet is listed once, and the change is applied as a trial (Talos 1.13).
machine:
  kubelet:
    nodeIP:
      validSubnets: [192.0.2.0/24]
