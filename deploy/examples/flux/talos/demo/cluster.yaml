# Three control planes that also run the workloads.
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
    # A pin keeps a worker on another version. Without a marker, Renovate does not raise the pin.
    # pins: [{target: {machines: [worker-1]}, version: v1.13.9}]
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
  configuration:
    # Reboot in the next window when a patch requires it.
    reboots: Automatic
  rollout:
    moveVirtualIP: true
    windows:
      - {schedule: "0 2 * * SUN", duration: 4h, timeZone: Europe/Berlin}
    healthChecks:
      # Restart the next machine only while Flux is healthy...
      - apiVersion: kustomize.toolkit.fluxcd.io/v1
        kind: Kustomization
        # With wait: true, the Kustomization of these files is not Ready while a patch waits for this check.
        # The optional ichor-health is not Ready while an upgrade needs action, and must not block its fix.
        expression: >-
          metadata.name in ['ichor-clusters', 'ichor-health'] ||
          status.conditions.exists(c, c.type == 'Ready' && c.status == 'True')
      # ...and no backup job is running.
      - apiVersion: batch/v1
        kind: Job
        selector: app=backup
        allowEmpty: true
        expression: status.?active.orValue(0) == 0
