version: v1alpha1
debug: false
persist: true
machine:
  type: worker
  token: ZXhhbXBsZQ==
  ca:
    crt: ZXhhbXBsZQ==
    key: ZXhhbXBsZQ==
  certSANs:
    - api.example.test
    - 192.0.2.10
  kubelet:
    image: ghcr.io/siderolabs/kubelet:v1.34.1
    defaultRuntimeSeccompProfileEnabled: true
    disableManifestsDirectory: true
  network:
    hostname: w-1.example.test
    interfaces:
      - interface: bond0
        bond:
          interfaces: []
          deviceSelectors:
            - permanentAddr: '02:00:00:00:00:01'
            - pciID: 8086:1521
          mode: 802.3ad
          lacpRate: fast
          miimon: 100
          resendIgmp: 2
        dhcp: true
      - interface: br0
        bridge:
          interfaces:
            - eth3
          stp:
            enabled: true
          vlan:
            vlanFiltering: true
      - interface: wg0
        addresses:
          - 203.0.113.1/24
        wireguard:
          privateKey: ZXhhbXBsZS1leGFtcGxlLWV4YW1wbGUtZXhhbXBsZS4=
          peers:
            - publicKey: cHVibGljLS1leGFtcGxlLWV4YW1wbGUtZXhhbXBsZS4=
              endpoint: 198.51.100.1:51820
              persistentKeepaliveInterval: 1m0s
              allowedIPs:
                - 203.0.113.0/24
  install:
    disk: /dev/vda
    image: factory.talos.dev/metal-installer/376567988ad370138ad8b2698212367b8edcb69b5fd68c80be1f2ec7d603b4ba:v1.11.0
    wipe: false
  files:
    - content: |
        # talhelper removes this comment unless skipEnvsubst is set.
        apiVersion: v1
        kind: Namespace
        metadata:
            name: demo
      permissions: 0o644
      path: /var/motd
      op: create
    - content: This line has no line break.
      permissions: 0o0
      path: /var/unterminated
      op: create
  sysctls:
    vm.swappiness: "3"
  features:
    rbac: true
    stableHostname: true
    apidCheckExtKeyUsage: true
    kubePrism:
      enabled: true
      port: 7445
    hostDNS:
      enabled: true
      forwardKubeDNSToHost: true
  kernel:
    modules:
      - name: vfio_pci
      - name: amdgpu
        parameters:
          - dc=1
  nodeAnnotations:
    literal: $NOT_A_VARIABLE
cluster:
  id: ZXhhbXBsZQ==
  secret: ZXhhbXBsZQ==
  controlPlane:
    endpoint: https://192.0.2.10:6443
  clusterName: demo
  network:
    cni:
      name: none
    dnsDomain: demo.test
    podSubnets:
      - 10.42.0.0/16
    serviceSubnets:
      - 10.43.0.0/16
  token: ZXhhbXBsZQ==
  ca:
    crt: ZXhhbXBsZQ==
    key: ZXhhbXBsZQ==
  discovery:
    enabled: true
    registries:
      kubernetes:
        disabled: true
      service: {}
  inlineManifests:
    - name: namespace
      contents: |
        apiVersion: v1
        kind: Namespace
        metadata:
          name: demo
---
apiVersion: v1alpha1
kind: NetworkDefaultActionConfig
ingress: block
---
apiVersion: v1alpha1
kind: NetworkRuleConfig
name: admin
portSelector:
  ports:
    - 50000
    - 10250-10259
  protocol: tcp
ingress:
  - subnet: 192.0.2.0/24
---
apiVersion: v1alpha1
kind: ExtensionServiceConfig
name: tailscale
environment:
  - TS_AUTHKEY=example
---
apiVersion: v1alpha1
kind: VolumeConfig
name: EPHEMERAL
provisioning:
  maxSize: 40GiB
---
apiVersion: v1alpha1
kind: UserVolumeConfig
name: data
provisioning:
  diskSelector:
    match: disk.transport=='nvme'
  minSize: 100GB
filesystem:
  type: xfs
