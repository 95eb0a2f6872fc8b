# Generated from the types in crates/api/src. To change it: edit them, then run `UPDATE=1 cargo test -p ichor-api --test crds`.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: talosconfigpatches.ichor.maesh.dev
spec:
  group: ichor.maesh.dev
  names:
    categories:
    - ichor
    kind: TalosConfigPatch
    plural: talosconfigpatches
    shortNames:
    - tcp
    singular: talosconfigpatch
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.clusterRef.name
      name: Cluster
      type: string
    - jsonPath: .spec.target.role
      name: Role
      type: string
    - jsonPath: .spec.priority
      name: Priority
      type: integer
    - jsonPath: .status.applied
      name: Applied
      type: integer
    - jsonPath: .status.staged
      name: Staged
      type: integer
    - jsonPath: .status.refused
      name: Refused
      type: integer
    - jsonPath: .status.conditions[?(@.type=='Ready')].status
      name: Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=='Ready')].reason
      name: Reason
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - jsonPath: .spec.target.machines
      name: Machines
      priority: 1
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: >-
          A TalosConfigPatch sets part of the Talos configuration on a group of machines.
          The agent rolls it out gradually and stages changes that require a reboot.
          Deleting the patch restores the previous values.
        properties:
          spec:
            description: The desired configuration and the machines that receive it.
            properties:
              adopt:
                description: >-
                  Takes ownership of values that a machine already has. Editing such a value
                  replaces it, and dropping it from the patch removes it. Deleting or retargeting the
                  patch leaves adopted values in place, and emits the Event `AdoptedValuesKept`.
                  Dropping a value is a change like any other, which can need a trial or `spec.allow`.
                  The install disk has no default, so a machine keeps the adopted selector of an
                  `UnattendedInstallConfig`.
                type: boolean
              allow:
                description: >-
                  The guarded paths that this patch may change, such as `cluster.network.cni`. A
                  guarded path that is not listed is accepted only on machines that already have
                  the value. The names `mtu`, `clusterDNS`, `sharedIdentity`, `firewall.apiServer`,
                  `firewall.apid`, `firewall.etcd`, `firewall.kubelet` and `firewall.trustd` each
                  skip one network check on the machines that this patch targets. The path of a
                  setting permits a move to the other form to drop that setting. A kind or field that
                  Ichor does not know is accepted only if it is listed.
                items:
                  maxLength: 253
                  minLength: 1
                  type: string
                maxItems: 64
                type: array
              clusterRef:
                description: The TalosCluster whose machines are patched. Immutable.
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
                - message: "clusterRef is immutable: delete this TalosConfigPatch and create one for the other cluster"
                  rule: self.name == oldSelf.name
              patch:
                description: >-
                  A strategic merge patch in YAML, as for `talosctl patch`. Admission rejects
                  JSON patches (RFC 6902), unknown fields and settings that would destroy the cluster;
                  see docs/reference/talosconfigpatch.md. Set exactly one of `patch` and
                  `patchFrom`.
                maxLength: 262144
                minLength: 1
                type: string
              patchFrom:
                description: >-
                  A patch that is stored in a Secret. Required for patches that contain
                  credentials. Its values are encrypted in the status of machines.
                nullable: true
                properties:
                  secretKeyRef:
                    description: "The Secret and key that contain the patch. The Secret requires the label `ichor.maesh.dev/credentials: configuration`."
                    properties:
                      key:
                        description: The key whose value is the patch.
                        maxLength: 253
                        minLength: 1
                        type: string
                      name:
                        description: The name of a Secret in the same namespace.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - key
                    - name
                    type: object
                required:
                - secretKeyRef
                type: object
              priority:
                default: 0
                description: >-
                  The merge order. If two patches set the same entry, the higher priority wins.
                  At equal priority, the name that sorts last wins.
                format: int32
                maximum: 1000.0
                minimum: -1000.0
                type: integer
              target:
                description: The machines to patch. Set exactly one of `role`, `machines` and `selector`.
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
            - clusterRef
            - target
            type: object
            x-kubernetes-validations:
            - message: exactly one of patch and patchFrom must be set
              rule: has(self.patch) != has(self.patchFrom)
          status:
            description: The observed state of the rollout.
            nullable: true
            properties:
              applied:
                description: The number of machines that run with the patch.
                format: int32
                nullable: true
                type: integer
              change:
                description: The last edit of the patch or of its Secret.
                nullable: true
                properties:
                  generation:
                    description: The `metadata.generation` of the patch.
                    format: int64
                    type: integer
                  paths:
                    description: >-
                      The settings that the edit adds, changes or removes. Absent if no agent ran
                      during the edit.
                    items:
                      type: string
                    type: array
                  reverts:
                    description: Whether the edit restores the spec that the patch had before its previous edit.
                    type: boolean
                  secretVersion:
                    description: >-
                      The `metadata.resourceVersion` of the Secret, if an edit of the Secret began
                      the change.
                    nullable: true
                    type: string
                  specs:
                    description: Digests of the spec after the edit and, if known, before the edit.
                    items:
                      type: string
                    type: array
                  startedAt:
                    description: When the agent saw the edit.
                    format: date-time
                    type: string
                required:
                - generation
                - specs
                - startedAt
                type: object
              conditions:
                description: >-
                  The condition `Ready`, which is True when all target machines run with the
                  patch.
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
              inactive:
                description: >-
                  Set if an earlier release of Ichor did not apply the patch as this release
                  reads it. Machines keep their values until you change the spec.
                nullable: true
                properties:
                  generation:
                    description: The patch is inactive while it has this `metadata.generation`.
                    format: int64
                    type: integer
                  neverApplied:
                    description: Whether no machine has ever received a value from the patch.
                    type: boolean
                required:
                - generation
                type: object
              machines:
                description: >-
                  The state of the patch on each target machine. With many patches, this list can
                  lag by minutes, and the `ConfigApplied` condition of each TalosMachine is more
                  current.
                items:
                  description: The state of a patch on one machine.
                  properties:
                    message:
                      description: A human-readable explanation of the state.
                      type: string
                    name:
                      description: The name of the TalosMachine.
                      type: string
                    reason:
                      description: >-
                        A CamelCase identifier for the cause, such as `Waiting`, `Conflict` or
                        `NotWell`.
                      type: string
                    removing:
                      description: >-
                        The settings that the patch no longer sets, and that the machine still has. At
                        most 20 are listed.
                      items:
                        type: string
                      type: array
                    since:
                      description: When the machine entered this state.
                      format: date-time
                      nullable: true
                      type: string
                    state:
                      description: >-
                        The state of the patch on this machine. A `Staged` patch takes effect at the
                        next boot.
                      enum:
                      - Pending
                      - Applied
                      - Staged
                      - Refused
                      type: string
                  required:
                  - name
                  - state
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
              observedGeneration:
                description: The `metadata.generation` that this status describes.
                format: int64
                nullable: true
                type: integer
              observedSecretVersion:
                description: >-
                  The `metadata.resourceVersion` of the Secret in `spec.patchFrom` that this
                  status describes.
                nullable: true
                type: string
              refused:
                description: The number of machines on which the patch could not be applied.
                format: int32
                nullable: true
                type: integer
              staged:
                description: The number of machines that need a reboot for the patch to take effect.
                format: int32
                nullable: true
                type: integer
            type: object
        required:
        - spec
        title: TalosConfigPatch
        type: object
    selectableFields:
    - jsonPath: .spec.clusterRef.name
    served: true
    storage: true
    subresources:
      status: {}
