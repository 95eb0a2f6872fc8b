# A ServiceMonitor and alerts for the Prometheus Operator, and a dashboard for Grafana's sidecar.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: ichor-system
resources:
  - service-monitor.yaml
  - rules.yaml
configMapGenerator:
  - name: ichor-dashboard
    files: [ichor.json]
    options:
      disableNameSuffixHash: true
      labels:
        grafana_dashboard: "1"
labels:
  - pairs:
      app.kubernetes.io/part-of: ichor
