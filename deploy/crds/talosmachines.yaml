# Generated from the types in crates/api/src. To change it: edit them, then run `UPDATE=1 cargo test -p ichor-api --test crds`.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: talosmachines.ichor.maesh.dev
spec:
  group: ichor.maesh.dev
  names:
    categories:
    - ichor
    kind: TalosMachine
    plural: talosmachines
    shortNames:
    - tm
    singular: talosmachine
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.clusterRef.name
      name: Cluster
      type: string
    - jsonPath: .spec.role
      name: Role
      type: string
    - jsonPath: .spec.approved
      name: Approved
      type: boolean
    - jsonPath: .status.conditions[?(@.type=='Ready')].status
      name: Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=='Removal')].reason
      name: Removal
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - jsonPath: .spec.address
      name: Address
      priority: 1
      type: string
    - jsonPath: .status.identity.nodeName
      name: Node
      priority: 1
      type: string
    - jsonPath: .status.identity.etcdMemberID
      name: Member
      priority: 1
      type: string
    - jsonPath: .status.talosVersion
      name: Talos
      priority: 1
      type: string
    - jsonPath: .status.conditions[?(@.type=='Ready')].reason
      name: Reason
      priority: 1
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: >-
          A machine running Talos Linux that belongs to a TalosCluster. Deleting an
          approved one drains it, takes it out of etcd, wipes it and confirms that, in this
          order and under the cluster's lock.
        properties:
          spec:
            description: A machine running Talos Linux, as a person declares it.
            properties:
              address:
                description: "Where its Talos API answers, and no other machine's: an IP address or a host name, with a port where it is not 50000. It may be corrected at any time: every step compares identities."
                maxLength: 260
                minLength: 1
                pattern: >-
                  ^(\[[0-9A-Fa-f:.]+\](:[0-9]{1,5})?|[0-9A-Fa-f:]*:[0-9A-Fa-f:.]*:[0-9A-Fa-f:.]*|[A-Za-z0-9]([A-Za-z0-9.-]*[A-Za-z0-9])?(:[0-9]{1,5})?)$
                type: string
              approved:
                default: false
                description: >-
                  Whether a person has accepted this machine into the cluster. Ichor does nothing
                  to a machine that is not approved.
                type: boolean
              clusterRef:
                description: The TalosCluster that this machine belongs to. It never changes.
                properties:
                  name:
                    description: Name of the TalosCluster, in this object's namespace.
                    maxLength: 253
                    minLength: 1
                    type: string
                required:
                - name
                type: object
                x-kubernetes-validations:
                - message: "clusterRef is immutable: delete this TalosMachine and create one for the other cluster"
                  rule: self.name == oldSelf.name
              drain:
                description: How its Node is drained, where it differs from the cluster.
                nullable: true
                properties:
                  emptyDir:
                    description: What becomes of pods with emptyDir volumes in a drain.
                    enum:
                    - Evict
                    - Refuse
                    nullable: true
                    type: string
                  gracePeriodSeconds:
                    description: Grace period in seconds for every evicted pod; without it each pod's own.
                    format: int64
                    maximum: 86400.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                  skipSelector:
                    description: "Label selector, in kubectl's notation: matching pods are left where they are."
                    maxLength: 1024
                    nullable: true
                    type: string
                  timeout:
                    description: "Seconds after which a drain stands still and says so. 0 (default): never. It never forces."
                    format: int64
                    maximum: 604800.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                  unmanaged:
                    description: What becomes of pods that no controller will make again elsewhere.
                    enum:
                    - Refuse
                    - Evict
                    nullable: true
                    type: string
                type: object
              join:
                description: "Has the agent give this machine, while it is in maintenance mode, its configuration, and with it the cluster's keys: the fingerprint of the certificate that it shows there (`kubectl ichor approve` writes it), or `Any` for whoever answers at the address, as long as the machine has never run in the cluster. Setting it takes the verb `approve` on this machine."
                nullable: true
                pattern: ^(Any|[A-Za-z0-9+/]{43}=)$
                type: string
              nodeName:
                description: Name of its Kubernetes Node. Without it, the name that Talos reports.
                maxLength: 253
                minLength: 1
                nullable: true
                pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                type: string
              rejected:
                default: false
                description: Whether a person has turned this machine down.
                type: boolean
              role:
                description: "`controlplane` or `worker`. It never changes."
                enum:
                - controlplane
                - worker
                type: string
                x-kubernetes-validations:
                - message: "role is immutable: delete this TalosMachine and create one with the other role"
                  rule: self == oldSelf
            required:
            - address
            - clusterRef
            - role
            type: object
            x-kubernetes-validations:
            - message: a machine is approved or rejected, not both
              rule: "!(self.approved && self.rejected)"
            - message: "the approval of a control plane is not taken back: delete the TalosMachine instead, so that it leaves etcd in order"
              rule: "!(oldSelf.role == 'controlplane' && oldSelf.approved && !self.approved)"
          status:
            description: What the agent has seen and done.
            nullable: true
            properties:
              conditions:
                description: "`Ready`, `Joined`, `Joining`, `Removal`, `ConfigApplied`."
                items:
                  description: One aspect of an object's state, in the shape of `metav1.Condition`.
                  properties:
                    lastTransitionTime:
                      description: When the status last changed.
                      format: date-time
                      type: string
                    message:
                      description: "Why, for a person: what happened, the numbers, what to do next."
                      maxLength: 32768
                      type: string
                    observedGeneration:
                      description: The `metadata.generation` that this was judged by.
                      format: int64
                      nullable: true
                      type: integer
                    reason:
                      description: Why, as one CamelCase word.
                      maxLength: 1024
                      minLength: 1
                      type: string
                    status:
                      description: True, False or Unknown.
                      enum:
                      - "True"
                      - "False"
                      - Unknown
                      type: string
                    type:
                      description: Kind of condition, in CamelCase.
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
              configuration:
                description: >-
                  What TalosConfigPatches have set in the machine's configuration. All else in
                  there is not theirs.
                items:
                  description: An entry of a machine's configuration that TalosConfigPatches have set.
                  properties:
                    before:
                      description: "What stood there before; absent: nothing did."
                      nullable: true
                      type: string
                    bootID:
                      description: The boot in which it was written, where it takes effect with the next one.
                      nullable: true
                      type: string
                    found:
                      description: "What somebody else has set there, where the state is `Conflict`; absent: they took it out."
                      nullable: true
                      type: string
                    key:
                      description: Its key.
                      type: string
                    map:
                      description: "The map that it is in: `machine.sysctls`."
                      type: string
                    patch:
                      description: The TalosConfigPatch that says it.
                      type: string
                    replaces:
                      description: |-
                        What else of ours may stand there until this is in effect: it may not arrive, or another tool writes from
                        what the machine runs with.
                      items:
                        type: string
                      type: array
                    state:
                      description: "`Sending`, `Tried`, `Failed`, `Applied`, `Staged`, `Conflict` or `TakenBack`."
                      enum:
                      - Sending
                      - Tried
                      - Failed
                      - Applied
                      - Staged
                      - Conflict
                      - TakenBack
                      type: string
                    value:
                      description: What the patches say.
                      type: string
                  required:
                  - key
                  - map
                  - state
                  - value
                  type: object
                type: array
              drain:
                description: "How far the drain has come: totals, and the first pods that are left with the reason for each."
                nullable: true
                properties:
                  evicted:
                    default: 0
                    description: Pods that are gone.
                    format: int32
                    type: integer
                  lastPassAt:
                    description: When the last pass was made.
                    format: date-time
                    nullable: true
                    type: string
                  pods:
                    description: The first 20 of those left, by namespace and name, and why each is.
                    items:
                      description: A pod that is left on a Node that is being drained, and why.
                      properties:
                        budget:
                          description: The budget that blocks its eviction.
                          nullable: true
                          properties:
                            allowed:
                              default: 0
                              description: Disruptions it allows now.
                              format: int32
                              type: integer
                            current:
                              default: 0
                              description: Healthy pods it counts now.
                              format: int32
                              type: integer
                            desired:
                              default: 0
                              description: Healthy pods it asks for.
                              format: int32
                              type: integer
                            name:
                              description: Its name, in the pod's namespace.
                              type: string
                          required:
                          - name
                          type: object
                        message:
                          description: The same for a person.
                          type: string
                        name:
                          description: Name of the pod.
                          type: string
                        namespace:
                          description: Namespace of the pod.
                          type: string
                        reason:
                          description: "Why it is left: `Budget`, `Terminating`, `Finalizer`, `Unmanaged`, `EmptyDir`, `Throttled`, `Error`, …"
                          type: string
                        since:
                          description: Since when it has been waited for.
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
                    description: Pods that are left.
                    format: int32
                    type: integer
                  startedAt:
                    description: When the drain began.
                    format: date-time
                    nullable: true
                    type: string
                  total:
                    default: 0
                    description: Pods that had to go when the drain began.
                    format: int32
                    type: integer
                type: object
              identity:
                description: What tells this machine from every other one.
                nullable: true
                properties:
                  address:
                    description: "`spec.address` when it last answered there with the cluster's keys."
                    nullable: true
                    type: string
                  clusterUID:
                    description: UID of the TalosCluster that it was adopted into.
                    nullable: true
                    type: string
                  etcdMemberID:
                    description: ID of its etcd member, 16 hex digits.
                    nullable: true
                    type: string
                  etcdMemberName:
                    description: "Name of its etcd member: the host name."
                    nullable: true
                    type: string
                  etcdPeerURLs:
                    description: Peer URLs of its etcd member.
                    items:
                      type: string
                    type: array
                  hardwareUUID:
                    description: >-
                      SMBIOS UUID of the machine; none where its firmware gives none, or only zeros.
                      Never overwritten, except by annotation `ichor.maesh.dev/accept-hardware`.
                    nullable: true
                    type: string
                  machineType:
                    description: "Machine type that Talos reports: `controlplane`, `worker`, `init`."
                    nullable: true
                    type: string
                  nodeID:
                    description: Talos' node identity; it lies on STATE and is new after a wipe.
                    nullable: true
                    type: string
                  nodeName:
                    description: Name of its Kubernetes Node.
                    nullable: true
                    type: string
                  nodeUID:
                    description: UID of its Kubernetes Node.
                    nullable: true
                    type: string
                  supersededMemberID:
                    description: "A member ID that annotation `ichor.maesh.dev/etcd-member-id` still names and that counts no more: the machine joined etcd again under another one since."
                    nullable: true
                    type: string
                type: object
              intent:
                description: >-
                  An irreversible call that is about to be sent, or was sent and is not settled
                  yet.
                nullable: true
                properties:
                  bootID:
                    description: Boot that the call is meant for.
                    nullable: true
                    type: string
                  deadline:
                    description: When the call ends at the latest, on the sender's wall clock; for people.
                    format: date-time
                    type: string
                  deadlineSeconds:
                    default: 0
                    description: "How long the call may take, in seconds: waits count from here on the judge's own clock."
                    format: int64
                    type: integer
                  hardwareUUID:
                    description: Machine that the call is meant for.
                    nullable: true
                    type: string
                  instance:
                    description: "The agent instance that sends it: its pod's UID."
                    type: string
                  leaseTransitions:
                    default: 0
                    description: "`leaseTransitions` under which it was written: with the UID, the fencing token."
                    format: int64
                    type: integer
                  leaseUID:
                    description: UID of the Lease under which it was written.
                    nullable: true
                    type: string
                  memberID:
                    description: etcd member that the call removes, 16 hex digits.
                    nullable: true
                    type: string
                  nodeID:
                    description: Talos node identity that the call is meant for.
                    nullable: true
                    type: string
                  operation:
                    description: "The operation that it belongs to: kind, name, UID and purpose."
                    type: string
                  reboot:
                    default: false
                    description: Whether a reset reboots the machine afterwards.
                    type: boolean
                  servicesStopped:
                    description: "Whether a reset was seen to stop the machine's services: the wipe comes right after that."
                    type: boolean
                  step:
                    description: "The call: `LeaveEtcd`, `RemoveMember`, `Reset`, …"
                    type: string
                  wipe:
                    description: Partitions that a reset wipes.
                    items:
                      type: string
                    type: array
                required:
                - deadline
                - instance
                - operation
                - step
                type: object
              kubernetesVersion:
                description: Kubernetes version that its Node reports.
                nullable: true
                type: string
              maintenance:
                description: >-
                  Who waits at its address for a configuration; only while the machine is in
                  maintenance mode.
                nullable: true
                properties:
                  disks:
                    description: "Its disks: path, size and model."
                    items:
                      type: string
                    type: array
                  fingerprint:
                    description: >-
                      Fingerprint of its certificate, as it stands on the machine's console. It makes
                      a new one at each boot, and when its address, host name or clock change.
                    type: string
                  hardwareUUID:
                    description: SMBIOS UUID that it tells.
                    nullable: true
                    type: string
                required:
                - fingerprint
                type: object
              observedGeneration:
                description: The `metadata.generation` that this status was written for.
                format: int64
                nullable: true
                type: integer
              platform:
                description: Platform that Talos reports, such as `metal`, `aws` or `container`.
                nullable: true
                type: string
              removal:
                description: "How far the removal has come: the step it is in and the times of each."
                nullable: true
                properties:
                  confirmed:
                    description: Whether the machine was seen in maintenance mode after the reset.
                    nullable: true
                    type: boolean
                  deadAt:
                    description: "When the machine counts as dead if it stays silent: a removal that waits for that goes on by itself then."
                    format: date-time
                    nullable: true
                    type: string
                  hold:
                    description: "Set while the removal is held for a person: the token that annotation `ichor.maesh.dev/continue-removal` must equal."
                    nullable: true
                    type: string
                  lastWorkerWaivedBy:
                    description: Who waived the last-worker rule with the verb `override`.
                    nullable: true
                    type: string
                  leaveBootID:
                    description: Boot in which it left etcd; on another one it joins again by itself.
                    nullable: true
                    type: string
                  leaveByID:
                    description: "Set where a leave was tried and did not happen: it is repeated by member ID, through a survivor."
                    type: boolean
                  leftMemberID:
                    description: ID of the member that left, 16 hex digits.
                    nullable: true
                    type: string
                  notWiped:
                    description: Set where the machine was let go without being wiped.
                    type: boolean
                  requestedBy:
                    description: Who deleted the TalosMachine, as the API server knows them.
                    nullable: true
                    type: string
                  step:
                    description: "The step that the removal is in: Lock, Check, Drain, LeaveEtcd, Reset, Confirm, Finish."
                    nullable: true
                    type: string
                  steps:
                    description: Every step so far, with its times.
                    items:
                      description: One step of a removal with its times.
                      properties:
                        finishedAt:
                          description: When it was done.
                          format: date-time
                          nullable: true
                          type: string
                        name:
                          description: "Name of the step: Lock, Check, Drain, LeaveEtcd, Reset, Confirm, Finish."
                          type: string
                        startedAt:
                          description: When it first began.
                          format: date-time
                          type: string
                      required:
                      - name
                      - startedAt
                      type: object
                    type: array
                    x-kubernetes-list-map-keys:
                    - name
                    x-kubernetes-list-type: map
                  wiped:
                    description: Partitions that the reset was told to wipe.
                    items:
                      type: string
                    type: array
                type: object
              talosVersion:
                description: Talos version that the machine reports.
                nullable: true
                type: string
            type: object
        required:
        - spec
        title: TalosMachine
        type: object
    selectableFields:
    - jsonPath: .spec.role
    - jsonPath: .spec.clusterRef.name
    - jsonPath: .status.identity.hardwareUUID
    - jsonPath: .status.identity.nodeID
    - jsonPath: .status.identity.nodeUID
    - jsonPath: .status.identity.etcdMemberID
    served: true
    storage: true
    subresources:
      status: {}
