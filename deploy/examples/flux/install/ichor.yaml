# Installs Ichor. Apply it before the TalosCluster, which needs its CRDs.
apiVersion: source.toolkit.fluxcd.io/v1
kind: GitRepository
metadata:
  name: ichor
  namespace: flux-system
spec:
  url: https://github.com/maesh-dev/ichor
  # The commit from which you built the image.
  ref: {commit: COMMIT}
  interval: 1h
---
apiVersion: helm.toolkit.fluxcd.io/v2
kind: HelmRelease
metadata:
  name: ichor
  namespace: flux-system
spec:
  releaseName: ichor
  targetNamespace: ichor-system
  storageNamespace: ichor-system
  install: {createNamespace: true}
  interval: 1h
  chart:
    spec:
      sourceRef: {kind: GitRepository, name: ichor}
      chart: deploy/chart
      # Otherwise, the CRDs would change only with the chart's version.
      reconcileStrategy: Revision
  values:
    # The name that `make push` prints.
    image: IMAGE@DIGEST
