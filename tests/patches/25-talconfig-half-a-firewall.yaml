# Expected: config import substitutes ADMIN_NET, or prints neither document and fails; never the block without its rule (talhelper, with ADMIN_NET=192.0.2.0/24).
clusterName: demo
kubernetesVersion: v1.35.0
endpoint: https://192.0.2.10:6443
nodes:
  - {hostname: cp-1, ipAddress: 192.0.2.11, controlPlane: true, installDisk: /dev/vda}
patches:
  - |
    apiVersion: v1alpha1
    kind: NetworkDefaultActionConfig
    ingress: block
    ---
    apiVersion: v1alpha1
    kind: NetworkRuleConfig
    name: admin
    portSelector: {ports: [50000], protocol: tcp}
    ingress:
      - subnet: ${ADMIN_NET}
