# Expected: accepted; the status says that an existing volume does not shrink (Talos 1.13).
apiVersion: v1alpha1
kind: VolumeConfig
name: EPHEMERAL
provisioning:
  maxSize: 70GiB
