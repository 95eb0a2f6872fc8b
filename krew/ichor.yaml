# The static part of the krew manifest; package.sh adds the version and the archives.
apiVersion: krew.googlecontainertools.github.com/v1alpha2
kind: Plugin
metadata:
  name: ichor
spec:
  homepage: https://github.com/maesh-dev/ichor
  shortDescription: Manage Talos Linux machines safely
  description: |
    Upgrades, configures, adds, removes and reboots Talos Linux machines, and backs
    up etcd, through the Ichor agent. Checks etcd quorum, PodDisruptionBudgets and
    local data first, and explains why an operation is blocked.

    Usage:
      kubectl ichor status
      kubectl ichor plan remove MACHINE
      kubectl ichor remove MACHINE -w
  caveats: |
    The plugin requires the Ichor CRDs and agent in the cluster.
    The commands restore, defrag and rotate-ca run only on Linux and macOS.
    On Windows, install the plugin in WSL before you need them.
    To enable shell completion, install its helper in a directory on your PATH:
      kubectl ichor completion --install ~/.local/bin
