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
  network:
    hostname: cp-1
    interfaces:
      - deviceSelector:
          busPath: 0000:01:*
          hardwareAddr: 02:00:00:*
          driver: igc
          physical: true
        addresses:
          - 192.0.2.11/24
          - 2001:db8::11
        routes:
          - network: 0.0.0.0/0
            gateway: 192.0.2.1
          - network: 198.51.100.0/24
            gateway: 192.0.2.2
            metric: 10
        vlans:
          - routes: []
            dhcp: true
            vlanId: 20
            dhcpOptions:
              routeMetric: 2048
              ipv6: true
        mtu: 9000
        dhcp: false
        vip:
          ip: 192.0.2.10
    nameservers:
      - 192.0.2.54
      - 192.0.2.53
    disableSearchDomain: true
  install:
    disk: /dev/vda
    image: factory.talos.dev/metal-installer/376567988ad370138ad8b2698212367b8edcb69b5fd68c80be1f2ec7d603b4ba:v1.11.0
    wipe: false
  files:
    - content: This line has no line break.
      permissions: 0o0
      path: /var/unterminated
      op: create
  sysctls:
    vm.overcommit_memory: "2"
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
      - 192.0.2.10
      - api.example.test
      - 192.0.2.10
    disablePodSecurityPolicy: true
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
