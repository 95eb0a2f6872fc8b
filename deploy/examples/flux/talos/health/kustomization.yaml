# The Kustomization ichor-health applies nothing, but Flux requires a path.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: []
