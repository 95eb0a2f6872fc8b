# Expected: a control plane that lacks this document receives it (Talos 1.14).
apiVersion: v1alpha1
kind: KubeCoreDNSConfig
