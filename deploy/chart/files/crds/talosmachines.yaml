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
    - jsonPath: .status.kubernetesVersion
      name: Kubernetes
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
          A TalosMachine is one Talos Linux machine in a TalosCluster. Deleting an
          approved TalosMachine drains its Node, removes its etcd member and wipes its system
          partitions.
        properties:
          spec:
            description: The desired state of the machine.
            properties:
              address:
                description: >-
                  The IP address or host name of this machine's Talos API, with an optional port
                  (default 50000). Do not use a shared address such as a VIP. The address can be
                  changed at any time, because the agent verifies the machine's identity before each
                  step.
                maxLength: 260
                minLength: 1
                pattern: >-
                  ^(\[[0-9A-Fa-f:.]+\](:[0-9]{1,5})?|[0-9A-Fa-f:]*:[0-9A-Fa-f:.]*:[0-9A-Fa-f:.]*|[A-Za-z0-9]([A-Za-z0-9.-]*[A-Za-z0-9])?(:[0-9]{1,5})?)$
                type: string
              approved:
                default: false
                description: >-
                  Whether the machine is approved for the cluster. Ichor does not change a
                  machine that was never approved.
                type: boolean
              clusterRef:
                description: The TalosCluster that this machine belongs to. Immutable.
                properties:
                  name:
                    description: The name of a TalosCluster in the same namespace.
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
                description: >-
                  Drain options for this machine. Each field overrides the same field of the
                  TalosCluster.
                nullable: true
                properties:
                  emptyDir:
                    description: >-
                      How a drain treats pods with emptyDir volumes. `Evict` (the default) evicts
                      them and loses the volumes' data. `Refuse` blocks the drain.
                    enum:
                    - Evict
                    - Refuse
                    nullable: true
                    type: string
                  gracePeriodSeconds:
                    description: >-
                      The grace period for evicted pods, in seconds. Defaults to each pod's own grace
                      period.
                    format: int64
                    maximum: 86400.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                  skipSelector:
                    description: >-
                      A label selector in kubectl syntax. Matching pods are not evicted. Setting it
                      on a TalosMachine requires the RBAC verb `override`.
                    maxLength: 1024
                    nullable: true
                    type: string
                  timeout:
                    description: >-
                      The number of seconds after which an unfinished drain stops and is reported as
                      blocked. Pods are never deleted by force. 0 means no timeout. If unset, only an
                      automatic drain stops, after it has been blocked for 30 minutes.
                    format: int64
                    maximum: 604800.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                  unmanaged:
                    description: >-
                      How a drain treats pods that have no controller. `Refuse` (the default) blocks
                      the drain. `Evict` evicts them, and nothing recreates them.
                    enum:
                    - Refuse
                    - Evict
                    nullable: true
                    type: string
                type: object
              join:
                description: >-
                  Allows the agent to send the configuration, including the cluster's keys, to
                  this machine in maintenance mode. The value is the machine's certificate
                  fingerprint, which `kubectl ichor approve` sets. `Any` trusts whichever machine responds at
                  the address, if this machine has never run in the cluster. Setting this field
                  requires the RBAC verb `approve`.
                nullable: true
                pattern: ^(Any|[A-Za-z0-9+/]{43}=)$
                type: string
              nodeName:
                description: >-
                  The name of the machine's Node, which is also the host name that a joining
                  machine receives. Defaults to the name that Talos reports.
                maxLength: 253
                minLength: 1
                nullable: true
                pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                type: string
              rejected:
                default: false
                description: Whether an administrator has rejected the machine.
                type: boolean
              replaceMember:
                description: >-
                  Allows the agent to remove this etcd member before the machine joins, for
                  example after its boot disk was replaced. The value must equal
                  `status.identity.etcdMemberID`, so it has no effect after the join. `kubectl ichor approve
                  --replace-member` sets it. Setting this field requires the RBAC verb `approve`.
                nullable: true
                pattern: ^[0-9a-f]{16}$
                type: string
              role:
                description: The role of the machine. Immutable.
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
            - message: approved and rejected cannot both be true
              rule: "!(self.approved && self.rejected)"
            - message: "approved cannot be unset on a control plane: to remove the machine from etcd safely, run kubectl ichor remove"
              rule: "!(oldSelf.role == 'controlplane' && oldSelf.approved && !self.approved)"
          status:
            description: The observed state of the machine.
            nullable: true
            properties:
              apiServer:
                description: >-
                  The API server of this control plane. Absent if the talosconfig lacks the role
                  `os:admin`.
                nullable: true
                properties:
                  canMoveVirtualIP:
                    description: >-
                      Whether Ichor supports a handover of that address, in its form and on the
                      machine's Talos version.
                    nullable: true
                    type: boolean
                  holdsVirtualIP:
                    description: Whether the machine holds a virtual IP that Talos manages.
                    type: boolean
                  probed:
                    default: false
                    description: >-
                      Whether the agent can ask this server for `/readyz`. If not, the agent relies
                      on the readiness of its pod.
                    type: boolean
                  terminatesWatches:
                    description: >-
                      Whether the server has the flag `shutdown-watch-termination-grace-period`.
                      Without that flag, open watches delay every restart.
                    type: boolean
                  unresponsive:
                    description: >-
                      Whether `/readyz` has stopped responding although the server's pod is Ready.
                      The process may hang, or its port may be closed.
                    type: boolean
                type: object
              apiServerReady:
                description: >-
                  Whether the API server of this control plane is ready. Absent if that is
                  unknown.
                nullable: true
                type: boolean
              apiServerVersion:
                description: The version of the API server on this control plane.
                nullable: true
                type: string
              awaitingBoot:
                description: >-
                  Applied changes, such as a trusted certificate, that reach the image pulls of
                  pods only after a reboot.
                nullable: true
                properties:
                  bootID:
                    description: The boot in which the changes were applied.
                    type: string
                  entries:
                    description: The changed entries.
                    items:
                      description: An entry of which containerd still has an earlier value.
                      properties:
                        digest:
                          description: >-
                            A keyed digest of that value, if the value is known. A return to the value
                            needs no reboot.
                          nullable: true
                          type: string
                        key:
                          description: The key or document name.
                          type: string
                        map:
                          description: The field path or document kind.
                          type: string
                      required:
                      - key
                      - map
                      type: object
                    type: array
                required:
                - bootID
                - entries
                type: object
              bootFailure:
                description: >-
                  The last boot-time change that left this machine unhealthy. No machine receives
                  the change again until you run `kubectl ichor resume MACHINE`.
                nullable: true
                properties:
                  bootID:
                    description: >-
                      The ID of the failed boot. To retry the changes, set the annotation
                      `ichor.maesh.dev/resume` to this value.
                    type: string
                  cause:
                    description: The health check that failed.
                    type: string
                  changes:
                    description: The changes that took effect in the failed boot.
                    items:
                      description: A configuration change that takes effect at boot.
                      properties:
                        key:
                          description: The key, list item or document name.
                          type: string
                        map:
                          description: The field path or document kind.
                          type: string
                        value:
                          description: The new value. Absent if the entry is removed.
                          nullable: true
                          type: string
                      required:
                      - key
                      - map
                      type: object
                    type: array
                  operation:
                    description: The TalosOperation that reboots the machine with its previous values.
                    nullable: true
                    type: string
                  reverted:
                    description: Whether the machine has booted with its previous values.
                    type: boolean
                required:
                - bootID
                - cause
                type: object
              bootWait:
                description: Set while extension services keep the machine in the Talos stage `booting`.
                nullable: true
                properties:
                  rulesVersion:
                    description: >-
                      The version of the rules with which the work began. Only the migration reads
                      this field.
                    format: int32
                    type: integer
                required:
                - rulesVersion
                type: object
              conditions:
                description: >-
                  The conditions `Ready`, `NodeReady`, `ControlPlaneReady`, `Schedulable`,
                  `Joined`, `Joining`, `ConfigApplied`, `ConfigBlocked`, `TrialUnhealthy` and `Removal`.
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
              configuration:
                description: >-
                  The configuration entries that TalosConfigPatches manage on this machine, with
                  their previous values.
                items:
                  description: An entry of a machine's configuration that TalosConfigPatches have set.
                  properties:
                    adoptedBy:
                      description: >-
                        The patches with `spec.adopt` that took over a value that the machine already
                        had. Their values stay when they are deleted.
                      items:
                        type: string
                      type: array
                    before:
                      description: >-
                        The value to restore when no patch sets the entry. Absent if the entry did not
                        exist. Secret values are encrypted.
                      nullable: true
                      type: string
                    bootID:
                      description: >-
                        The boot ID when the change was staged. The change takes effect at the
                        following boot.
                      nullable: true
                      type: string
                    canary:
                      description: >-
                        Whether the machine is the first of its role with these unknown settings, and
                        has yet to boot healthy with them.
                      type: boolean
                    found:
                      description: >-
                        In the state `Conflict`, the value that was set outside Ichor. Absent if the
                        entry was removed outside Ichor.
                      nullable: true
                      type: string
                    key:
                      description: The map key or document name. Empty for other entries.
                      type: string
                    legacyMerge:
                      description: >-
                        Whether the entry keeps the merge rules of the first format, because the
                        current rules would have changed the machine.
                      type: boolean
                    map:
                      description: >-
                        The path of the field, or of the map that contains the entry, such as
                        `machine.sysctls`, or the kind of a document.
                      type: string
                    patch:
                      description: The name of the TalosConfigPatch that sets the entry.
                      type: string
                    preexisting:
                      description: >-
                        Whether the machine already had the value. Such a value does not prove that a
                        machine can boot with it.
                      type: boolean
                    previous:
                      description: >-
                        The last working value. Set until the machine has booted healthy with a
                        boot-time change.
                      nullable: true
                      properties:
                        patch:
                          description: The TalosConfigPatch that set the value.
                          type: string
                        superseded:
                          description: >-
                            Whether the machine has booted with another value, so that a revert requires a
                            reboot.
                          type: boolean
                        value:
                          description: The value. Absent if no patch set the entry.
                          nullable: true
                          type: string
                      type: object
                    replaces:
                      description: >-
                        Earlier values from patches that the machine may still have. They are not
                        reported as drift.
                      items:
                        type: string
                      type: array
                    saved:
                      description: >-
                        Encrypted copies of the long strings that are needed to restore `before` or
                        `previous`.
                      items:
                        type: string
                      type: array
                    state:
                      description: "The state of the entry: being applied (`Sending`), on trial (`Tried`), reverted after a failure (`Failed`), in effect (`Applied`), waiting for a reboot (`Staged`), changed outside Ichor (`Conflict`) or being reverted (`TakenBack`)."
                      enum:
                      - Sending
                      - Tried
                      - Failed
                      - Applied
                      - Staged
                      - Conflict
                      - TakenBack
                      type: string
                    successors:
                      description: >-
                        The patches that began to set the entry after another patch had adopted it. If
                        they have `spec.adopt`, they replace that patch's values when it is deleted.
                      items:
                        type: string
                      type: array
                    unknown:
                      description: >-
                        The kinds and fields in the value that Ichor did not know. If a later release
                        knows them, the machine keeps its value until the patch changes.
                      items:
                        type: string
                      type: array
                    value:
                      description: >-
                        The value that the patches specify. If several patches are merged, it lists the
                        value of each. Values from Secrets are encrypted, and strings over 1 KiB are
                        replaced by their hash.
                      type: string
                    version:
                      description: >-
                        The format of this entry. Absent in the first format. An agent that finds a
                        newer format sends no configuration to the machine.
                      format: int32
                      nullable: true
                      type: integer
                  required:
                  - key
                  - map
                  - state
                  - value
                  type: object
                type: array
              configurationObstacle:
                description: The check that blocks the machine's next configuration change.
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
              directories:
                description: >-
                  The directories with files that a wipe would erase, other than those of Talos
                  and Kubernetes. The agent looks for them every five minutes, and before a wipe.
                  `kubectl ichor plan remove` reads this field.
                items:
                  type: string
                nullable: true
                type: array
              drain:
                description: The progress of the Node's drain.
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
              foundAt:
                description: >-
                  The address of the machine's Node, if the machine responds there and not at
                  `spec.address`.
                nullable: true
                type: string
              handover:
                description: >-
                  The handover of a virtual IP, until the machine has its original configuration
                  again.
                nullable: true
                properties:
                  address:
                    description: The virtual IP.
                    type: string
                  digest:
                    description: The SHA-256 digest of the original machine configuration.
                    type: string
                  link:
                    description: "The original link of the address: its name, or its device selector as JSON."
                    type: string
                  startedAt:
                    description: When the handover began.
                    format: date-time
                    type: string
                required:
                - address
                - digest
                - link
                - startedAt
                type: object
              heldChanges:
                description: >-
                  Configuration changes that are not applied to this machine, each with its
                  reason.
                items:
                  description: >-
                    A configuration change that is not applied to this machine. Other changes
                    continue.
                  properties:
                    generation:
                      description: >-
                        Set if an earlier release withheld the change. The change stays withheld while
                        the patch has this generation.
                      format: int64
                      nullable: true
                      type: integer
                    key:
                      description: The map key or document name, if any.
                      type: string
                    map:
                      description: The field path or document kind.
                      type: string
                    message:
                      description: A human-readable explanation, with the fix.
                      type: string
                    patch:
                      description: The TalosConfigPatch that requests the change.
                      type: string
                    reason:
                      description: "Why the change is withheld: `Guarded`, `NeedsUpgrade`, `NeedsFile`, `AwaitsCanary`, `InUse`, `NeedsReinstall`, `NeedsWipe`, `KeyUnavailable` or `Unsupported`."
                      enum:
                      - Guarded
                      - NeedsUpgrade
                      - NeedsFile
                      - AwaitsCanary
                      - InUse
                      - NeedsReinstall
                      - NeedsWipe
                      - KeyUnavailable
                      - Unsupported
                      type: string
                    value:
                      description: >-
                        The requested value, as in `status.configuration`. Absent if no patch sets the
                        entry any longer.
                      nullable: true
                      type: string
                  required:
                  - key
                  - map
                  - message
                  - reason
                  type: object
                type: array
              identity:
                description: The identifiers that the agent verifies before it acts on the machine.
                nullable: true
                properties:
                  address:
                    description: The last address at which the machine accepted the cluster's Talos credentials.
                    nullable: true
                    type: string
                  clusterUID:
                    description: The UID of the TalosCluster that adopted the machine.
                    nullable: true
                    type: string
                  etcdClusterID:
                    description: "Deprecated: never set, because Talos does not report the etcd cluster ID."
                    nullable: true
                    type: string
                  etcdMemberID:
                    description: The ID of the machine's etcd member, as 16 hex digits.
                    nullable: true
                    type: string
                  etcdMemberName:
                    description: The name of the machine's etcd member.
                    nullable: true
                    type: string
                  etcdPeerURLs:
                    description: The peer URLs of the machine's etcd member.
                    items:
                      type: string
                    type: array
                  formerNodeNames:
                    description: >-
                      Earlier names of the machine's Node. Volumes that are pinned to them count as
                      local to the machine.
                    items:
                      type: string
                    type: array
                  hardwareUUID:
                    description: >-
                      The machine's SMBIOS UUID. Absent if the firmware reports none or only zeros.
                      Only the annotation `ichor.maesh.dev/accept-hardware` can change a recorded UUID.
                    nullable: true
                    type: string
                  machineType:
                    description: "The machine type that Talos reports: `controlplane`, `worker` or `init`."
                    nullable: true
                    type: string
                  nodeID:
                    description: The Talos node identity, which changes when the machine is wiped.
                    nullable: true
                    type: string
                  nodeName:
                    description: The name of the machine's Node.
                    nullable: true
                    type: string
                  nodeUID:
                    description: The UID of the machine's Node.
                    nullable: true
                    type: string
                  resetBy:
                    description: "The TalosOperation that last reset the machine. `spec.join: Any` does not apply to such a machine."
                    nullable: true
                    type: string
                  supersededMemberID:
                    description: >-
                      A value of the annotation `ichor.maesh.dev/etcd-member-id` that is ignored,
                      because the machine has since rejoined etcd with a new ID.
                    nullable: true
                    type: string
                type: object
              installation:
                description: The last Talos upgrade or rollback that Ichor started on this machine.
                nullable: true
                properties:
                  bootID:
                    description: The boot in which the installer ran.
                    type: string
                  image:
                    description: The installer image.
                    type: string
                  logCursor:
                    description: >-
                      The end of Talos' log before the request. After a lost response, the agent
                      looks for the installer's result from there.
                    type: string
                  message:
                    description: Why the installer failed.
                    type: string
                  operationUID:
                    description: The UID of the TalosOperation that installs or boots the image.
                    type: string
                  previousImage:
                    description: The image that the machine ran before. A rollback installs it.
                    nullable: true
                    type: string
                  reported:
                    description: >-
                      Whether an operation has paused for this installation's failure, so that a
                      resume or a new operation may continue.
                    type: boolean
                  resolvedImage:
                    description: The image's repository and digest, as the machine pulled it.
                    type: string
                  rollback:
                    description: Whether a rollback requested the installation.
                    type: boolean
                  state:
                    description: "`Installing`, then `Installed`, `Failed` or `Unconfirmed`. After the next boot, `Booted` or `FellBack`."
                    enum:
                    - Installing
                    - Installed
                    - Unconfirmed
                    - Failed
                    - Booted
                    - FellBack
                    type: string
                  unmetConditions:
                    description: >-
                      Talos' readiness conditions that were already unmet before the installation.
                      They are not awaited after the boot.
                    items:
                      type: string
                    type: array
                required:
                - bootID
                - image
                - logCursor
                - operationUID
                - resolvedImage
                - state
                type: object
              installer:
                description: >-
                  What the machine reports about its running system. Upgrades derive its
                  installer image from this.
                nullable: true
                properties:
                  bootID:
                    description: The boot that these facts describe.
                    type: string
                  configuredImage:
                    description: The installer image in the machine configuration. Upgrades do not update it.
                    nullable: true
                    type: string
                  endangeredKernelArgs:
                    description: >-
                      The names of the kernel arguments that an upgrade would drop, from
                      `machine.install.extraKernelArgs` and the schematic.
                    items:
                      type: string
                    type: array
                  etcdStorageVersion:
                    description: >-
                      The storage version of the machine's etcd member. An older etcd cannot read its
                      data.
                    nullable: true
                    type: string
                  extensions:
                    description: The running system extensions.
                    items:
                      type: string
                    type: array
                  factory:
                    description: The address of the Image Factory that built the running system.
                    nullable: true
                    type: string
                  hasEtcdDocument:
                    description: >-
                      Whether the machine configures etcd with an `EtcdMemberConfig`, beside which
                      Talos rejects `cluster.etcd`.
                    type: boolean
                  ignoresSchematicKernelArgs:
                    description: >-
                      Whether the installer ignores a schematic's kernel arguments, because the
                      machine boots with GRUB and lacks `machine.install.grubUseUKICmdline`.
                    type: boolean
                  installedImage:
                    description: The image from which Ichor installed the running system.
                    nullable: true
                    type: string
                  legacyEndangeredKernelArgs:
                    description: >-
                      The names of the schematic's kernel arguments that only an installer before
                      Talos 1.14 would drop, because the machine boots with GRUB and lacks
                      `machine.install`.
                    items:
                      type: string
                    type: array
                  outdatedEtcdArgs:
                    description: >-
                      The names of the entries of `cluster.etcd.extraArgs` with which etcd 3.7 does
                      not start on Talos.
                    items:
                      type: string
                    type: array
                  overlay:
                    description: The name of the overlay in the running schematic.
                    nullable: true
                    type: string
                  schematic:
                    description: The ID of the running Image Factory schematic.
                    nullable: true
                    type: string
                  secureBoot:
                    description: Whether the machine booted with Secure Boot.
                    type: boolean
                  signedImage:
                    description: >-
                      Whether the running image has the key that unseals TPM-encrypted disks, which
                      only Secure Boot images have.
                    nullable: true
                    type: boolean
                  stagedConfiguration:
                    description: Whether the configuration for the next boot differs from the running one.
                    type: boolean
                type: object
              intent:
                description: >-
                  An irreversible Talos API call whose result is not known yet. The agent records
                  the call before sending it, so that it can recover after a crash.
                nullable: true
                properties:
                  bootID:
                    description: The boot ID of the target machine.
                    nullable: true
                    type: string
                  deadline:
                    description: When the call times out, by the sender's clock. For information only.
                    format: date-time
                    type: string
                  deadlineSeconds:
                    default: 0
                    description: >-
                      The call's timeout in seconds. An agent that takes over measures the timeout on
                      its own clock.
                    format: int64
                    type: integer
                  hardwareUUID:
                    description: The SMBIOS UUID of the target machine.
                    nullable: true
                    type: string
                  instance:
                    description: >-
                      The UID of the agent pod that sends the call, or `handed-over` once that pod
                      can no longer send it.
                    type: string
                  leaseTransitions:
                    default: 0
                    description: >-
                      The Lease's `leaseTransitions` when the call was recorded. With `leaseUID`,
                      this forms the fencing token.
                    format: int64
                    type: integer
                  leaseUID:
                    description: The UID of the cluster lock's Lease when the call was recorded.
                    nullable: true
                    type: string
                  memberID:
                    description: The ID of the etcd member to remove, as 16 hex digits.
                    nullable: true
                    type: string
                  nodeID:
                    description: The Talos node identity of the target machine.
                    nullable: true
                    type: string
                  operation:
                    description: The kind, name, UID and purpose of the operation that makes the call.
                    type: string
                  reboot:
                    default: false
                    description: Whether the machine reboots after the reset instead of powering off.
                    type: boolean
                  sender:
                    description: The agent container that makes the call.
                    nullable: true
                    properties:
                      containerID:
                        description: >-
                          The ID of the container. Once the pod reports another ID, the call can no
                          longer be sent. Absent if the pod had not reported the ID yet.
                        nullable: true
                        type: string
                      namespace:
                        description: The namespace of the agent's pod.
                        type: string
                      pod:
                        description: The name of the agent's pod.
                        type: string
                    required:
                    - namespace
                    - pod
                    type: object
                  servicesStopped:
                    description: >-
                      Whether the agent observed the reset stopping the machine's services, which
                      immediately precedes the wipe.
                    type: boolean
                  step:
                    description: The call, such as `LeaveEtcd`, `RemoveMember` or `Reset`.
                    type: string
                  wipe:
                    description: The partitions that the reset wipes.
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
                description: The kubelet version that the machine's Node reports.
                nullable: true
                type: string
              lastJoin:
                description: The last join that Ichor ran on the machine.
                nullable: true
                properties:
                  finishedAt:
                    description: When the machine had joined.
                    format: date-time
                    nullable: true
                    type: string
                  startedAt:
                    description: When the agent began the join.
                    format: date-time
                    type: string
                required:
                - startedAt
                type: object
              leftBehind:
                description: >-
                  Adopted values that stayed on the machine when their patch was deleted or
                  retargeted. A later patch with `spec.adopt` replaces them if it sets the same entry.
                items:
                  description: >-
                    An adopted value that stays on the machine although its patch no longer manages
                    it.
                  properties:
                    key:
                      description: The map key or document name, if any.
                      type: string
                    map:
                      description: The field path or document kind.
                      type: string
                    masked:
                      description: >-
                        Whether the value currently has no effect, because other patches repeat or
                        override it.
                      type: boolean
                    patch:
                      description: The TalosConfigPatch that adopted the value.
                      type: string
                    value:
                      description: The patch's last value, as in `status.configuration`.
                      type: string
                  required:
                  - key
                  - map
                  - patch
                  - value
                  type: object
                type: array
              maintenance:
                description: >-
                  Unverified information from the machine at `spec.address`. Set only while that
                  machine is in maintenance mode.
                nullable: true
                properties:
                  disks:
                    description: The path, size and model of each disk.
                    items:
                      type: string
                    type: array
                  fingerprint:
                    description: >-
                      The certificate fingerprint, which the machine also prints on its console. The
                      fingerprint changes at each boot, and when the address, host name or clock
                      changes.
                    type: string
                  hardwareUUID:
                    description: The SMBIOS UUID that the machine reports.
                    nullable: true
                    type: string
                required:
                - fingerprint
                type: object
              observedGeneration:
                description: The `metadata.generation` that this status describes.
                format: int64
                nullable: true
                type: integer
              overwrittenConfiguration:
                description: >-
                  An encrypted copy of a configuration that another client wrote while the agent
                  was applying a change. The agent restores that configuration and clears this
                  field.
                nullable: true
                type: string
              pendingBootChanges:
                description: >-
                  Boot-time changes that are not staged on this machine yet. They are staged once
                  another machine of the same role has booted healthy with them, or as part of a
                  reboot.
                items:
                  description: A configuration change that takes effect at boot.
                  properties:
                    key:
                      description: The key, list item or document name.
                      type: string
                    map:
                      description: The field path or document kind.
                      type: string
                    value:
                      description: The new value. Absent if the entry is removed.
                      nullable: true
                      type: string
                  required:
                  - key
                  - map
                  type: object
                type: array
              platform:
                description: The platform that Talos reports, such as `metal`, `aws` or `container`.
                nullable: true
                type: string
              powersOffAfterReset:
                description: >-
                  Whether a removal powers the machine off after wiping it, because its platform
                  or kernel command line could configure it again at the next boot.
                nullable: true
                type: boolean
              previousTalosVersion:
                description: The Talos version that the machine ran before the current one.
                nullable: true
                type: string
              recovery:
                description: >-
                  The state of the machine before its last reboot, upgrade or configuration
                  change. Removed after five minutes without a loss, except that its workloads stay
                  until the rollout ends, and its changed settings until the next healthy boot.
                nullable: true
                properties:
                  bootID:
                    description: The boot that the change ends, if the change includes a reboot.
                    nullable: true
                    type: string
                  changedAt:
                    description: When the last change began.
                    format: date-time
                    type: string
                  daemonSets:
                    description: The DaemonSets that had a Ready pod on the Node.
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
                  entries:
                    description: The configuration entries that the change sets or removes.
                    items:
                      type: string
                    type: array
                  healthChecks:
                    description: Digests of the health checks that passed.
                    items:
                      type: string
                    type: array
                  healthySince:
                    description: Since when the machine has had no losses.
                    format: date-time
                    nullable: true
                    type: string
                  kubernetesTarget:
                    description: Set if the change upgrades the kubelet. The new Kubernetes version.
                    nullable: true
                    type: string
                  laterEntries:
                    additionalProperties:
                      description: >-
                        Time is a wrapper around time.Time which supports correct marshaling to YAML
                        and JSON.  Wrappers are provided for many of the factory methods that the time
                        package offers.
                      format: date-time
                      type: string
                    description: >-
                      The entries that changed while the machine was already damaged, and when. Each
                      is also in `entries`, unless all losses began earlier.
                    type: object
                  losses:
                    description: The differences from that state.
                    items:
                      description: Something that worked before a change, and does not work now.
                      properties:
                        absentSince:
                          description: Since when the DaemonSet has had no pod on the Node.
                          format: date-time
                          nullable: true
                          type: string
                        kind:
                          description: The type of the loss.
                          enum:
                          - NodeName
                          - NodeCondition
                          - DaemonSet
                          - HealthCheck
                          - ImagePull
                          type: string
                        message:
                          description: A description of the loss.
                          type: string
                        name:
                          description: >-
                            The new name of the Node, the type of the condition, the repository that cannot
                            be pulled, the DaemonSet as `NAMESPACE/NAME`, or the digest of the health check.
                          type: string
                        since:
                          description: When the agent first saw the loss.
                          format: date-time
                          type: string
                      required:
                      - kind
                      - message
                      - name
                      - since
                      type: object
                    type: array
                  nodeConditions:
                    description: The pressure and network conditions that the Node already had.
                    items:
                      type: string
                    type: array
                  nodeName:
                    description: The name of the Node before the change.
                    type: string
                  proven:
                    description: >-
                      Whether the machine itself has no unproven change, so that only `workloads` and
                      `sinceHealthyBoot` apply.
                    type: boolean
                  reachablePods:
                    description: The pods that the agent could connect to before a trial of network settings.
                    items:
                      description: A port of a pod in the pod network.
                      properties:
                        address:
                          description: The IP address and the port.
                          type: string
                        name:
                          description: The name of the pod.
                          type: string
                        namespace:
                          description: The namespace of the pod.
                          type: string
                        node:
                          description: The Node of the pod.
                          type: string
                      required:
                      - address
                      - name
                      - namespace
                      - node
                      type: object
                    type: array
                  recoveredChecks:
                    description: >-
                      Those of `healthChecks` that have passed again since the machine returned. A
                      corrected release waits for them.
                    items:
                      type: string
                    type: array
                  registries:
                    description: >-
                      The registries that the machine has yet to reach after a change of their
                      settings.
                    items:
                      description: A registry that responded to the machine before a change of its settings.
                      properties:
                        error:
                          description: Why the last pull failed. Absent if the registry responded.
                          nullable: true
                          type: string
                        lost:
                          description: Whether the failure has lasted. `losses` then lists it too.
                          type: boolean
                        repository:
                          description: >-
                            The repository from which the machine pulls a nonexistent tag, such as
                            `ghcr.io/siderolabs/kubelet`.
                          type: string
                        settings:
                          description: The configuration entries that changed.
                          type: string
                        since:
                          description: >-
                            Since when the pulls have failed or succeeded. Absent before the first pull
                            after the change.
                          format: date-time
                          nullable: true
                          type: string
                      required:
                      - repository
                      - settings
                      type: object
                    type: array
                  shared:
                    description: >-
                      The other machines that had the damaging values when a user first edited these
                      entries. Further edits reach only those machines while a health check fails.
                    items:
                      description: The part of a damaging change that has reached the same other machines.
                      properties:
                        entries:
                          description: The configuration entries.
                          items:
                            type: string
                          type: array
                        machines:
                          description: The names of the TalosMachines.
                          items:
                            type: string
                          type: array
                      required:
                      - entries
                      - machines
                      type: object
                    type: array
                  sinceHealthyBoot:
                    description: >-
                      The configuration changes since the machine's last healthy boot, oldest first.
                      A correction of these changes does not wait for the machine's health.
                    items:
                      description: The configuration changes that a machine received during one boot.
                      properties:
                        bootID:
                          description: The boot during which the machine received the changes.
                          type: string
                        entries:
                          additionalProperties:
                            type: string
                          description: >-
                            The configuration entries that were set or removed, each with the name of its
                            TalosConfigPatch. A trial is listed only after it is kept.
                          type: object
                      required:
                      - bootID
                      type: object
                    type: array
                  skipped:
                    description: >-
                      Whether a user with the RBAC verb `override` skipped the machine, so that its
                      losses block no other machine.
                    type: boolean
                  talosTarget:
                    description: >-
                      Set if the change installs Talos. Identifies the cluster's Talos target at that
                      time.
                    nullable: true
                    type: string
                  workloads:
                    description: The applications that the change may affect.
                    nullable: true
                    properties:
                      changedAt:
                        description: >-
                          When the last change that restarts something began. Absent if the machine was
                          only drained.
                        format: date-time
                        nullable: true
                        type: string
                      entries:
                        additionalProperties:
                          type: string
                        description: The configuration entries that changed, each with a digest of its value.
                        type: object
                      expected:
                        description: The workloads that have yet to be judged, or that are lost.
                        items:
                          description: The state of a workload before a drain or a change.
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
                              description: The number of its Ready pods, on all Nodes.
                              format: int32
                              type: integer
                            revisions:
                              description: The values of the label `controller-revision-hash` on those pods.
                              items:
                                type: string
                              type: array
                          required:
                          - kind
                          - name
                          - namespace
                          - ready
                          type: object
                        type: array
                      kubernetesTarget:
                        description: The new Kubernetes version, if a change upgraded the kubelet.
                        nullable: true
                        type: string
                      losses:
                        description: The workloads and resources that are lost. They stop automatic work.
                        items:
                          description: >-
                            A workload or an extended resource that worked before a change, and does not
                            work now.
                          properties:
                            message:
                              description: A description of the loss.
                              type: string
                            name:
                              description: The workload as `KIND NAMESPACE/NAME`, or the name of the resource.
                              type: string
                            refused:
                              description: >-
                                Whether the controller cannot create the missing pods, for example because
                                admission refuses them.
                              type: boolean
                            since:
                              description: When the agent first saw the loss.
                              format: date-time
                              type: string
                            starting:
                              description: Whether the pods run without restarts, and so may only be slow to start.
                              type: boolean
                          required:
                          - message
                          - name
                          - since
                          type: object
                        type: array
                      resources:
                        description: The same for the extended resources that the Node had, such as `nvidia.com/gpu`.
                        items:
                          type: string
                        type: array
                      suspectedEntries:
                        additionalProperties:
                          type: string
                        description: The value of `entries` when the first of the losses began.
                        type: object
                      talosTarget:
                        description: Identifies the cluster's Talos target, if a change installed Talos.
                        nullable: true
                        type: string
                      watchedSince:
                        description: >-
                          The start of the five-minute wait for pods. Absent until the machine has
                          returned.
                        format: date-time
                        nullable: true
                        type: string
                    type: object
                required:
                - changedAt
                - nodeName
                type: object
              rejoinCheck:
                description: >-
                  Whether the machine could join the cluster, after a wipe if it is running. Set
                  only while the annotation `ichor.maesh.dev/check-rejoin` requests the check.
                nullable: true
                properties:
                  message:
                    description: >-
                      Why the check failed, and how to fix the cause. After a pass, what was not
                      checked.
                    type: string
                  passed:
                    description: Whether a join configuration exists and fits the machine.
                    type: boolean
                  token:
                    description: >-
                      The annotation value that requested this check. The agent checks once for each
                      value.
                    type: string
                required:
                - passed
                - token
                type: object
              removal:
                description: The progress of the machine's removal.
                nullable: true
                properties:
                  blockedSince:
                    description: >-
                      Since when a safety rule has blocked the removal. The removal is held when this
                      lasts too long.
                    format: date-time
                    nullable: true
                    type: string
                  confirmed:
                    description: Whether the machine was seen in maintenance mode after the reset.
                    nullable: true
                    type: boolean
                  deadAt:
                    description: When the machine will be considered dead if it stays unreachable.
                    format: date-time
                    nullable: true
                    type: string
                  hold:
                    description: >-
                      Set while the removal needs confirmation. To continue, set the annotation
                      `ichor.maesh.dev/continue-removal` to this token, or run `kubectl ichor remove` again.
                    nullable: true
                    type: string
                  lastWorkerWaivedBy:
                    description: The user who waived the last-worker rule with the RBAC verb `override`.
                    nullable: true
                    type: string
                  leaveBootID:
                    description: >-
                      The boot ID when the machine left etcd. After a reboot, Talos rejoins etcd
                      automatically.
                    nullable: true
                    type: string
                  leaveByID:
                    description: >-
                      Whether the machine failed to leave etcd, so that the agent removes its member
                      through another control plane.
                    type: boolean
                  leftMemberID:
                    description: The ID of the etcd member that left, as 16 hex digits.
                    nullable: true
                    type: string
                  notWiped:
                    description: Whether the machine is being removed without a wipe.
                    type: boolean
                  requestedBy:
                    description: The authenticated user who deleted the TalosMachine, if known.
                    nullable: true
                    type: string
                  step:
                    description: "The current step: `Lock`, `Check`, `Drain`, `LeaveEtcd`, `Reset`, `Confirm` or `Finish`."
                    nullable: true
                    type: string
                  steps:
                    description: The steps that have started.
                    items:
                      description: The start and end of one removal step.
                      properties:
                        finishedAt:
                          description: When the step finished.
                          format: date-time
                          nullable: true
                          type: string
                        name:
                          description: The name of the step.
                          type: string
                        startedAt:
                          description: When the step first started.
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
                    description: The partitions that the agent asked Talos to wipe.
                    items:
                      type: string
                    type: array
                type: object
              reset:
                description: >-
                  The reset for which the agent removes this machine. The TalosMachine is
                  recreated afterward.
                nullable: true
                properties:
                  operation:
                    description: The name of the TalosOperation.
                    type: string
                  requestedBy:
                    description: The authenticated user who created the operation.
                    type: string
                required:
                - operation
                - requestedBy
                type: object
              talosVersion:
                description: The Talos version that the machine reports.
                nullable: true
                type: string
              trial:
                description: The machine's last configuration trial.
                nullable: true
                properties:
                  bootID:
                    description: The boot in which the trial began.
                    type: string
                  disturbed:
                    description: >-
                      Whether the machine rebooted or another control plane failed during the trial,
                      or the agent missed the start of the trial and then found the machine healthy. If
                      such a trial is reverted, it is repeated.
                    type: boolean
                  nameServersSilent:
                    description: >-
                      Whether none of the machine's name servers responded before the trial. Their
                      silence then does not revert a change of other network settings.
                    type: boolean
                  retries:
                    default: 0
                    description: >-
                      How often the trial was repeated because something other than the change ended
                      it, such as a power failure. The limit is 3.
                    format: int32
                    type: integer
                  startedAt:
                    description: When the trial began.
                    format: date-time
                    nullable: true
                    type: string
                  waiting:
                    description: >-
                      Whether the machine runs its previous configuration, and the trial waits to be
                      repeated.
                    type: boolean
                required:
                - bootID
                type: object
              unexpectedHardwareUUID:
                description: >-
                  The hardware UUID of the machine that responds at `spec.address`, if that is
                  not the recorded UUID.
                nullable: true
                type: string
              wipedVolumes:
                description: >-
                  The user volumes that a wipe of the system partitions would destroy. Absent
                  until the agent has read the machine configuration. A volume that was added with
                  `talosctl` appears after the next boot, but the check before a wipe always finds it.
                items:
                  description: A user volume that a wipe destroys.
                  properties:
                    cause:
                      description: Why the wipe destroys the volume.
                      enum:
                      - Directory
                      - LockedToState
                      type: string
                    name:
                      description: The name of the volume in the machine configuration.
                      type: string
                  required:
                  - cause
                  - name
                  type: object
                nullable: true
                type: array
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
