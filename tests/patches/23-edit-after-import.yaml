# Expected: on a machine that had 192.0.2.53 when this patch took it over, changing the address below to 192.0.2.54 leaves only that one (Talos 1.13).
apiVersion: v1alpha1
kind: ResolverConfig
nameservers:
  - address: 192.0.2.53
