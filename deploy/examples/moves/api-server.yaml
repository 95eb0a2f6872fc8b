# Moves the API server of a cluster that was generated before Talos 1.14 to the new documents.
# The patch repeats Talos' defaults. Add the values that your cluster sets in cluster.apiServer;
# the agent withholds the patch, and names them, until you do.
apiVersion: ichor.maesh.dev/v1alpha1
kind: TalosConfigPatch
metadata:
  name: api-server-documents
spec:
  clusterRef: {name: demo}
  target: {role: controlplane}
  patch: |
    cluster:
      apiServer:
        $patch: delete
    ---
    apiVersion: v1alpha1
    kind: KubeAPIServerConfig
    ---
    # Replaces the arguments oidc-* and anonymous-auth. The new startup probes need these paths.
    apiVersion: v1alpha1
    kind: KubeAuthenticationConfig
    configuration:
      anonymous:
        enabled: true
        conditions: [{path: /livez}, {path: /readyz}, {path: /healthz}]
    ---
    apiVersion: v1alpha1
    kind: KubeAuthorizerConfig
    name: node
    type: Node
    ---
    apiVersion: v1alpha1
    kind: KubeAuthorizerConfig
    name: rbac
    type: RBAC
    ---
    apiVersion: v1alpha1
    kind: KubeAdmissionControlConfig
    name: PodSecurity
    configuration:
      apiVersion: pod-security.admission.config.k8s.io/v1alpha1
      kind: PodSecurityConfiguration
      defaults:
        enforce: baseline
        enforce-version: latest
        audit: restricted
        audit-version: latest
        warn: restricted
        warn-version: latest
      exemptions:
        namespaces: [kube-system]
        runtimeClasses: []
        usernames: []
