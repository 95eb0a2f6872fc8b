# One machine, which also runs the workloads and the agent.
apiVersion: ichor.maesh.dev/v1alpha1
kind: TalosCluster
metadata:
  name: demo
spec:
  # Observe changes no machine. Manage requires a talosconfig with os:admin.
  mode: Manage
  controlPlane:
    count: 1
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
  backup:
    schedule: "@daily"
    # From `age-keygen -y backup.key`. Keep backup.key outside the cluster.
    recipients: [PUBLIC_KEY]
    s3:
      endpoint: https://s3.example.com
      bucket: backups
      credentialsSecretRef: {name: backup-credentials}
  rollout:
    # Every reboot takes the cluster down, so Ichor needs your consent.
    allowDowntime: true
    windows:
      - {schedule: "0 3 * * *", duration: 2h, timeZone: Europe/Berlin}
