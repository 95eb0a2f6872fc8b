# Gives the control planes a shared address for the Kubernetes API. Use a free address in their
# subnet, and a link name from `talosctl get links`. Never use it as a TalosMachine's address.
apiVersion: ichor.maesh.dev/v1alpha1
kind: TalosConfigPatch
metadata:
  name: virtual-ip
spec:
  clusterRef: {name: demo}
  target: {role: controlplane}
  patch: |
    apiVersion: v1alpha1
    kind: Layer2VIPConfig
    name: 192.0.2.10
    link: eth0
