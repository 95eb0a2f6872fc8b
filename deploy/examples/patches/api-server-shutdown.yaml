# Lets a stopping API server close its watches. Otherwise the server runs until it is killed, which
# adds 30 to 40 seconds to each restart and reboot of a control plane.
apiVersion: ichor.maesh.dev/v1alpha1
kind: TalosConfigPatch
metadata:
  name: api-server-shutdown
spec:
  clusterRef: {name: demo}
  target: {role: controlplane}
  patch: |
    cluster:
      apiServer:
        extraArgs:
          shutdown-watch-termination-grace-period: 2s
