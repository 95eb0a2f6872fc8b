# The agent's image, with its tag or digest. Empty: the one of this release.
image: ""

# How many agents run. One leads; all of them answer admission.
replicas: 2

# Additional arguments for the agent, such as `--observe=10s`. `ichor-agent run --help` lists them.
extraArgs: []

# Namespaces besides `ichor-clusters` in which the agent may read Secrets and work on clusters.
clusterNamespaces: []

# The accounts that write for Git, by their exact user names. These are Argo CD's and Flux's own.
gitopsAccounts:
  - system:serviceaccount:argocd:argocd-application-controller
  - system:serviceaccount:flux-system:kustomize-controller
  - system:serviceaccount:flux-system:helm-controller

# Whether cert-manager, which has to be there, makes the webhook's certificates. Otherwise Ichor does.
certManager: false
