# Every replica serves admission requests, not only the leader.
apiVersion: v1
kind: Service
metadata:
  name: ichor-webhook
  namespace: ichor-system
spec:
  selector:
    app.kubernetes.io/name: ichor-agent
  ports:
    - name: webhook
      port: 443
      targetPort: webhook
---
apiVersion: v1
kind: Service
metadata:
  name: ichor-metrics
  namespace: ichor-system
  labels:
    app.kubernetes.io/name: ichor-agent
spec:
  selector:
    app.kubernetes.io/name: ichor-agent
  ports:
    - name: http
      port: 8080
      targetPort: http
