# Each v1.* directory holds what talhelper generates from this file for that Talos version, with
# keys and tokens replaced. A $VARIABLE in a comment is ignored.
clusterName: demo
talosVersion: ${TALOS_VERSION}
kubernetesVersion: v1.34.1
endpoint: https://192.0.2.10:6443
domain: demo.test
allowSchedulingOnMasters: true
additionalApiServerCertSans: &names [api.example.test, 192.0.2.10]
additionalMachineCertSans: *names
clusterPodNets: [10.42.0.0/16]
clusterSvcNets: [10.43.0.0/16]
cniConfig: {name: none}
inlineManifests:
  - {name: namespace, contents: "@./namespace.yaml"}
controlPlane:
  certSANs: [role.example.test]
  nodeLabels: {overridden: "yes"}
  nameservers: [192.0.2.54, 192.0.2.53]
  nodeAnnotations:
    disk: "{{ .MachineConfig.MachineInstall.InstallDisk }}"
  patches:
    - |
      machine:
        sysctls: {vm.swappiness: "1", vm.overcommit_memory: "1"}
worker:
  kernelModules: [{name: vfio_pci}, {name: amdgpu, parameters: [dc=1]}]
  machineFiles:
    - {path: /var/motd, op: create, permissions: 0o644, content: "@./namespace.yaml", skipEnvsubst: true}
  ingressFirewall:
    defaultAction: block
    rules:
      - name: admin
        portSelector: {ports: [50000, 10250-10259], protocol: tcp}
        ingress:
          - subnet: ${ADMIN_NET:-192.0.2.0/24}
  patches:
    - "machine: {sysctls: {overridden: '1'}}"
nodes:
  - hostname: cp-1
    ipAddress: 192.0.2.11
    controlPlane: true
    installDisk: /dev/vda
    certSANs: [node.example.test]
    nodeLabels: {firmware: 1.10}
    disableSearchDomain: true
    networkInterfaces:
      - deviceSelector: {hardwareAddr: "02:00:00:*", busPath: "0000:01:*", driver: igc, physical: true}
        addresses: [192.0.2.11/24, "2001:db8::11"]
        routes:
          - {network: 0.0.0.0/0, gateway: 192.0.2.1}
          - {network: 198.51.100.0/24, gateway: 192.0.2.2, metric: 10}
        mtu: 9000
        dhcp: false
        vip: {ip: 192.0.2.10}
        vlans:
          - {vlanId: 20, dhcp: true, dhcpOptions: {ipv6: true, routeMetric: 2048}}
    patches:
      - |
        machine:
          sysctls: {vm.swappiness: "2", vm.overcommit_memory: "2"}
  - hostname: w-1.example.test
    ipAddress: 192.0.2.21
    installDisk: /dev/vda
    overridePatches: true
    patches: []
    networkInterfaces:
      - interface: bond0
        dhcp: true
        bond:
          deviceSelectors: [{permanentAddr: "02:00:00:00:00:01"}, {pciID: "8086:1521"}]
          mode: 802.3ad
          lacpRate: fast
          miimon: 100
          updelay: 0
          resendIgmp: 2
      - interface: br0
        bridge: {interfaces: [eth3], stp: {enabled: true}, vlan: {vlanFiltering: true}}
      - interface: wg0
        addresses: [203.0.113.1/24]
        wireguard:
          privateKey: ZXhhbXBsZS1leGFtcGxlLWV4YW1wbGUtZXhhbXBsZS4=
          peers:
            - publicKey: cHVibGljLS1leGFtcGxlLWV4YW1wbGUtZXhhbXBsZS4=
              endpoint: 198.51.100.1:51820
              persistentKeepaliveInterval: 60s
              allowedIPs: [203.0.113.0/24]
    extensionServices:
      - {name: tailscale, environment: [TS_AUTHKEY=example]}
    volumes:
      - {name: EPHEMERAL, provisioning: {maxSize: 40GiB}}
    userVolumes:
      - name: data
        provisioning: {diskSelector: {match: "disk.transport=='nvme'"}, minSize: 100GB}
        filesystem: {type: xfs}
patches:
  - |
    machine:
      sysctls: {vm.swappiness: "3"}
      features:
        diskQuotaSupport:
          $$patch: delete
  - literal.yaml
  - |-
    machine:
      files:
        - path: /var/unterminated
          op: create
          content: |
            This line has no line break.
