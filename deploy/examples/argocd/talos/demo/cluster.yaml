# Three control planes and dedicated workers.
apiVersion: ichor.maesh.dev/v1alpha1
kind: TalosCluster
metadata:
  name: demo
spec:
  # Observe changes no machine. Manage requires a talosconfig with os:admin.
  mode: Manage
  controlPlane:
    count: 3
  talos:
    # Start with the versions that the machines run. Raising one starts an upgrade.
    # renovate: datasource=github-releases depName=siderolabs/talos
    version: v1.14.1
    credentialsSecretRef: {name: demo-talosconfig}
    # The join Secret, which rebuilds a machine whose disk has failed.
    configSecretRef: {name: demo-configurations}
  kubernetes:
    # renovate: datasource=docker depName=ghcr.io/siderolabs/kubelet
    version: v1.36.3
  # The plugin opens pull requests here.
  gitops:
    repository: https://git.example.com/acme/infra.git
    provider: gitea # Omit this for github.com and gitlab.com.
    path: talos/demo
  backup:
    schedule: "0 */6 * * *"
    # From `age-keygen -y backup.key`. Keep backup.key outside the cluster.
    recipients: [PUBLIC_KEY]
    s3:
      endpoint: https://s3.example.com
      bucket: backups
      credentialsSecretRef: {name: backup-credentials}
  workers:
    # After the first worker is healthy, restart this many at a time, but at least one.
    maxUnavailable: 25%
  rollout:
    moveVirtualIP: true
    delay: 2m
    windows:
      - {schedule: "0 9 * * TUE-THU", duration: 6h, timeZone: Europe/Berlin}
    healthChecks:
      # Restart the next machine only while every Deployment has all its replicas.
      - apiVersion: apps/v1
        kind: Deployment
        expression: status.?readyReplicas.orValue(0) >= spec.replicas
