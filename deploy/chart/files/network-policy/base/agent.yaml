# Limits the agent's traffic with any CNI that enforces NetworkPolicies.
#
# The rules name ports and no addresses, because an `ipBlock` matches no Node with Cilium's defaults.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: ichor-agent
  namespace: ichor-system
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: ichor-agent
  policyTypes: [Ingress, Egress]
  ingress:
    # Admission requests. ../cilium closes this port to pods.
    - ports: [{port: 9443}]
    # Metrics
    - ports: [{port: 8080}]
      from:
        - namespaceSelector:
            matchLabels:
              ichor.maesh.dev/metrics: "true"
    # The replicas check the pod network during a configuration trial.
    - ports: [{port: 8080}]
      from: [{podSelector: {matchLabels: {app.kubernetes.io/name: ichor-agent}}}]
  egress:
    - ports:
        - {port: 53, protocol: UDP}
        - {port: 53}
        # The backup bucket, and the Service of the API servers
        - {port: 443}
        # The API servers
        - {port: 6443}
        # The Talos API
        - {port: 50000}
    - ports: [{port: 8080}]
      to: [{podSelector: {matchLabels: {app.kubernetes.io/name: ichor-agent}}}]
