version: v1alpha1
debug: false
persist: true
machine:
    type: controlplane
    token: c2ltdWxhdGVkLXNlY3JldC13aXRoLTMyLWJ5dGVzLi4=
    ca:
        crt: c2ltdWxhdGVkLXB1YmxpYy12YWx1ZQ==
        key: c2ltdWxhdGVkLXNlY3JldC13aXRoLTMyLWJ5dGVzLi4=
    certSANs: []
    features:
        diskQuotaSupport: true
cluster:
    token: c2ltdWxhdGVkLXNlY3JldC13aXRoLTMyLWJ5dGVzLi4=
    etcd:
        ca:
            crt: c2ltdWxhdGVkLXB1YmxpYy12YWx1ZQ==
            key: c2ltdWxhdGVkLXNlY3JldC13aXRoLTMyLWJ5dGVzLi4=
---
apiVersion: v1alpha1
kind: DiscoveryServiceConfig
name: default
endpoint: https://discovery.talos.dev/
---
apiVersion: v1alpha1
kind: DiscoveryIdentityConfig
clusterID: c2ltdWxhdGVkLXB1YmxpYy12YWx1ZQ==
clusterSecret: c2ltdWxhdGVkLXNlY3JldC13aXRoLTMyLWJ5dGVzLi4=
---
apiVersion: v1alpha1
kind: UnattendedInstallConfig
installer: {}
provisioning:
    diskSelector:
        match: disk.dev_path == "/dev/sda"
    wipe: false
---
apiVersion: v1alpha1
kind: ResolverConfig
hostDNS:
    enabled: true
    forwardKubeDNSToHost: true
---
apiVersion: v1alpha1
kind: VolumeConfig
name: EPHEMERAL
mount:
    secure: true
---
apiVersion: v1alpha1
kind: FilesystemTrimConfig
interval: 168h0m0s
---
apiVersion: v1alpha1
kind: SecurityProfileConfig
workloadIsolation: true
---
apiVersion: v1alpha1
kind: HostnameConfig
auto: stable
---
apiVersion: v1alpha1
kind: KubeClusterConfig
clusterName: demo
endpoint: https://192.0.2.1:6443
---
apiVersion: v1alpha1
kind: KubeNodeConfig
nodeIP: {}
labels:
    node-role.kubernetes.io/control-plane: ""
    node.kubernetes.io/exclude-from-external-load-balancers: ""
taints:
    node-role.kubernetes.io/control-plane: NoSchedule
---
apiVersion: v1alpha1
kind: KubeletConfig
image: ghcr.io/siderolabs/kubelet:v1.36.3
config: {}
defaultRuntimeSeccompProfileEnabled: true
---
apiVersion: v1alpha1
kind: KubeNetworkConfig
dnsDomain: cluster.local
podSubnets:
    - 10.244.0.0/16
serviceSubnets:
    - 10.96.0.0/12
---
apiVersion: v1alpha1
kind: KubeAPIServerCAConfig
issuingCA:
    cert: c2ltdWxhdGVkLXB1YmxpYy12YWx1ZQ==
    key: c2ltdWxhdGVkLXNlY3JldC13aXRoLTMyLWJ5dGVzLi4=
---
apiVersion: v1alpha1
kind: KubePrismConfig
port: 7445
---
apiVersion: v1alpha1
kind: KubeAggregatorCAConfig
issuingCA:
    cert: c2ltdWxhdGVkLXB1YmxpYy12YWx1ZQ==
    key: c2ltdWxhdGVkLXNlY3JldC13aXRoLTMyLWJ5dGVzLi4=
---
apiVersion: v1alpha1
kind: KubeAdmissionControlConfig
name: PodSecurity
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
---
apiVersion: v1alpha1
kind: KubeAuditPolicyConfig
configuration:
    apiVersion: audit.k8s.io/v1
    kind: Policy
    rules:
        - level: Metadata
---
apiVersion: v1alpha1
kind: KubeAuthenticationConfig
configuration:
    anonymous:
        conditions:
            - path: /livez
            - path: /readyz
            - path: /healthz
        enabled: true
    jwt: []
---
apiVersion: v1alpha1
kind: KubeAuthorizerConfig
name: node
type: Node
---
apiVersion: v1alpha1
kind: KubeAuthorizerConfig
name: rbac
type: RBAC
---
apiVersion: v1alpha1
kind: KubeEtcdEncryptionConfig
config:
    resources:
        - providers:
            - secretbox:
                keys:
                    - name: key2
                      secret: c2ltdWxhdGVkLXNlY3JldC13aXRoLTMyLWJ5dGVzLi4=
          resources:
            - secrets
---
apiVersion: v1alpha1
kind: KubeServiceAccountConfig
issuer:
    privateKey: c2ltdWxhdGVkLXNlY3JldC13aXRoLTMyLWJ5dGVzLi4=
    issuerURL: https://192.0.2.1:6443
---
apiVersion: v1alpha1
kind: KubeAPIServerConfig
image: registry.k8s.io/kube-apiserver:v1.36.3
---
apiVersion: v1alpha1
kind: KubeControllerManagerConfig
image: registry.k8s.io/kube-controller-manager:v1.36.3
---
apiVersion: v1alpha1
kind: KubeSchedulerConfig
image: registry.k8s.io/kube-scheduler:v1.36.3
config: {}
---
apiVersion: v1alpha1
kind: KubeProxyConfig
image: registry.k8s.io/kube-proxy:v1.36.3
config: {}
---
apiVersion: v1alpha1
kind: KubeFlannelCNIConfig
backendType: vxlan
backendPort: 4789
---
apiVersion: v1alpha1
kind: KubeCoreDNSConfig
enabled: true
