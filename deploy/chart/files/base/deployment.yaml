apiVersion: apps/v1
kind: Deployment
metadata:
  name: ichor-agent
  namespace: ichor-system
  labels:
    app.kubernetes.io/name: ichor-agent
spec:
  replicas: 2
  revisionHistoryLimit: 3
  selector:
    matchLabels:
      app.kubernetes.io/name: ichor-agent
  strategy:
    rollingUpdate:
      # The webhook fails closed, so a rollout must always leave a replica running.
      maxUnavailable: 0
      maxSurge: 1
  template:
    metadata:
      labels:
        app.kubernetes.io/name: ichor-agent
      annotations:
        kubectl.kubernetes.io/default-container: agent
    spec:
      serviceAccountName: ichor-agent
      automountServiceAccountToken: true
      # Removing an etcd member can take 10 minutes, and the agent finishes that before it exits.
      terminationGracePeriodSeconds: 660
      priorityClassName: system-cluster-critical
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: ichor-agent
      tolerations:
        - key: node-role.kubernetes.io/control-plane
          operator: Exists
          effect: NoSchedule
        # The agent has to run in order to roll back a release that fills the disk of its only Node.
        - key: node.kubernetes.io/disk-pressure
          operator: Exists
          effect: NoSchedule
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      volumes:
        # Encrypted temporary files of a backup. The agent enforces --backup-spool-mib itself,
        # because exceeding a sizeLimit would evict the pod.
        - name: ichor-backup-spool
          emptyDir: {}
      containers:
        - name: agent
          image: ghcr.io/maesh-dev/ichor-agent
          args: [run]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: POD_UID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.uid
            - name: POD_SERVICE_ACCOUNT
              valueFrom:
                fieldRef:
                  fieldPath: spec.serviceAccountName
            - name: NODE_NAME
              valueFrom:
                fieldRef:
                  fieldPath: spec.nodeName
            # Threads share one heap, which reduces memory use by about 10%.
            - name: MALLOC_ARENA_MAX
              value: "1"
            # The GitOps service accounts. To change them, see webhook.yaml.
            - name: ICHOR_OVERRIDE_EXEMPT_USERS
              value: system:serviceaccount:argocd:argocd-application-controller,system:serviceaccount:flux-system:kustomize-controller,system:serviceaccount:flux-system:helm-controller,system:serviceaccount:flux-system:flux-operator
          volumeMounts:
            - name: ichor-backup-spool
              mountPath: /tmp
          ports:
            - name: http
              containerPort: 8080
            - name: webhook
              containerPort: 9443
          livenessProbe:
            httpGet:
              path: /livez
              port: http
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /readyz
              port: http
            periodSeconds: 5
            timeoutSeconds: 3
          resources:
            requests:
              cpu: 50m
              memory: 64Mi
            limits:
              memory: 256Mi
          securityContext:
            allowPrivilegeEscalation: false
            privileged: false
            readOnlyRootFilesystem: true
            capabilities:
              drop:
                - ALL
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: ichor-agent
  namespace: ichor-system
spec:
  maxUnavailable: 1
  # An unhealthy replica serves no requests, so it must not block a drain.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: ichor-agent
