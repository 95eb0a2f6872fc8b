# Keeps Talos from deploying Flannel and kube-proxy, for a cluster in which Cilium replaces both.
# This does not install Cilium, and Talos does not remove DaemonSets that already exist.
#
# For machines that were generated for Talos 1.13, set `cluster.network.cni.name: none` and
# `cluster.proxy.disabled: true` instead, and allow cluster.network.cni.
apiVersion: ichor.maesh.dev/v1alpha1
kind: TalosConfigPatch
metadata:
  name: cilium
spec:
  clusterRef: {name: demo}
  target: {role: controlplane}
  # Changing the CNI requires this consent.
  allow: [KubeFlannelCNIConfig]
  patch: |
    apiVersion: v1alpha1
    kind: KubeFlannelCNIConfig
    $patch: delete
    ---
    apiVersion: v1alpha1
    kind: KubeProxyConfig
    enabled: false
