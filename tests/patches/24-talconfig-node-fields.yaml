# Expected: config import turns the label, the module, the certificate name and installDisk into patches (talhelper).
clusterName: demo
kubernetesVersion: v1.35.0
endpoint: https://192.0.2.10:6443
additionalApiServerCertSans: [api.example.test]
nodes:
  - hostname: cp-1
    ipAddress: 192.0.2.11
    controlPlane: true
    installDisk: /dev/vda
    nodeLabels: {rack: north}
    kernelModules: [{name: nbd}]
patches:
  - |
    machine:
      sysctls: {vm.swappiness: "7"}
