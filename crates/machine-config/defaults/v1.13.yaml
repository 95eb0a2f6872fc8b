# What `talosctl gen config` writes for a control plane of Talos 1.13, without identity and keys.
debug: false
persist: true
machine:
  certSANs: []
  kubelet:
    image: ""
    defaultRuntimeSeccompProfileEnabled: true
    disableManifestsDirectory: true
  network: {}
  registries: {}
  install: {disk: /dev/sda, wipe: false, grubUseUKICmdline: true}
  features:
    rbac: true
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
  controllerManager: {image: ""}
  proxy: {image: ""}
  scheduler: {image: ""}
  apiServer:
    image: ""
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
{kind: HostnameConfig, auto: stable}
