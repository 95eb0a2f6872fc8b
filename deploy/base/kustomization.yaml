# A complete installation, for TalosClusters in the namespace `ichor-clusters`. `make generate` copies
# the manifests to the Helm chart. To add a namespace, see overlays/default-namespace.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../crds
  - namespace.yaml
  - clusters
  - agent-rbac.yaml
  - health-checks-rbac.yaml
  - people-rbac.yaml
  - services.yaml
  - deployment.yaml
  - policy.yaml
  - webhook.yaml
  - webhook-ca.yaml
labels:
  - pairs:
      app.kubernetes.io/part-of: ichor
images:
  - name: ghcr.io/maesh-dev/ichor-agent
    newTag: v0.4.0
