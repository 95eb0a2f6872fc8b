# Sends a message when a sync or the health check fails. The Secret holds the webhook's URL in the key address.
apiVersion: notification.toolkit.fluxcd.io/v1beta3
kind: Provider
metadata:
  name: ichor
  namespace: flux-system
spec:
  type: slack
  secretRef: {name: slack-webhook}
---
apiVersion: notification.toolkit.fluxcd.io/v1beta3
kind: Alert
metadata:
  name: ichor
  namespace: flux-system
spec:
  providerRef: {name: ichor}
  eventSeverity: error
  eventMetadata:
    summary: "For the cause and the fix, run: kubectl ichor why -n ichor-clusters"
  eventSources:
    - {kind: Kustomization, name: ichor-clusters}
    - {kind: Kustomization, name: ichor-health}
