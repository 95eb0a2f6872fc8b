# Longhorn's manager on the workers, without the CSI driver and the UI. The manager creates the rest.
apiVersion: v1
kind: Namespace
metadata:
  name: longhorn-system
  labels: {pod-security.kubernetes.io/enforce: privileged, pod-security.kubernetes.io/warn: privileged}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: longhorn, namespace: longhorn-system}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: longhorn}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin}
subjects: [{kind: ServiceAccount, name: longhorn, namespace: longhorn-system}]
---
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata: {name: longhorn-critical}
value: 1000000000
---
apiVersion: v1
kind: ConfigMap
metadata: {name: longhorn-default-setting, namespace: longhorn-system}
data:
  # The nodes share the host's disk, so percentages of that disk have no meaning. The other settings
  # that concern drains and rebuilds keep their defaults.
  default-setting.yaml: |
    storage-minimal-available-percentage: 0
    storage-reserved-percentage-for-default-disk: 0
    upgrade-checker: false
    priority-class: longhorn-critical
---
apiVersion: v1
kind: ConfigMap
metadata: {name: longhorn-default-resource, namespace: longhorn-system}
data: {default-resource.yaml: ""}
---
apiVersion: v1
kind: Service
metadata: {name: longhorn-admission-webhook, namespace: longhorn-system}
spec:
  selector: {longhorn.io/admission-webhook: longhorn-admission-webhook}
  ports: [{name: admission-webhook, port: 9502}]
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: longhorn-manager, namespace: longhorn-system, labels: {app: longhorn-manager}}
spec:
  selector: {matchLabels: {app: longhorn-manager}}
  template:
    metadata: {labels: {app: longhorn-manager}}
    spec:
      serviceAccountName: longhorn
      priorityClassName: longhorn-critical
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms: [{matchExpressions: [{key: node-role.kubernetes.io/control-plane, operator: DoesNotExist}]}]
      containers:
        - name: longhorn-manager
          image: ghcr.io/longhorn/longhorn:lab
          command:
            - longhorn-manager
            - daemon
            - --service-account=longhorn
            - --manager-image=ghcr.io/longhorn/longhorn:lab
            - --engine-image=ghcr.io/longhorn/longhorn:lab
            - --instance-manager-image=ghcr.io/longhorn/longhorn:lab
            - --share-manager-image=ghcr.io/longhorn/unused
            - --backing-image-manager-image=ghcr.io/longhorn/unused
            - --support-bundle-manager-image=ghcr.io/longhorn/unused
          securityContext: {privileged: true}
          readinessProbe: {httpGet: {path: /v1/healthz, port: 9502, scheme: HTTPS}}
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
          volumeMounts:
            - {name: proc, mountPath: /host/proc, readOnly: true}
            - {name: etc, mountPath: /host/etc, readOnly: true}
            - {name: longhorn, mountPath: /var/lib/longhorn, mountPropagation: Bidirectional}
      volumes:
        - {name: proc, hostPath: {path: /proc}}
        - {name: etc, hostPath: {path: /etc}}
        - {name: longhorn, hostPath: {path: /var/lib/longhorn}}
---
# The tests do the work of this driver's attacher.
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata: {name: driver.longhorn.io}
spec: {attachRequired: true}
