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
  install:
    disk: /dev/vda
    image: factory.talos.dev/metal-installer/376567988ad370138ad8b2698212367b8edcb69b5fd68c80be1f2ec7d603b4ba:v1.14.0
    wipe: false
    grubUseUKICmdline: true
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
    kubePrism:
      enabled: true
      port: 7445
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
  token: ZXhhbXBsZQ==
  ca:
    crt: ZXhhbXBsZQ==
    key: ZXhhbXBsZQ==
  inlineManifests:
    - name: namespace
      contents: |
        apiVersion: v1
        kind: Namespace
        metadata:
          name: demo
---
apiVersion: v1alpha1
kind: DiscoveryServiceConfig
name: default
endpoint: https://discovery.talos.dev/
---
apiVersion: v1alpha1
kind: ResolverConfig
hostDNS:
  enabled: true
  forwardKubeDNSToHost: true
---
apiVersion: v1alpha1
kind: FilesystemTrimConfig
interval: 168h0m0s
---
apiVersion: v1alpha1
kind: HostnameConfig
auto: 'off'
hostname: w-1.example.test
---
apiVersion: v1alpha1
kind: KubeNetworkConfig
dnsDomain: demo.test
podSubnets:
  - 10.42.0.0/16
serviceSubnets:
  - 10.43.0.0/16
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
---
apiVersion: v1alpha1
kind: LinkAliasConfig
name: bond0-m0
selector:
  match: glob("02:00:00:00:00:01", mac(link.permanent_addr))
---
apiVersion: v1alpha1
kind: LinkAliasConfig
name: bond0-m1
selector:
  match: glob("8086:1521", link.pciid)
---
apiVersion: v1alpha1
kind: BondConfig
name: bond0
links:
  - bond0-m0
  - bond0-m1
bondMode: 802.3ad
miimon: 100
lacpRate: fast
resendIGMP: 2
---
apiVersion: v1alpha1
kind: DHCPv4Config
name: bond0
---
apiVersion: v1alpha1
kind: WireguardConfig
name: wg0
privateKey: ZXhhbXBsZS1leGFtcGxlLWV4YW1wbGUtZXhhbXBsZS4=
peers:
  - publicKey: cHVibGljLS1leGFtcGxlLWV4YW1wbGUtZXhhbXBsZS4=
    endpoint: 198.51.100.1:51820
    persistentKeepaliveInterval: 1m0s
    allowedIPs:
      - 203.0.113.0/24
addresses:
  - address: 203.0.113.1/24
---
apiVersion: v1alpha1
kind: BridgeConfig
name: br0
links:
  - eth3
stp:
  enabled: true
vlan:
  filtering: true
