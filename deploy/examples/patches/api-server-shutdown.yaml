# Shortens each restart and reboot of a control plane. Applying the patch restarts the API server
# and the kubelet once.
apiVersion: ichor.maesh.dev/v1alpha1
kind: TalosConfigPatch
metadata:
  name: api-server-shutdown
spec:
  clusterRef: {name: demo}
  target: {role: controlplane}
  patch: |
    machine:
      kubelet:
        extraConfig:
          # The kubelet fetches the static pods from Talos at this interval. The default is 20s.
          httpCheckFrequency: 2s
    cluster:
      apiServer:
        extraArgs:
          # Otherwise a stopping server waits for its watches until it is killed, for 30 to 40 seconds.
          shutdown-watch-termination-grace-period: 2s
