# The default namespace for TalosClusters and their machines.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: ichor-clusters
resources:
  - namespace.yaml
  - ../../components/credentials
