# Gives Longhorn a partition that survives a reinstallation, and mounts it into the kubelet. Select
# your data disk, and set Longhorn's defaultDataPath to /var/mnt/longhorn. Longhorn also needs the
# extensions iscsi-tools and util-linux-tools; see `kubectl ichor extensions add`.
#
# KubeletConfig has no extraMounts, so this moves the kubelet to its v1alpha1 section. Repeat any
# other kubelet settings here. For machines that were generated for Talos 1.13, keep only the volume and extraMounts.
apiVersion: ichor.maesh.dev/v1alpha1
kind: TalosConfigPatch
metadata:
  name: longhorn
spec:
  clusterRef: {name: demo}
  # Select the machines that run workloads.
  target: {role: worker}
  patch: |
    apiVersion: v1alpha1
    kind: UserVolumeConfig
    name: longhorn
    provisioning:
      diskSelector:
        match: disk.dev_path == '/dev/sda' && !system_disk
      minSize: 50GiB
      grow: true
    ---
    apiVersion: v1alpha1
    kind: KubeletConfig
    $patch: delete
    ---
    machine:
      kubelet:
        defaultRuntimeSeccompProfileEnabled: true
        disableManifestsDirectory: true
        extraMounts:
          - destination: /var/mnt/longhorn
            type: bind
            source: /var/mnt/longhorn
            options: [bind, rshared, rw]
