# Applies talos/demo.
apiVersion: argoproj.io/v1alpha1
kind: Application
metadata:
  name: ichor-clusters
  namespace: argocd
spec:
  project: default
  source:
    repoURL: https://git.example.com/acme/infra.git
    targetRevision: main
    path: talos/demo
  destination:
    server: https://kubernetes.default.svc
    namespace: ichor-clusters
  syncPolicy:
    automated:
      # Admission rejects the pruning of a machine until `kubectl ichor remove` has allowed it.
      prune: true
