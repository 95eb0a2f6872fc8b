# Adds health checks for Ichor's resources to Argo CD in the namespace `argocd`. Server-side apply
# keeps the rest of argocd-cm: kubectl apply --server-side -k deploy/argocd
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - health.yaml
