# Expected: for role worker it stays NotWell on the first machine and does not reach a second one, even after another patch sets a sysctl there (Talos 1.13).
apiVersion: v1alpha1
kind: UserVolumeConfig
name: scratch
provisioning:
  diskSelector:
    match: disk.dev_path == "/dev/sdz"
  minSize: 1GiB
