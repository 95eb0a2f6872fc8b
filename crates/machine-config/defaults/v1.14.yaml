# What `talosctl gen config` writes for a control plane of Talos 1.14, without identity and keys.
debug: false
persist: true
machine:
  certSANs: []
  features: {rbac: true, apidCheckExtKeyUsage: true, diskQuotaSupport: true}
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
{kind: KubeletConfig, image: "", config: {}, defaultRuntimeSeccompProfileEnabled: true}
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
{kind: KubeAPIServerConfig, image: ""}
---
{kind: KubeControllerManagerConfig, image: ""}
---
{kind: KubeSchedulerConfig, image: "", config: {}}
---
{kind: KubeProxyConfig, image: "", config: {}}
---
{kind: KubeFlannelCNIConfig, backendType: vxlan, backendPort: 4789}
---
{kind: KubeCoreDNSConfig, enabled: true}
