# Expected: config import substitutes DATA_DIR or names the mount as left out; it never prints the variable as a path (talhelper, with DATA_DIR=/var/mnt/data).
clusterName: demo
kubernetesVersion: v1.35.0
endpoint: https://192.0.2.10:6443
nodes:
  - {hostname: cp-1, ipAddress: 192.0.2.11, controlPlane: true, installDisk: /dev/vda}
patches:
  - |
    machine:
      kubelet:
        extraMounts:
          - destination: ${DATA_DIR}
            source: ${DATA_DIR}
            type: bind
            options: [bind, rw]
