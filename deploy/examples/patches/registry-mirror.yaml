# Pulls Docker Hub images through a mirror.
apiVersion: ichor.maesh.dev/v1alpha1
kind: TalosConfigPatch
metadata:
  name: registry-mirror
spec:
  clusterRef: {name: demo}
  target:
    # Every machine without this label.
    selector:
      matchExpressions: [{key: no-shared-patch, operator: DoesNotExist}]
  patch: |
    apiVersion: v1alpha1
    kind: RegistryMirrorConfig
    name: docker.io
    endpoints:
      - url: https://mirror.example.com
