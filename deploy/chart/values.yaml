# The agent image, with a tag or digest. If empty, the image of the chart's version is used.
image: ""

# Number of agent replicas. The leader runs the controllers, and every replica serves the webhook.
replicas: 2

# Additional flags for the agent, such as `--observe=10s`.
extraArgs: []

# Additional environment variables for the agent, as in a Pod's `env`, such as
# `{name: HTTPS_PROXY, value: "http://proxy.example.com:3128"}`.
extraEnv: []

# Namespaces other than `ichor-clusters` that contain TalosClusters. The agent gets permission to
# read Secrets in each of them.
clusterNamespaces: []

# Exact user names of the GitOps service accounts, which can change GitOps-managed objects.
# Setting this value replaces the defaults. Never add `argocd-server`.
gitopsAccounts:
  - system:serviceaccount:argocd:argocd-application-controller
  - system:serviceaccount:flux-system:kustomize-controller
  - system:serviceaccount:flux-system:helm-controller
  - system:serviceaccount:flux-system:flux-operator

# Use cert-manager to issue the webhook's certificates. cert-manager must already be installed.
certManager: false
