# Lets the agent manage the TalosClusters of one namespace. For each namespace, create a directory
# with this kustomization, and add the directory to your overlay:
#
#   apiVersion: kustomize.config.k8s.io/v1beta1
#   kind: Kustomization
#   namespace: my-clusters
#   resources: [<path to>/deploy/components/credentials]
#
# `namespace:` applies to the Role and RoleBinding. The agent's ServiceAccount stays in ichor-system.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - role.yaml
