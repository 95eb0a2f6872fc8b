apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: ichor
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: ichor-agent
  endpoints:
    - port: http
      # Keep the metrics' label `namespace`, which is the namespace of the TalosCluster.
      honorLabels: true
