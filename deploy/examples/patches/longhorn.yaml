# Mounts Longhorn's data directory into the kubelet. Longhorn also needs the extensions
# iscsi-tools and util-linux-tools; see `kubectl ichor extensions add`.
#
# KubeletConfig has no extraMounts, so this moves the kubelet to its v1alpha1 section. Repeat any
# other kubelet settings here. For machines that were generated for Talos 1.13, keep only extraMounts.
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
    kind: KubeletConfig
    $patch: delete
    ---
    machine:
      kubelet:
        defaultRuntimeSeccompProfileEnabled: true
        disableManifestsDirectory: true
        extraMounts:
          - destination: /var/lib/longhorn
            type: bind
            source: /var/lib/longhorn
            options: [bind, rshared, rw]
