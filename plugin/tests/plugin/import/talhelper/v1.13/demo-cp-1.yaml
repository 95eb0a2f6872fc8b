version: v1alpha1
debug: false
persist: true
machine:
  type: controlplane
  token: ZXhhbXBsZQ==
  ca:
    crt: ZXhhbXBsZQ==
    key: ZXhhbXBsZQ==
  certSANs:
    - api.example.test
    - 192.0.2.10
    - node.example.test
    - role.example.test
  kubelet:
    image: ghcr.io/siderolabs/kubelet:v1.34.1
    defaultRuntimeSeccompProfileEnabled: true
    disableManifestsDirectory: true
  install:
    disk: /dev/vda
    image: factory.talos.dev/metal-installer/376567988ad370138ad8b2698212367b8edcb69b5fd68c80be1f2ec7d603b4ba:v1.13.0
    wipe: false
    grubUseUKICmdline: true
  files:
    - content: This line has no line break.
      permissions: 0o0
      path: /var/unterminated
      op: create
  sysctls:
    vm.overcommit_memory: "2"
    vm.swappiness: "3"
  features:
    kubePrism:
      enabled: true
      port: 7445
    hostDNS:
      enabled: true
      forwardKubeDNSToHost: true
  nodeLabels:
    firmware: "1.1"
  nodeAnnotations:
    disk: /dev/vda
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
  secretboxEncryptionSecret: ZXhhbXBsZQ==
  ca:
    crt: ZXhhbXBsZQ==
    key: ZXhhbXBsZQ==
  aggregatorCA:
    crt: ZXhhbXBsZQ==
    key: ZXhhbXBsZQ==
  serviceAccount:
    key: ZXhhbXBsZQ==
  apiServer:
    image: registry.k8s.io/kube-apiserver:v1.34.1
    certSANs:
      - api.example.test
      - 192.0.2.10
    admissionControl:
      - name: PodSecurity
        configuration:
          apiVersion: pod-security.admission.config.k8s.io/v1alpha1
          defaults:
            audit: restricted
            audit-version: latest
            enforce: baseline
            enforce-version: latest
            warn: restricted
            warn-version: latest
          exemptions:
            namespaces:
              - kube-system
            runtimeClasses: []
            usernames: []
          kind: PodSecurityConfiguration
    auditPolicy:
      apiVersion: audit.k8s.io/v1
      kind: Policy
      rules:
        - level: Metadata
  controllerManager:
    image: registry.k8s.io/kube-controller-manager:v1.34.1
  proxy:
    image: registry.k8s.io/kube-proxy:v1.34.1
  scheduler:
    image: registry.k8s.io/kube-scheduler:v1.34.1
  discovery:
    enabled: true
    registries:
      kubernetes:
        disabled: true
      service: {}
  etcd:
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
  allowSchedulingOnControlPlanes: true
---
apiVersion: v1alpha1
kind: HostnameConfig
auto: 'off'
hostname: cp-1
---
apiVersion: v1alpha1
kind: ResolverConfig
nameservers:
  - address: 192.0.2.54
  - address: 192.0.2.53
searchDomains:
  disableDefault: true
---
apiVersion: v1alpha1
kind: LinkAliasConfig
name: ethSel0
selector:
  match: glob("02:00:00:*", mac(link.hardware_addr)) && glob("0000:01:*", link.bus_path) && glob("igc", link.driver) && link.type == 1
---
apiVersion: v1alpha1
kind: Layer2VIPConfig
name: 192.0.2.10
link: ethSel0
---
apiVersion: v1alpha1
kind: LinkConfig
name: ethSel0
mtu: 9000
addresses:
  - address: 192.0.2.11/24
  - address: 2001:db8::11/128
routes:
  - gateway: 192.0.2.1
  - destination: 198.51.100.0/24
    gateway: 192.0.2.2
    metric: 10
---
apiVersion: v1alpha1
kind: VLANConfig
name: ethSel0.20
vlanID: 20
parent: ethSel0
---
apiVersion: v1alpha1
kind: DHCPv4Config
name: ethSel0.20
routeMetric: 2048
---
apiVersion: v1alpha1
kind: DHCPv6Config
name: ethSel0.20
routeMetric: 2048
