# Generated from the types in crates/api/src. To change it: edit them, then run `UPDATE=1 cargo test -p ichor-api --test crds`.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: talosoperations.ichor.maesh.dev
spec:
  group: ichor.maesh.dev
  names:
    categories:
    - ichor
    kind: TalosOperation
    plural: talosoperations
    shortNames:
    - top
    singular: talosoperation
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.clusterRef.name
      name: Cluster
      type: string
    - jsonPath: .status.operation
      name: Operation
      type: string
    - jsonPath: .spec.node.machineRef.name
      name: Machine
      type: string
    - jsonPath: .status.phase
      name: Phase
      type: string
    - jsonPath: .status.progress
      name: Progress
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - jsonPath: .status.message
      name: Message
      priority: 1
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: >-
          A TalosOperation requests a reboot, shutdown or reset of one machine, or a
          rolling reboot, upgrade or rollback of several. It pauses at the first failure.
          Deleting it cancels the remaining work.
        properties:
          spec:
            description: >-
              The requested operation. Set `clusterRef` and exactly one other field.
              Immutable.
            properties:
              clusterRef:
                description: The TalosCluster that the machines belong to.
                properties:
                  name:
                    description: The name of a TalosCluster in the same namespace.
                    maxLength: 253
                    minLength: 1
                    type: string
                required:
                - name
                type: object
              etcdRestore:
                description: "Deprecated: use `ichor-agent restore`. Admission refuses a new operation with this field."
                properties:
                  machineRef:
                    description: The control plane on which to restore etcd.
                    properties:
                      name:
                        description: The name of a TalosMachine in the same namespace.
                        maxLength: 253
                        minLength: 1
                        type: string
                      uid:
                        description: >-
                          The UID of that TalosMachine. A reset requires it, so that a recreated
                          operation cannot wipe a rebuilt machine.
                        maxLength: 64
                        minLength: 1
                        type: string
                    required:
                    - name
                    type: object
                  skipHashCheck:
                    default: false
                    description: >-
                      Accepts a snapshot without an integrity hash, such as a copy of
                      `member/snap/db`.
                    type: boolean
                  source:
                    description: The location of the snapshot. Set exactly one of `file` and `s3`.
                    properties:
                      file:
                        description: A path relative to the agent's snapshot directory.
                        maxLength: 1024
                        minLength: 1
                        pattern: ^[A-Za-z0-9_][A-Za-z0-9._-]*(/[A-Za-z0-9_][A-Za-z0-9._-]*)*$
                        type: string
                      s3:
                        description: An object in an S3-compatible store.
                        properties:
                          bucket:
                            description: The name of the bucket.
                            maxLength: 255
                            minLength: 1
                            type: string
                          credentialsSecretRef:
                            description: A Secret with the keys `accessKeyID` and `secretAccessKey`.
                            properties:
                              name:
                                description: The name of a Secret in the same namespace.
                                maxLength: 253
                                minLength: 1
                                type: string
                            required:
                            - name
                            type: object
                          endpoint:
                            description: The URL of the object store. Defaults to the AWS endpoint of the region.
                            maxLength: 2048
                            minLength: 1
                            pattern: ^https?://
                            type: string
                          key:
                            description: The key of the object.
                            maxLength: 1024
                            minLength: 1
                            type: string
                          region:
                            description: The region of the bucket.
                            maxLength: 63
                            minLength: 1
                            type: string
                        required:
                        - bucket
                        - key
                        type: object
                    type: object
                    x-kubernetes-validations:
                    - message: exactly one of file and s3 must be set
                      rule: has(self.file) != has(self.s3)
                required:
                - machineRef
                - source
                type: object
              etcdSnapshot:
                description: >-
                  Takes a verified etcd backup now, as `spec.backup` of the TalosCluster
                  specifies.
                properties:
                  destination:
                    description: "Deprecated: use `spec.backup` of the TalosCluster. If set, the operation fails with the reason `NotActedOn`."
                    properties:
                      file:
                        description: A path relative to the agent's snapshot directory.
                        maxLength: 1024
                        minLength: 1
                        pattern: ^[A-Za-z0-9_][A-Za-z0-9._-]*(/[A-Za-z0-9_][A-Za-z0-9._-]*)*$
                        type: string
                      s3:
                        description: An object in an S3-compatible store.
                        properties:
                          bucket:
                            description: The name of the bucket.
                            maxLength: 255
                            minLength: 1
                            type: string
                          credentialsSecretRef:
                            description: A Secret with the keys `accessKeyID` and `secretAccessKey`.
                            properties:
                              name:
                                description: The name of a Secret in the same namespace.
                                maxLength: 253
                                minLength: 1
                                type: string
                            required:
                            - name
                            type: object
                          endpoint:
                            description: The URL of the object store. Defaults to the AWS endpoint of the region.
                            maxLength: 2048
                            minLength: 1
                            pattern: ^https?://
                            type: string
                          key:
                            description: The key of the object.
                            maxLength: 1024
                            minLength: 1
                            type: string
                          region:
                            description: The region of the bucket.
                            maxLength: 63
                            minLength: 1
                            type: string
                        required:
                        - bucket
                        - key
                        type: object
                    type: object
                    x-kubernetes-validations:
                    - message: exactly one of file and s3 must be set
                      rule: has(self.file) != has(self.s3)
                  machineRef:
                    description: >-
                      The control plane to take the snapshot from. Defaults to any healthy control
                      plane.
                    properties:
                      name:
                        description: The name of a TalosMachine in the same namespace.
                        maxLength: 253
                        minLength: 1
                        type: string
                      uid:
                        description: >-
                          The UID of that TalosMachine. A reset requires it, so that a recreated
                          operation cannot wipe a rebuilt machine.
                        maxLength: 64
                        minLength: 1
                        type: string
                    required:
                    - name
                    type: object
                type: object
              node:
                description: Reboots, shuts down or resets one machine.
                properties:
                  action:
                    description: >-
                      The action. `Reset` removes and wipes the machine, and leaves its TalosMachine
                      unapproved. It requires the RBAC verb `override` on the TalosMachine.
                    enum:
                    - Reboot
                    - Shutdown
                    - Reset
                    type: string
                  breakGlassReason:
                    description: "Deprecated: use `override`. Any value, even an empty one, means `override: true`."
                    maxLength: 1024
                    type: string
                  machineRef:
                    description: The target TalosMachine.
                    properties:
                      name:
                        description: The name of a TalosMachine in the same namespace.
                        maxLength: 253
                        minLength: 1
                        type: string
                      uid:
                        description: >-
                          The UID of that TalosMachine. A reset requires it, so that a recreated
                          operation cannot wipe a rebuilt machine.
                        maxLength: 64
                        minLength: 1
                        type: string
                    required:
                    - name
                    type: object
                  mode:
                    description: >-
                      How the machine restarts. `Default` lets Talos use kexec, and `PowerCycle`
                      restarts through the firmware.
                    enum:
                    - Default
                    - PowerCycle
                    type: string
                  override:
                    default: false
                    description: >-
                      Allows downtime of the last worker or the only control plane. Requires the RBAC
                      verb `override` on the TalosMachine. The etcd quorum check for several control
                      planes still applies. Has no effect on a reset.
                    type: boolean
                  overrideReason:
                    description: "Deprecated: use `override`. Any value, even an empty one, means `override: true`."
                    maxLength: 1024
                    type: string
                required:
                - action
                - machineRef
                type: object
              reboot:
                description: Reboots several machines in a rollout.
                properties:
                  mode:
                    description: >-
                      How the machine restarts. `Default` lets Talos use kexec, and `PowerCycle`
                      restarts through the firmware.
                    enum:
                    - Default
                    - PowerCycle
                    type: string
                  target:
                    description: >-
                      The machines to reboot. Named machines start in the given order. Otherwise
                      workers reboot first.
                    properties:
                      machines:
                        description: Selects TalosMachines in the same namespace by name.
                        items:
                          maxLength: 253
                          minLength: 1
                          type: string
                        maxItems: 256
                        minItems: 1
                        type: array
                        x-kubernetes-list-type: set
                      role:
                        description: Selects all machines with this role.
                        enum:
                        - controlplane
                        - worker
                        type: string
                      selector:
                        description: >-
                          Selects TalosMachines by their labels, not by those of their Nodes. All
                          requirements must match.
                        properties:
                          matchExpressions:
                            description: Label requirements that must all match.
                            items:
                              description: One requirement on a machine's labels.
                              properties:
                                key:
                                  description: The label key.
                                  maxLength: 317
                                  minLength: 1
                                  pattern: ^([a-z0-9]([-a-z0-9.]*[a-z0-9])?/)?[A-Za-z0-9]([-A-Za-z0-9_.]*[A-Za-z0-9])?$
                                  type: string
                                operator:
                                  description: How the label is compared with `values`.
                                  enum:
                                  - In
                                  - NotIn
                                  - Exists
                                  - DoesNotExist
                                  type: string
                                values:
                                  description: The values for `In` and `NotIn`. Must be empty for other operators.
                                  items:
                                    maxLength: 63
                                    type: string
                                  maxItems: 32
                                  type: array
                              required:
                              - key
                              - operator
                              type: object
                              x-kubernetes-validations:
                              - message: >-
                                  values must be set for In and NotIn, and must be empty for Exists and
                                  DoesNotExist
                                rule: "self.operator in ['In', 'NotIn'] ? has(self.values) && size(self.values) > 0 : !has(self.values) || size(self.values) == 0"
                            maxItems: 32
                            type: array
                          matchLabels:
                            additionalProperties:
                              maxLength: 63
                              type: string
                            description: Labels that must have exactly these values.
                            maxProperties: 32
                            type: object
                        type: object
                        x-kubernetes-validations:
                        - message: "selector must not be empty: to select all machines of a role, use target.role"
                          rule: >-
                            (has(self.matchLabels) && size(self.matchLabels) > 0) ||
                            (has(self.matchExpressions) && size(self.matchExpressions) > 0)
                    type: object
                    x-kubernetes-validations:
                    - message: exactly one of role, machines and selector must be set
                      rule: "[has(self.role), has(self.machines), has(self.selector)].filter(x, x).size() == 1"
                required:
                - target
                type: object
              rollback:
                description: >-
                  Installs the Talos image that each machine ran before its last upgrade, and
                  holds automatic upgrades. Requires the RBAC verb `override` on the TalosCluster.
                properties:
                  target:
                    description: The machines to roll back.
                    properties:
                      machines:
                        description: Selects TalosMachines in the same namespace by name.
                        items:
                          maxLength: 253
                          minLength: 1
                          type: string
                        maxItems: 256
                        minItems: 1
                        type: array
                        x-kubernetes-list-type: set
                      role:
                        description: Selects all machines with this role.
                        enum:
                        - controlplane
                        - worker
                        type: string
                      selector:
                        description: >-
                          Selects TalosMachines by their labels, not by those of their Nodes. All
                          requirements must match.
                        properties:
                          matchExpressions:
                            description: Label requirements that must all match.
                            items:
                              description: One requirement on a machine's labels.
                              properties:
                                key:
                                  description: The label key.
                                  maxLength: 317
                                  minLength: 1
                                  pattern: ^([a-z0-9]([-a-z0-9.]*[a-z0-9])?/)?[A-Za-z0-9]([-A-Za-z0-9_.]*[A-Za-z0-9])?$
                                  type: string
                                operator:
                                  description: How the label is compared with `values`.
                                  enum:
                                  - In
                                  - NotIn
                                  - Exists
                                  - DoesNotExist
                                  type: string
                                values:
                                  description: The values for `In` and `NotIn`. Must be empty for other operators.
                                  items:
                                    maxLength: 63
                                    type: string
                                  maxItems: 32
                                  type: array
                              required:
                              - key
                              - operator
                              type: object
                              x-kubernetes-validations:
                              - message: >-
                                  values must be set for In and NotIn, and must be empty for Exists and
                                  DoesNotExist
                                rule: "self.operator in ['In', 'NotIn'] ? has(self.values) && size(self.values) > 0 : !has(self.values) || size(self.values) == 0"
                            maxItems: 32
                            type: array
                          matchLabels:
                            additionalProperties:
                              maxLength: 63
                              type: string
                            description: Labels that must have exactly these values.
                            maxProperties: 32
                            type: object
                        type: object
                        x-kubernetes-validations:
                        - message: "selector must not be empty: to select all machines of a role, use target.role"
                          rule: >-
                            (has(self.matchLabels) && size(self.matchLabels) > 0) ||
                            (has(self.matchExpressions) && size(self.matchExpressions) > 0)
                    type: object
                    x-kubernetes-validations:
                    - message: exactly one of role, machines and selector must be set
                      rule: "[has(self.role), has(self.machines), has(self.selector)].filter(x, x).size() == 1"
                required:
                - target
                type: object
              upgrade:
                description: >-
                  Upgrades Talos or Kubernetes. Set exactly one of `talos`, `kubernetes` and
                  `image`. Requires the RBAC verb `override` on the TalosCluster.
                properties:
                  image:
                    description: >-
                      The Talos installer image for all target machines, as `REPOSITORY:VERSION`,
                      optionally followed by `@DIGEST`. Holds automatic upgrades.
                    maxLength: 512
                    minLength: 1
                    pattern: ^[A-Za-z0-9][A-Za-z0-9._:/@-]*$
                    type: string
                  kubernetes:
                    description: The Kubernetes version to upgrade the whole cluster to.
                    maxLength: 64
                    pattern: ^v?[1-9][0-9]{0,3}(\.(0|[1-9][0-9]{0,3})){2}(-[0-9A-Za-z][0-9A-Za-z.-]*)?$
                    type: string
                  talos:
                    description: The Talos version to install, with each machine's own installer.
                    maxLength: 64
                    pattern: ^v?[1-9][0-9]{0,3}(\.(0|[1-9][0-9]{0,3})){2}(-[0-9A-Za-z][0-9A-Za-z.-]*)?$
                    type: string
                  target:
                    description: The machines to upgrade. Defaults to all approved machines.
                    properties:
                      machines:
                        description: Selects TalosMachines in the same namespace by name.
                        items:
                          maxLength: 253
                          minLength: 1
                          type: string
                        maxItems: 256
                        minItems: 1
                        type: array
                        x-kubernetes-list-type: set
                      role:
                        description: Selects all machines with this role.
                        enum:
                        - controlplane
                        - worker
                        type: string
                      selector:
                        description: >-
                          Selects TalosMachines by their labels, not by those of their Nodes. All
                          requirements must match.
                        properties:
                          matchExpressions:
                            description: Label requirements that must all match.
                            items:
                              description: One requirement on a machine's labels.
                              properties:
                                key:
                                  description: The label key.
                                  maxLength: 317
                                  minLength: 1
                                  pattern: ^([a-z0-9]([-a-z0-9.]*[a-z0-9])?/)?[A-Za-z0-9]([-A-Za-z0-9_.]*[A-Za-z0-9])?$
                                  type: string
                                operator:
                                  description: How the label is compared with `values`.
                                  enum:
                                  - In
                                  - NotIn
                                  - Exists
                                  - DoesNotExist
                                  type: string
                                values:
                                  description: The values for `In` and `NotIn`. Must be empty for other operators.
                                  items:
                                    maxLength: 63
                                    type: string
                                  maxItems: 32
                                  type: array
                              required:
                              - key
                              - operator
                              type: object
                              x-kubernetes-validations:
                              - message: >-
                                  values must be set for In and NotIn, and must be empty for Exists and
                                  DoesNotExist
                                rule: "self.operator in ['In', 'NotIn'] ? has(self.values) && size(self.values) > 0 : !has(self.values) || size(self.values) == 0"
                            maxItems: 32
                            type: array
                          matchLabels:
                            additionalProperties:
                              maxLength: 63
                              type: string
                            description: Labels that must have exactly these values.
                            maxProperties: 32
                            type: object
                        type: object
                        x-kubernetes-validations:
                        - message: "selector must not be empty: to select all machines of a role, use target.role"
                          rule: >-
                            (has(self.matchLabels) && size(self.matchLabels) > 0) ||
                            (has(self.matchExpressions) && size(self.matchExpressions) > 0)
                    type: object
                    x-kubernetes-validations:
                    - message: exactly one of role, machines and selector must be set
                      rule: "[has(self.role), has(self.machines), has(self.selector)].filter(x, x).size() == 1"
                type: object
                x-kubernetes-validations:
                - message: exactly one of talos, kubernetes and image must be set
                  rule: "[has(self.talos), has(self.kubernetes), has(self.image)].filter(x, x).size() == 1"
                - message: target cannot be set, because a Kubernetes upgrade applies to all machines
                  rule: "!has(self.kubernetes) || !has(self.target)"
            required:
            - clusterRef
            type: object
            x-kubernetes-validations:
            - message: >-
                exactly one of node, reboot, upgrade, rollback, etcdSnapshot and etcdRestore
                must be set
              rule: "[has(self.node), has(self.reboot), has(self.upgrade), has(self.rollback), has(self.etcdSnapshot), has(self.etcdRestore)].filter(x, x).size() == 1"
            - message: node.mode can be set only for the action Reboot
              rule: "!has(self.node) || !has(self.node.mode) || self.node.action == 'Reboot'"
            - message: "spec is immutable: create a new TalosOperation instead"
              rule: self == oldSelf
          status:
            description: The observed state of the operation.
            nullable: true
            properties:
              admission:
                description: >-
                  What the webhook recorded when it admitted the operation. An operation that
                  requires the RBAC verb `override` does not start without this record.
                nullable: true
                properties:
                  machineUID:
                    description: The UID of the TalosMachine to reset. Empty for other operations.
                    type: string
                  requestedBy:
                    description: >-
                      The authenticated user who created the operation, or `system:ichor:automatic`
                      for the agent.
                    type: string
                required:
                - machineUID
                - requestedBy
                type: object
              backup:
                description: The backup that an `etcdSnapshot` operation took.
                nullable: true
                properties:
                  databaseSize:
                    description: The size of the etcd database, in bytes.
                    format: int64
                    type: integer
                  key:
                    description: The key of the object in the bucket.
                    type: string
                  machine:
                    description: The TalosMachine that supplied the snapshot.
                    type: string
                  revision:
                    description: The etcd revision of the snapshot.
                    format: int64
                    type: integer
                  size:
                    description: The size of the object, in bytes.
                    format: int64
                    type: integer
                  takenAt:
                    description: When the snapshot started.
                    format: date-time
                    type: string
                  trigger:
                    description: Why the backup was taken.
                    enum:
                    - Scheduled
                    - Manual
                    - Upgrade
                    type: string
                required:
                - databaseSize
                - key
                - machine
                - revision
                - size
                - takenAt
                - trigger
                type: object
              blockedSince:
                description: >-
                  When a safety rule started blocking the current machine. By default, the
                  operation pauses after an hour. A restart of the agent does not reset that time.
                format: date-time
                nullable: true
                type: string
              changes:
                description: Digests of the configuration changes for which the agent requested this reboot.
                nullable: true
                type: string
              conditions:
                description: >-
                  The condition `Progressing`, and `Complete`, `Failed` or `Canceled` after the
                  operation has ended.
                items:
                  description: One aspect of an object's state, in the format of `metav1.Condition`.
                  properties:
                    lastTransitionTime:
                      description: When the status or the reason last changed.
                      format: date-time
                      type: string
                    message:
                      description: A human-readable explanation. The wording can change between versions.
                      maxLength: 32768
                      type: string
                    observedGeneration:
                      description: The `metadata.generation` that this condition describes.
                      format: int64
                      nullable: true
                      type: integer
                    reason:
                      description: A stable CamelCase identifier for the cause.
                      maxLength: 1024
                      minLength: 1
                      type: string
                    status:
                      description: The status of the condition.
                      enum:
                      - "True"
                      - "False"
                      - Unknown
                      type: string
                    type:
                      description: The type of the condition, in CamelCase.
                      maxLength: 316
                      minLength: 1
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              finishedAt:
                description: When the operation ended.
                format: date-time
                nullable: true
                type: string
              hold:
                description: >-
                  Set while the operation is paused. To continue, set the annotation
                  `ichor.maesh.dev/resume` to this token, or run `kubectl ichor resume`.
                nullable: true
                type: string
              kubernetes:
                description: The progress of a Kubernetes upgrade.
                nullable: true
                properties:
                  from:
                    description: The lowest version of any API server before the upgrade.
                    type: string
                  step:
                    description: The current step. `status.machines` describes only this step.
                    enum:
                    - Preflight
                    - APIServer
                    - Controllers
                    - Kubelet
                    - Manifests
                    type: string
                  unappliedManifests:
                    description: The first 100 objects of the bootstrap manifests that Ichor did not apply.
                    items:
                      description: An object of the bootstrap manifests that Ichor did not apply.
                      properties:
                        object:
                          description: The kind, namespace and name, such as `Deployment kube-system/coredns`.
                          type: string
                        reason:
                          description: "Why the object was not applied. With `ArgoCD`, `Flux` or `Helm`, upgrade the object in that tool. `OtherInventory`: its annotation `config.k8s.io/owning-inventory` names another inventory. `UserManifest`: it comes from an inline or extra manifest and differs from the cluster, so apply it yourself. `Deleted`: somebody deleted it after Talos created it. `Obsolete`: Talos no longer generates it, so delete it if nothing uses it."
                          enum:
                          - ArgoCD
                          - Flux
                          - Helm
                          - OtherInventory
                          - UserManifest
                          - Deleted
                          - Obsolete
                          type: string
                      required:
                      - object
                      - reason
                      type: object
                    type: array
                required:
                - step
                type: object
              machines:
                description: The target machines, in processing order.
                items:
                  description: The progress of the operation on one machine.
                  properties:
                    blockedSince:
                      description: When a safety rule started blocking this machine.
                      format: date-time
                      nullable: true
                      type: string
                    blockingPod:
                      description: A pod that blocks the machine's drain.
                      nullable: true
                      properties:
                        budget:
                          description: The PodDisruptionBudget that blocks the pod's eviction.
                          nullable: true
                          properties:
                            allowed:
                              default: 0
                              description: The number of disruptions that are currently allowed.
                              format: int32
                              type: integer
                            current:
                              default: 0
                              description: The current number of healthy pods.
                              format: int32
                              type: integer
                            desired:
                              default: 0
                              description: The required number of healthy pods.
                              format: int32
                              type: integer
                            name:
                              description: The name of the PodDisruptionBudget, in the pod's namespace.
                              type: string
                          required:
                          - name
                          type: object
                        message:
                          description: A human-readable explanation of the reason.
                          type: string
                        name:
                          description: The name of the pod.
                          type: string
                        namespace:
                          description: The namespace of the pod.
                          type: string
                        reason:
                          description: >-
                            Why the pod remains, such as `Budget` (a PodDisruptionBudget), `LastReplica`,
                            `NotMigratable`, `Terminating`, `Finalizer`, `Unmanaged`, `EmptyDir`, `Throttled`
                            or `Error`.
                          type: string
                        since:
                          description: >-
                            When the drain started waiting for the pod. Absent if the pod has kept the
                            drain from starting.
                          format: date-time
                          nullable: true
                          type: string
                      required:
                      - name
                      - namespace
                      - reason
                      type: object
                    bootID:
                      description: >-
                        The machine's boot ID when the reboot or shutdown was sent. This prevents the
                        agent from sending the request twice.
                      nullable: true
                      type: string
                    daemonSets:
                      description: >-
                        The DaemonSets that had a Ready pod on this machine before its reboot. After
                        the machine has finished, those whose pod did not become Ready again.
                      items:
                        description: A DaemonSet that had a Ready pod on a machine before its reboot.
                        properties:
                          containers:
                            description: >-
                              A digest of the pod's containers. A pod with the same digest has not restarted
                              since the reboot.
                            type: string
                          name:
                            description: The name of the DaemonSet.
                            type: string
                          namespace:
                            description: The namespace of the DaemonSet.
                            type: string
                          revision:
                            description: The pod's `controller-revision-hash` label.
                            type: string
                        required:
                        - containers
                        - name
                        - namespace
                        - revision
                        type: object
                      type: array
                    drain:
                      description: >-
                        The progress of the machine's running drain, without `lastPassAt` and
                        `rulesVersion`. Lists at most five pods unless the drain is blocked.
                      nullable: true
                      properties:
                        evicted:
                          default: 0
                          description: The number of pods that have left the Node.
                          format: int32
                          type: integer
                        lastPassAt:
                          description: When the agent last checked the remaining pods.
                          format: date-time
                          nullable: true
                          type: string
                        pods:
                          description: The first 20 remaining pods, sorted by namespace and name.
                          items:
                            description: A pod that remains on a draining Node.
                            properties:
                              budget:
                                description: The PodDisruptionBudget that blocks the pod's eviction.
                                nullable: true
                                properties:
                                  allowed:
                                    default: 0
                                    description: The number of disruptions that are currently allowed.
                                    format: int32
                                    type: integer
                                  current:
                                    default: 0
                                    description: The current number of healthy pods.
                                    format: int32
                                    type: integer
                                  desired:
                                    default: 0
                                    description: The required number of healthy pods.
                                    format: int32
                                    type: integer
                                  name:
                                    description: The name of the PodDisruptionBudget, in the pod's namespace.
                                    type: string
                                required:
                                - name
                                type: object
                              message:
                                description: A human-readable explanation of the reason.
                                type: string
                              name:
                                description: The name of the pod.
                                type: string
                              namespace:
                                description: The namespace of the pod.
                                type: string
                              reason:
                                description: >-
                                  Why the pod remains, such as `Budget` (a PodDisruptionBudget), `LastReplica`,
                                  `NotMigratable`, `Terminating`, `Finalizer`, `Unmanaged`, `EmptyDir`, `Throttled`
                                  or `Error`.
                                type: string
                              since:
                                description: >-
                                  When the drain started waiting for the pod. Absent if the pod has kept the
                                  drain from starting.
                                format: date-time
                                nullable: true
                                type: string
                            required:
                            - name
                            - namespace
                            - reason
                            type: object
                          type: array
                        remaining:
                          default: 0
                          description: The number of pods that remain.
                          format: int32
                          type: integer
                        rulesVersion:
                          description: >-
                            The version of the rules with which the work began. Only the migration reads
                            this field.
                          format: int32
                          nullable: true
                          type: integer
                        startedAt:
                          description: When the drain started.
                          format: date-time
                          nullable: true
                          type: string
                        total:
                          default: 0
                          description: The number of pods to evict when the drain started.
                          format: int32
                          type: integer
                      type: object
                    earlierBootID:
                      description: The boot that an earlier reboot of this machine in this operation ended.
                      nullable: true
                      type: string
                    finishedAt:
                      description: When work on this machine ended.
                      format: date-time
                      nullable: true
                      type: string
                    message:
                      description: A description of the current step, or of the cause of a delay or failure.
                      type: string
                    missedWindows:
                      description: How many maintenance windows closed while the machine's drain was blocked.
                      format: int32
                      nullable: true
                      type: integer
                    name:
                      description: The name of the TalosMachine.
                      type: string
                    pausedDrain:
                      description: >-
                        Set when an automatic drain has paused because it stayed blocked. A digest of
                        the drain's options.
                      nullable: true
                      type: string
                    phase:
                      description: The phase of the operation on this machine.
                      enum:
                      - Pending
                      - Running
                      - Paused
                      - Complete
                      - Failed
                      - Canceled
                      type: string
                    reason:
                      description: >-
                        A stable CamelCase identifier for the current step, or for the cause of a delay
                        or failure.
                      type: string
                    reasonSince:
                      description: When the machine got its current reason.
                      format: date-time
                      nullable: true
                      type: string
                    recoveredAt:
                      description: When the machine was healthy again and the wait for its DaemonSets began.
                      format: date-time
                      nullable: true
                      type: string
                    retried:
                      description: >-
                        Whether an earlier reboot of this machine in this operation failed, or the
                        machine had not recovered from an earlier change.
                      type: boolean
                    skipped:
                      description: >-
                        Whether the rollout continued without this machine. Its phase is then
                        `Complete`.
                      type: boolean
                    skippedUnrecovered:
                      description: >-
                        Whether a user skipped this machine before it had recovered, which requires the
                        RBAC verb `override`.
                      type: boolean
                    startedAt:
                      description: When work on this machine started.
                      format: date-time
                      nullable: true
                      type: string
                    unblocked:
                      description: >-
                        Whether the drain has paused, and `blockingPod` could be evicted now or has
                        left.
                      type: boolean
                    workloads:
                      description: >-
                        The workloads that had Ready pods on this machine. Cleared once they are Ready
                        again, or after five minutes of waiting.
                      items:
                        description: A controller that had Ready pods on a machine before its drain.
                        properties:
                          kind:
                            description: The kind of the pods' controller.
                            type: string
                          name:
                            description: The name of the pods' controller.
                            type: string
                          namespace:
                            description: The namespace of the pods.
                            type: string
                          ready:
                            description: The number of its pods that were Ready, on all Nodes, before the drain.
                            format: int32
                            type: integer
                        required:
                        - kind
                        - name
                        - namespace
                        - ready
                        type: object
                      type: array
                  required:
                  - name
                  - phase
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
              message:
                description: A description of the current step, or of the cause of a delay or failure.
                type: string
              notice:
                description: >-
                  Explains that this operation ignores `spec.rollout.paused` or a closed
                  maintenance window, because a user requested it.
                type: string
              observedGeneration:
                description: The `metadata.generation` that this status describes.
                format: int64
                nullable: true
                type: integer
              obstacle:
                description: >-
                  The check that blocks the next machine. It stays recorded while the maintenance
                  window is closed.
                nullable: true
                properties:
                  machine:
                    description: The machine at which the work stops, if it stops at only one.
                    type: string
                  machines:
                    description: The other machines that the work waits for.
                    items:
                      type: string
                    type: array
                  message:
                    description: >-
                      A description of the cause. A history omits a description that could quote a
                      patch.
                    type: string
                  objects:
                    description: The claims, CephClusters or DiskPools that cause a wait for storage.
                    items:
                      type: string
                    type: array
                  reason:
                    description: A stable CamelCase identifier for the cause, such as `HealthCheckFailed`.
                    type: string
                  since:
                    description: When this reason started blocking the work.
                    format: date-time
                    nullable: true
                    type: string
                required:
                - reason
                type: object
              operation:
                description: "The type of operation: `Reboot`, `Shutdown`, `Reset`, `Upgrade`, `Rollback`, `EtcdSnapshot` or `EtcdRestore`."
                nullable: true
                type: string
              phase:
                description: The phase of an operation, or of one machine in it.
                enum:
                - Pending
                - Running
                - Paused
                - Complete
                - Failed
                - Canceled
                nullable: true
                type: string
              progress:
                description: The number of finished machines and the total, such as `2/5`.
                nullable: true
                type: string
              rulesVersion:
                description: >-
                  The version of the rules with which the work began. Only the migration reads
                  this field.
                format: int32
                nullable: true
                type: integer
              startedAt:
                description: When the operation started.
                format: date-time
                nullable: true
                type: string
              superseded:
                description: Whether this automatic reboot has given way to a corrected configuration.
                type: boolean
              talos:
                description: >-
                  What a Talos upgrade or a rollback changes, recorded when its machines are
                  selected.
                nullable: true
                properties:
                  extensions:
                    description: >-
                      Describes the system extensions that an upgrade changes, such as `add
                      iscsi-tools`.
                    nullable: true
                    type: string
                  from:
                    description: The lowest version that the selected machines ran.
                    nullable: true
                    type: string
                  to:
                    description: For a rollback, the lowest version that the machines return to.
                    nullable: true
                    type: string
                type: object
            type: object
        required:
        - spec
        title: TalosOperation
        type: object
    selectableFields:
    - jsonPath: .spec.clusterRef.name
    served: true
    storage: true
    subresources:
      status: {}
