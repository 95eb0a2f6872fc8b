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

# Pull Secrets in the namespace `ichor-system`, such as `{name: registry}`.
imagePullSecrets: []

# Merged into the agent's defaults: requests of 50m CPU and 64Mi memory, and a limit of 256Mi.
resources: {}

# The node selector of all pods. It must match several Nodes, so that a drain can move the agent.
nodeSelector: {}

# Additional tolerations of all pods. They already tolerate control planes.
tolerations: []

# Merged into the agent's default, which prefers a different Node for each replica.
affinity: {}

# The agent's topology spread constraints.
topologySpreadConstraints: []

# The priority class of all pods. If empty, `system-cluster-critical` is used.
priorityClassName: ""

# Additional labels of all pods.
podLabels: {}

# Additional annotations of all pods.
podAnnotations: {}

# Additional labels of all objects and pods.
commonLabels: {}

# Additional annotations of all objects.
commonAnnotations: {}

# Creates the ServiceMonitor, the alerts and the Grafana dashboard, with the `labels` by which your
# Prometheus selects them. Requires the Prometheus Operator.
monitoring:
  enabled: false
  labels: {}

# Limits the agent's traffic. If enabled, `cilium` also closes the webhook to pods. `extraEgress` adds rules,
# for example for a bucket on a port other than 443. Label the namespace of Prometheus with
# `ichor.maesh.dev/metrics=true`.
networkPolicy:
  enabled: false
  cilium: false
  extraEgress: []
