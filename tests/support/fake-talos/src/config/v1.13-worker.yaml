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
    ca:
        crt: c2ltdWxhdGVkLXB1YmxpYy12YWx1ZQ==
        key: ""
    discovery:
        enabled: true
        registries:
            kubernetes:
                disabled: true
            service: {}
---
apiVersion: v1alpha1
kind: HostnameConfig
auto: stable
