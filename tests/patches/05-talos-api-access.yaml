# Expected: accepted for control planes; each role and namespace is listed once (Talos 1.13).
machine:
  features:
    kubernetesTalosAPIAccess:
      enabled: true
      allowedRoles: [os:reader]
      allowedKubernetesNamespaces: [inventory]
