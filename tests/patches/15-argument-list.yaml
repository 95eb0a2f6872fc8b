# Expected: accepted, on trial; the argument has both values, as a list (Talos 1.13).
cluster:
  apiServer:
    extraArgs:
      oidc-required-claim: [team=platform, tier=staff]
