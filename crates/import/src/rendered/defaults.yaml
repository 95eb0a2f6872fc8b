# What `talosctl gen config` writes up to Talos 1.14, without identity, keys and images.
version: v1alpha1
debug: false
persist: true
machine:
  certSANs: []
  kubelet:
    defaultRuntimeSeccompProfileEnabled: true
    disableManifestsDirectory: true
  network: {}
  registries: {}
  install: {disk: /dev/sda, wipe: false, grubUseUKICmdline: true}
  features:
    rbac: true
    stableHostname: true
    apidCheckExtKeyUsage: true
    diskQuotaSupport: true
    kubePrism: {enabled: true, port: 7445}
    hostDNS: {enabled: true, forwardKubeDNSToHost: true}
  nodeLabels:
    node.kubernetes.io/exclude-from-external-load-balancers: ""
cluster:
  network:
    dnsDomain: cluster.local
    podSubnets: [10.244.0.0/16]
    serviceSubnets: [10.96.0.0/12]
  apiServer:
    disablePodSecurityPolicy: true
    admissionControl:
      - name: PodSecurity
        configuration:
          apiVersion: pod-security.admission.config.k8s.io/v1alpha1
          kind: PodSecurityConfiguration
          defaults:
            audit: restricted
            audit-version: latest
            enforce: baseline
            enforce-version: latest
            warn: restricted
            warn-version: latest
          exemptions: {namespaces: [kube-system], runtimeClasses: [], usernames: []}
    auditPolicy:
      apiVersion: audit.k8s.io/v1
      kind: Policy
      rules: [{level: Metadata}]
  discovery:
    enabled: true
    registries: {kubernetes: {disabled: true}, service: {}}
---
{kind: DiscoveryServiceConfig, name: default, endpoint: "https://discovery.talos.dev/"}
---
kind: UnattendedInstallConfig
installer: {}
provisioning:
  diskSelector:
    match: disk.dev_path == "/dev/sda"
  wipe: false
---
{kind: ResolverConfig, hostDNS: {enabled: true, forwardKubeDNSToHost: true}}
---
{kind: VolumeConfig, name: EPHEMERAL, mount: {secure: true}}
---
{kind: FilesystemTrimConfig, interval: 168h0m0s}
---
{kind: SecurityProfileConfig, workloadIsolation: true}
---
{kind: HostnameConfig, auto: stable}
---
kind: KubeNodeConfig
nodeIP: {}
labels:
  node-role.kubernetes.io/control-plane: ""
  node.kubernetes.io/exclude-from-external-load-balancers: ""
taints:
  node-role.kubernetes.io/control-plane: NoSchedule
---
{kind: KubeletConfig, config: {}, defaultRuntimeSeccompProfileEnabled: true}
---
{kind: KubeNetworkConfig, dnsDomain: cluster.local, podSubnets: [10.244.0.0/16], serviceSubnets: [10.96.0.0/12]}
---
{kind: KubePrismConfig, port: 7445}
---
kind: KubeAdmissionControlConfig
name: PodSecurity
configuration:
  apiVersion: pod-security.admission.config.k8s.io/v1alpha1
  kind: PodSecurityConfiguration
  defaults:
    audit: restricted
    audit-version: latest
    enforce: baseline
    enforce-version: latest
    warn: restricted
    warn-version: latest
  exemptions: {namespaces: [kube-system], runtimeClasses: [], usernames: []}
---
kind: KubeAuditPolicyConfig
configuration: {apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: Metadata}]}
---
kind: KubeAuthenticationConfig
configuration:
  anonymous:
    conditions: [{path: /livez}, {path: /readyz}, {path: /healthz}]
    enabled: true
  jwt: []
---
{kind: KubeAuthorizerConfig, name: node, type: Node}
---
{kind: KubeAuthorizerConfig, name: rbac, type: RBAC}
---
{kind: KubeSchedulerConfig, config: {}}
---
{kind: KubeProxyConfig, config: {}}
---
{kind: KubeFlannelCNIConfig, backendType: vxlan, backendPort: 4789}
---
{kind: KubeCoreDNSConfig, enabled: true}
