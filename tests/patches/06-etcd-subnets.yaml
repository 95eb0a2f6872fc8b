# Expected: accepted for control planes; Applied where a machine has it already, else RebootPending (Talos 1.13).
cluster:
  etcd:
    advertisedSubnets: [192.0.2.0/24]
