version: v1alpha1
debug: false
persist: true
machine:
    type: worker
    token: c2ltdWxhdGVkLXNlY3JldC13aXRoLTMyLWJ5dGVzLi4=
    ca:
        crt: c2ltdWxhdGVkLXB1YmxpYy12YWx1ZQ==
        key: ""
    certSANs: []
    features:
        diskQuotaSupport: true
cluster:
    token: c2ltdWxhdGVkLXNlY3JldC13aXRoLTMyLWJ5dGVzLi4=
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
acceptedCAs:
    - c2ltdWxhdGVkLXB1YmxpYy12YWx1ZQ==
---
apiVersion: v1alpha1
kind: KubePrismConfig
port: 7445
