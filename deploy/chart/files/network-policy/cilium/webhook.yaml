# Keeps pods from sending forged admission requests to the agent. The
# API servers use the host network, so this policy does not affect them.
apiVersion: cilium.io/v2
kind: CiliumNetworkPolicy
metadata:
  name: ichor-webhook
  namespace: ichor-system
spec:
  endpointSelector:
    matchLabels:
      app.kubernetes.io/name: ichor-agent
  enableDefaultDeny: {ingress: false}
  ingressDeny:
    - fromEndpoints:
        - matchExpressions: [{key: io.kubernetes.pod.namespace, operator: Exists}]
      toPorts:
        - ports: [{port: "9443", protocol: TCP}]
