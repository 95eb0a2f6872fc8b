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
    kubelet:
        image: ghcr.io/siderolabs/kubelet:v1.36.3
        defaultRuntimeSeccompProfileEnabled: true
        disableManifestsDirectory: true
    install:
        disk: /dev/sda
        wipe: false
        grubUseUKICmdline: true
    features:
        diskQuotaSupport: true
        kubePrism:
            enabled: true
            port: 7445
        hostDNS:
            enabled: true
            forwardKubeDNSToHost: true
    nodeLabels:
        node.kubernetes.io/exclude-from-external-load-balancers: ""
cluster:
    id: c2ltdWxhdGVkLXB1YmxpYy12YWx1ZQ==
    secret: c2ltdWxhdGVkLXNlY3JldC13aXRoLTMyLWJ5dGVzLi4=
    controlPlane:
        endpoint: https://192.0.2.1:6443
    clusterName: demo
    network:
        dnsDomain: cluster.local
        podSubnets:
            - 10.244.0.0/16
        serviceSubnets:
            - 10.96.0.0/12
    token: c2ltdWxhdGVkLXNlY3JldC13aXRoLTMyLWJ5dGVzLi4=
    secretboxEncryptionSecret: c2ltdWxhdGVkLXNlY3JldC13aXRoLTMyLWJ5dGVzLi4=
    ca:
        crt: c2ltdWxhdGVkLXB1YmxpYy12YWx1ZQ==
        key: c2ltdWxhdGVkLXNlY3JldC13aXRoLTMyLWJ5dGVzLi4=
    aggregatorCA:
        crt: c2ltdWxhdGVkLXB1YmxpYy12YWx1ZQ==
        key: c2ltdWxhdGVkLXNlY3JldC13aXRoLTMyLWJ5dGVzLi4=
    serviceAccount:
        key: c2ltdWxhdGVkLXNlY3JldC13aXRoLTMyLWJ5dGVzLi4=
    apiServer:
        image: registry.k8s.io/kube-apiserver:v1.36.3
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
        image: registry.k8s.io/kube-controller-manager:v1.36.3
    proxy:
        image: registry.k8s.io/kube-proxy:v1.36.3
    scheduler:
        image: registry.k8s.io/kube-scheduler:v1.36.3
    discovery:
        enabled: true
        registries:
            kubernetes:
                disabled: true
            service: {}
    etcd:
        ca:
            crt: c2ltdWxhdGVkLXB1YmxpYy12YWx1ZQ==
            key: c2ltdWxhdGVkLXNlY3JldC13aXRoLTMyLWJ5dGVzLi4=
---
apiVersion: v1alpha1
kind: HostnameConfig
auto: stable
