# Creates and renews the webhook's CA, stores it in the Secret ichor-webhook-tls, and publishes it
# in the webhook configuration. Not used with cert-manager.
#
# It has its own service account, because permission to patch a webhook configuration allows
# intercepting every write in the cluster, and no admission policy can restrict that. The program
# reads only those two objects. RBAC cannot limit `create` on Secrets to one name.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: ichor-webhook-ca
  namespace: ichor-system
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: ichor-webhook-ca
rules:
  - apiGroups: [admissionregistration.k8s.io]
    resources: [validatingwebhookconfigurations]
    resourceNames: [ichor]
    verbs: [get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: ichor-webhook-ca
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: ichor-webhook-ca
subjects:
  - kind: ServiceAccount
    name: ichor-webhook-ca
    namespace: ichor-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: ichor-webhook-ca
  namespace: ichor-system
rules:
  - apiGroups: [""]
    resources: [secrets]
    verbs: [create]
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [ichor-webhook-tls]
    verbs: [get, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: ichor-webhook-ca
  namespace: ichor-system
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: ichor-webhook-ca
subjects:
  - kind: ServiceAccount
    name: ichor-webhook-ca
    namespace: ichor-system
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: ichor-webhook-ca
  namespace: ichor-system
  labels:
    app.kubernetes.io/name: ichor-webhook-ca
spec:
  replicas: 1
  revisionHistoryLimit: 3
  selector:
    matchLabels:
      app.kubernetes.io/name: ichor-webhook-ca
  strategy:
    type: Recreate
  template:
    metadata:
      labels:
        app.kubernetes.io/name: ichor-webhook-ca
    spec:
      serviceAccountName: ichor-webhook-ca
      automountServiceAccountToken: true
      priorityClassName: system-cluster-critical
      tolerations:
        - key: node-role.kubernetes.io/control-plane
          operator: Exists
          effect: NoSchedule
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: publish-ca
          image: ghcr.io/maesh-dev/ichor-agent
          args: [publish-ca]
          env:
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: ICHOR_READINESS_BIND
              value: "[::]:8080"
          ports:
            - name: http
              containerPort: 8080
          readinessProbe:
            httpGet:
              path: /readyz
              port: http
            periodSeconds: 5
            timeoutSeconds: 3
          resources:
            requests:
              cpu: 5m
              memory: 16Mi
            limits:
              memory: 64Mi
          securityContext:
            allowPrivilegeEscalation: false
            privileged: false
            readOnlyRootFilesystem: true
            capabilities:
              drop:
                - ALL
