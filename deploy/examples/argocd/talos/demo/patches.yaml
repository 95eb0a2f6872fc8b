# Log collectors watch many files.
apiVersion: ichor.maesh.dev/v1alpha1
kind: TalosConfigPatch
metadata:
  name: inotify-worker
spec:
  clusterRef: {name: demo}
  target: {role: worker}
  patch: |
    machine:
      sysctls:
        fs.inotify.max_user_watches: "1048576"
