# Generated from the types in crates/api/src. To change it: edit them, then run `UPDATE=1 cargo test -p ichor-api --test crds`.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: talosclusters.ichor.maesh.dev
spec:
  group: ichor.maesh.dev
  names:
    categories:
    - ichor
    kind: TalosCluster
    plural: talosclusters
    shortNames:
    - tcl
    singular: taloscluster
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.controlPlane.count
      name: Declared
      type: integer
    - jsonPath: .status.controlPlanes.approved
      name: Approved
      type: integer
    - jsonPath: .status.etcd.voters
      name: Voters
      type: integer
    - jsonPath: .status.etcd.healthy
      name: Healthy
      type: integer
    - jsonPath: .status.workers.approved
      name: Workers
      type: integer
    - jsonPath: .status.conditions[?(@.type=='Ready')].status
      name: Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=='Transitioning')].status
      name: Transitioning
      type: string
    - jsonPath: .status.upgrade.talosVersion
      name: Talos
      type: string
    - jsonPath: .status.upgrade.kubernetesVersion
      name: Kubernetes
      type: string
    - jsonPath: .status.conditions[?(@.type=='UpToDate')].status
      name: Up-to-date
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - jsonPath: .spec.mode
      name: Mode
      priority: 1
      type: string
    - jsonPath: .status.lock.operation
      name: Lock
      priority: 1
      type: string
    - jsonPath: .status.etcd.leader
      name: Leader
      priority: 1
      type: string
    - jsonPath: .status.conditions[?(@.type=='Healthy')].reason
      name: Reason
      priority: 1
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: >-
          A TalosCluster has the credentials and shared settings of a Talos Linux
          cluster, and reports the health of its etcd.
        properties:
          spec:
            description: The desired state of the cluster.
            properties:
              approval:
                default: relaxed
                description: >-
                  With `strict`, `kubectl ichor approve` opens a pull request even for a machine
                  that no GitOps controller manages. Admission allows a direct approval, and
                  records it as an override if the user has the RBAC verb `override`.
                enum:
                - relaxed
                - strict
                type: string
              backup:
                description: Settings for verified, encrypted etcd backups.
                nullable: true
                properties:
                  keep:
                    default: 30
                    description: |-
                      How many backups to keep. Scheduled backups, upgrade backups and each user's manual backups are counted separately. With `0`, none is deleted.
                      Manual backups without a recorded user are counted together.
                    format: int32
                    maximum: 1000.0
                    minimum: 0.0
                    type: integer
                  recipients:
                    description: |-
                      The age public keys to encrypt to. Each matching private key can decrypt a backup. Changing them outside Git requires the RBAC verb `override`.
                      Use either X25519 keys or post-quantum keys, not both. SSH keys and age plugins are not supported.
                    items:
                      maxLength: 2048
                      type: string
                    maxItems: 16
                    minItems: 1
                    type: array
                  s3:
                    description: >-
                      The bucket that stores the backups. Changing it outside Git requires the RBAC
                      verb `override`.
                    properties:
                      bucket:
                        description: The name of the bucket, which must exist.
                        maxLength: 255
                        minLength: 1
                        type: string
                      ca:
                        description: |-
                          The PEM certificates to trust for the endpoint, instead of the public certificate authorities. Give either a private
                          CA, or the store's own certificate, such as a self-signed one. The store's own certificate is then accepted whatever
                          its names and dates.
                        maxLength: 16384
                        minLength: 1
                        type: string
                      credentialsSecretRef:
                        description: |-
                          A Secret with the keys `accessKeyID` and `secretAccessKey`. Requires the label `ichor.maesh.dev/credentials: backup`.
                          The agent never takes credentials from its environment or from instance metadata.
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
                        description: |-
                          The URL of the store, without the bucket. Defaults to the AWS endpoint of the region.
                          The agent honors the environment variables `HTTPS_PROXY` and `NO_PROXY`, which the chart value `extraEnv` can set.
                        maxLength: 512
                        minLength: 1
                        type: string
                      prefix:
                        description: The directory in the bucket. Defaults to the name of the TalosCluster.
                        maxLength: 255
                        minLength: 1
                        type: string
                      region:
                        description: The region of the bucket. Defaults to `us-east-1`.
                        maxLength: 63
                        minLength: 1
                        type: string
                      virtualHostedStyle:
                        description: Addresses the bucket as a subdomain of the endpoint instead of as a path.
                        type: boolean
                    required:
                    - bucket
                    - credentialsSecretRef
                    type: object
                  schedule:
                    description: |-
                      When to take backups, in the syntax of a CronJob, such as `0 */6 * * *` or `@daily`. Without it, backups are taken only on request and before upgrades.
                      Backups ignore maintenance windows, pauses and holds. After several missed times, the agent takes one backup.
                    maxLength: 128
                    minLength: 1
                    type: string
                  timeZone:
                    description: The IANA time zone of the schedule. Defaults to `UTC`.
                    maxLength: 64
                    minLength: 1
                    type: string
                required:
                - recipients
                - s3
                type: object
              configuration:
                description: Settings for the rollout of TalosConfigPatches.
                nullable: true
                properties:
                  reboots:
                    default: Manual
                    description: "Who reboots machines that have staged changes: an administrator (`Manual`), or the agent (`Automatic`)."
                    enum:
                    - Manual
                    - Automatic
                    type: string
                  settle:
                    description: >-
                      How long a machine's patches must stay unchanged before the agent applies them.
                      Defaults to `2m`.
                    maxLength: 16
                    pattern: ^([0-9]+(ms|s|m|h))+$
                    type: string
                type: object
              controlPlane:
                description: The desired number of control planes.
                properties:
                  count:
                    description: "The desired number of control planes: 1, 3 or 5. A removal that would leave fewer is blocked. The count cannot be lowered to 1."
                    format: int32
                    type: integer
                    x-kubernetes-validations:
                    - message: count must be 1, 3 or 5
                      rule: self in [1, 3, 5]
                    - message: >-
                        count cannot be lowered to 1, because going from two control planes to one
                        risks etcd quorum
                      rule: self != 1 || oldSelf == 1
                required:
                - count
                type: object
              deletionPolicy:
                default: Orphan
                description: "The effect of deleting this object: `Orphan` leaves the machines running, and `Reset` wipes them. The value is recorded when the teardown starts. Setting `Reset` requires the RBAC verb `override`."
                enum:
                - Orphan
                - Reset
                type: string
              drain:
                description: The drain options for all machines of the cluster.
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
              gitops:
                description: >-
                  The Git repository that contains this cluster's objects. The plugin opens pull
                  requests there.
                nullable: true
                properties:
                  branch:
                    description: The branch that is deployed.
                    maxLength: 255
                    minLength: 1
                    nullable: true
                    type: string
                  credentialsSecretRef:
                    description: "A Secret with a token for the Git host, in the key `token`. Requires the label `ichor.maesh.dev/credentials: git` and the annotation `ichor.maesh.dev/host`."
                    nullable: true
                    properties:
                      name:
                        description: The name of a Secret in the same namespace.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - name
                    type: object
                  path:
                    description: The directory in the repository.
                    maxLength: 1024
                    nullable: true
                    type: string
                  provider:
                    description: The type of Git host. Defaults to the type that the URL indicates.
                    enum:
                    - github
                    - gitlab
                    - gitea
                    - forgejo
                    nullable: true
                    type: string
                  repository:
                    description: The URL of the repository.
                    maxLength: 2048
                    minLength: 1
                    type: string
                required:
                - repository
                type: object
              kubernetes:
                description: >-
                  The Kubernetes cluster that these machines form. Defaults to the cluster that
                  the agent runs in.
                nullable: true
                properties:
                  credentialsSecretRef:
                    description: "A Secret with a kubeconfig, in the key `kubeconfig` or `value`. Requires the label `ichor.maesh.dev/credentials: kubernetes`. Omit it for the cluster that the agent runs in. A Kubernetes upgrade connects with a client certificate from Talos, so the server must not be a proxy that terminates TLS."
                    nullable: true
                    properties:
                      name:
                        description: The name of a Secret in the same namespace.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - name
                    type: object
                  version:
                    description: >-
                      The Kubernetes version to upgrade to, such as `v1.37.0`. If omitted, Ichor does
                      not change the version. An upgrade changes only image tags, so private
                      repositories and the kubelet's `-fat` or `-slim` variant stay.
                    maxLength: 64
                    pattern: ^v?[1-9][0-9]{0,3}(\.(0|[1-9][0-9]{0,3})){2}(-[0-9A-Za-z][0-9A-Za-z.-]*)?$
                    type: string
                type: object
              mode:
                description: Whether Ichor changes machines.
                enum:
                - Manage
                - Observe
                nullable: true
                type: string
              rollout:
                description: Controls when a rollout starts its next machine.
                nullable: true
                properties:
                  allowDowntime:
                    description: >-
                      Allows automatic reboots of the only control plane or the last worker, and
                      upgrades of the only API server. Only a GitOps service account or a user with the
                      RBAC verb `override` can enable it. A Node under pressure does not count as another
                      worker.
                    type: boolean
                  delay:
                    description: >-
                      How long to wait after a machine is healthy before another takes its place,
                      such as `90s` or `1h30m`. Defaults to `0s`.
                    maxLength: 24
                    minLength: 2
                    pattern: ^([0-9]{1,5}h)?([0-9]{1,5}m)?([0-9]{1,6}s)?([0-9]{1,6}ms)?$
                    type: string
                  healthChecks:
                    description: >-
                      Checks that must all pass before each machine starts. The agent also evaluates
                      them after each edit of the TalosCluster, and every 30 seconds while one fails or
                      work is pending. For another cluster than the agent's, the user in the
                      kubeconfig needs `list` on the objects.
                    items:
                      description: A condition on objects in the managed cluster.
                      properties:
                        allowEmpty:
                          description: >-
                            Lets the check pass if no object is selected, as in "no backup is running". A
                            misspelled namespace, name or selector then also passes. An unknown kind or a
                            missing permission still fails the check.
                          type: boolean
                        apiVersion:
                          description: The API version of the objects, such as `apps/v1`.
                          maxLength: 317
                          minLength: 1
                          type: string
                        expression:
                          description: >-
                            A CEL expression that must be true for every selected object. Its variables are
                            `metadata`, `spec`, `status`, `data`, and `object` for the whole object. It can
                            use the macros `has`, `all`, `exists`, `exists_one`, `filter` and `map`, the
                            functions `size`, `contains`, `startsWith` and `endsWith`, type conversions and
                            optional values. The limits are 32 levels of nesting, about 100,000 processed values
                            for each object, and 10 seconds for the check.
                          maxLength: 1024
                          minLength: 1
                          type: string
                        kind:
                          description: The kind of the objects. Secrets are not allowed.
                          maxLength: 63
                          minLength: 1
                          type: string
                        name:
                          description: Selects only objects with this name.
                          maxLength: 253
                          minLength: 1
                          type: string
                        namespace:
                          description: >-
                            The namespace of the objects. Defaults to all namespaces. Ignored for a
                            cluster-scoped kind.
                          maxLength: 63
                          minLength: 1
                          type: string
                        selector:
                          description: Selects only objects that match this label selector, in kubectl syntax.
                          maxLength: 1024
                          minLength: 1
                          type: string
                      required:
                      - apiVersion
                      - expression
                      - kind
                      type: object
                    maxItems: 16
                    type: array
                  moveVirtualIP:
                    description: >-
                      Moves a layer 2 virtual IP to another control plane before an upgrade or a
                      patch restarts the API server of its holder. Defaults to true.
                    nullable: true
                    type: boolean
                  paused:
                    description: >-
                      Stops the agent from starting automatic work that drains or restarts something.
                      Reboots that a user requests, and repairs, are not affected.
                    type: boolean
                  windows:
                    description: >-
                      The periods in which the agent may start automatic work that drains or restarts
                      something. Defaults to any time. While all windows are closed, `kubectl ichor
                      why` and the alerts still report a check that would block the work.
                    items:
                      description: A recurring period for automatic work.
                      properties:
                        duration:
                          description: How long the window stays open, such as `4h` or `1h30m`. At least one minute.
                          maxLength: 24
                          minLength: 1
                          type: string
                        schedule:
                          description: >-
                            When the window opens, in the syntax of a CronJob, such as `0 2 * * SUN` or
                            `@weekly`. If both day fields are restricted, either must match, or both if one
                            starts with `*` or `?`. An open step in the day of the week, such as `1/2`, runs up
                            to 7 (Sunday). A date that never occurs is refused.
                          maxLength: 128
                          minLength: 1
                          type: string
                        timeZone:
                          description: The IANA time zone of the schedule, such as `Europe/Berlin`. Defaults to `UTC`.
                          maxLength: 64
                          minLength: 1
                          type: string
                      required:
                      - duration
                      - schedule
                      type: object
                    maxItems: 16
                    type: array
                type: object
              schedulable:
                default: auto
                description: >-
                  Whether workloads can run on control planes. If they cannot, the last worker is
                  protected from removal, reboot and shutdown. `auto` decides from the taints and
                  cordons of the control plane Nodes.
                enum:
                - "true"
                - "false"
                - auto
                type: string
              storage:
                description: Settings for storage that Ichor cannot inspect.
                nullable: true
                properties:
                  drivers:
                    additionalProperties:
                      description: How Ichor treats the volumes of a CSI driver.
                      enum:
                      - External
                      - HealthChecked
                      type: string
                    description: >-
                      How Ichor treats the volumes of each CSI driver, by the driver's name. With
                      `External`, the data is outside the cluster, so a wipe needs no consent. With
                      `HealthChecked`, `spec.rollout.healthChecks` or `spec.rollout.delay` protects the
                      replicas, so automatic rollouts can run.
                    maxProperties: 64
                    type: object
                type: object
              talos:
                description: The Talos version, the API credentials and the configuration for new machines.
                properties:
                  configSecretRef:
                    description: "A Secret with the Talos configurations for new machines. The agent uses the first key that exists: `MACHINE.yaml`, `CLUSTER-MACHINE.yaml`, then `controlplane.yaml` or `worker.yaml`. Requires the label `ichor.maesh.dev/credentials: configuration`."
                    nullable: true
                    properties:
                      name:
                        description: The name of a Secret in the same namespace.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - name
                    type: object
                  credentialsSecretRef:
                    description: "A Secret with a talosconfig, in the key `talosconfig` or `config`. It needs the role `os:admin`, or `os:reader` and `os:etcd:backup` in `Observe` mode. Requires the label `ichor.maesh.dev/credentials: talos`, unless a Talos ServiceAccount owns the Secret."
                    properties:
                      name:
                        description: The name of a Secret in the same namespace.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - name
                    type: object
                  pins:
                    description: >-
                      Talos versions that selected workers run instead of `version`, whether older or
                      newer. The first matching entry applies. A pin never downgrades a machine. A new
                      machine without Talos installs its pinned version, but a wipe keeps the
                      installed one. An upgrade operation leaves a pinned worker out, unless it names that
                      worker.
                    items:
                      description: The Talos version of a set of workers.
                      properties:
                        target:
                          description: >-
                            The workers that run this version. A selected control plane keeps the cluster's
                            version. A label change that alters a worker's pin requires permission to update
                            the TalosCluster.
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
                        version:
                          description: The Talos version, such as `v1.14.1`.
                          maxLength: 64
                          pattern: ^v?[1-9][0-9]{0,3}(\.(0|[1-9][0-9]{0,3})){2}(-[0-9A-Za-z][0-9A-Za-z.-]*)?$
                          type: string
                      required:
                      - target
                      - version
                      type: object
                      x-kubernetes-validations:
                      - message: only workers can be pinned
                        rule: "!has(self.target.role) || self.target.role == 'worker'"
                    maxItems: 32
                    type: array
                  version:
                    description: >-
                      The Talos version to upgrade to, such as `v1.14.1`. If omitted, Ichor does not
                      change the version.
                    maxLength: 64
                    pattern: ^v?[1-9][0-9]{0,3}(\.(0|[1-9][0-9]{0,3})){2}(-[0-9A-Za-z][0-9A-Za-z.-]*)?$
                    type: string
                required:
                - credentialsSecretRef
                type: object
              upgrades:
                description: >-
                  Settings for the upgrades that `spec.talos.version` and
                  `spec.kubernetes.version` request.
                nullable: true
                properties:
                  backup:
                    default: Required
                    description: >-
                      Whether an upgrade to a new minor version waits for a verified etcd backup
                      (`Required`), or proceeds without one (`Skip`).
                    enum:
                    - Required
                    - Skip
                    type: string
                  installers:
                    description: >-
                      The installers for selected machines. The first matching entry applies. Other
                      machines keep their schematic, platform and Secure Boot setting. Only a GitOps
                      service account or a user with the RBAC verb `override` can change this list.
                      Removing an entry leaves its machines as they are, unless another entry matches.
                    items:
                      description: The installer for a set of machines.
                      properties:
                        extensions:
                          description: "The system extensions in the repository's schematic, such as `siderolabs/iscsi-tools`. The list installs nothing: `kubectl ichor extensions` writes it together with `repository`. Upgrades stop if a machine boots this installer without one of them."
                          items:
                            maxLength: 128
                            pattern: ^[a-z0-9][a-z0-9._/-]*$
                            type: string
                          maxItems: 128
                          type: array
                        overlay:
                          description: >-
                            The name of the overlay in the repository's schematic, such as `rpi_generic`,
                            or `none`. A machine that runs an overlay may not boot without it, so it changes
                            its schematic only if this field or `extensions` is set. `none` drops the overlay.
                            The agent trusts both fields, so first run `kubectl ichor plan upgrade`, which
                            compares the overlays.
                          maxLength: 128
                          minLength: 1
                          type: string
                        repository:
                          description: >-
                            The installer image without a tag, such as
                            `factory.talos.dev/metal-installer/SCHEMATIC`. The Talos version is the tag. Machines that run another schematic are
                            upgraded to this one. The older name `factory.talos.dev/installer/SCHEMATIC` is
                            the image for `metal`, and is refused on other platforms.
                          maxLength: 440
                          pattern: ^[A-Za-z0-9][A-Za-z0-9.-]*(:[0-9]{1,5})?(/[a-z0-9][A-Za-z0-9._-]*)+$
                          type: string
                        target:
                          description: The machines that use this installer.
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
                      - repository
                      - target
                      type: object
                    maxItems: 32
                    type: array
                  via:
                    description: >-
                      Intermediate versions. Each minor version between the running version and the
                      target needs an entry. Entries outside that range are ignored.
                    properties:
                      kubernetes:
                        description: Intermediate Kubernetes versions.
                        items:
                          maxLength: 64
                          pattern: ^v?[1-9][0-9]{0,3}(\.(0|[1-9][0-9]{0,3})){2}(-[0-9A-Za-z][0-9A-Za-z.-]*)?$
                          type: string
                        maxItems: 16
                        type: array
                      talos:
                        description: Intermediate Talos versions.
                        items:
                          maxLength: 64
                          pattern: ^v?[1-9][0-9]{0,3}(\.(0|[1-9][0-9]{0,3})){2}(-[0-9A-Za-z][0-9A-Za-z.-]*)?$
                          type: string
                        maxItems: 16
                        type: array
                    type: object
                type: object
              workers:
                description: Settings for workers.
                nullable: true
                properties:
                  maxUnavailable:
                    default: 1
                    description: >-
                      The number or percentage of workers that may be unavailable during a rollout,
                      including those that already are. A percentage rounds down, to at least 1. With
                      `0` or `0%`, no worker starts. A worker is unavailable while it runs a trial or its
                      Node is NotReady or missing, unless it was skipped. A cordon alone does not
                      count.
                    nullable: true
                    x-kubernetes-int-or-string: true
                    x-kubernetes-validations:
                    - message: maxUnavailable must be a non-negative integer or a percentage from 0% to 100%
                      rule: "type(self) == int ? self >= 0 : self.matches('^(100|[1-9]?[0-9])%$')"
                type: object
            required:
            - controlPlane
            - talos
            type: object
            x-kubernetes-validations:
            - message: >-
                deletionPolicy Reset requires spec.kubernetes.credentialsSecretRef, because the
                agent cannot wipe the cluster that it runs in
              rule: "!has(self.deletionPolicy) || self.deletionPolicy != 'Reset' || (has(self.kubernetes) && has(self.kubernetes.credentialsSecretRef))"
          status:
            description: The observed state of the cluster.
            nullable: true
            properties:
              abandoned:
                description: >-
                  Removals whose TalosMachine disappeared before they finished, for example
                  because its finalizer was removed.
                items:
                  description: A removal whose TalosMachine disappeared before the removal finished.
                  properties:
                    address:
                      description: >-
                        The machine's last known address. The agent clears this entry when it finds the
                        machine there in maintenance mode.
                      nullable: true
                      type: string
                    hardwareUUID:
                      description: The machine's SMBIOS UUID, if known.
                      nullable: true
                      type: string
                    machine:
                      description: The name of the deleted TalosMachine.
                      type: string
                    message:
                      default: ""
                      description: Instructions for cleaning up.
                      type: string
                    node:
                      description: The Node that is still cordoned.
                      nullable: true
                      type: string
                    since:
                      description: When the agent detected the abandoned removal.
                      format: date-time
                      nullable: true
                      type: string
                    step:
                      default: ""
                      description: The last recorded step of the removal.
                      type: string
                    uid:
                      default: ""
                      description: The UID of the deleted TalosMachine.
                      type: string
                  required:
                  - machine
                  type: object
                type: array
              agentVersion:
                description: >-
                  The version of the agent that wrote this status. An older plugin warns about
                  the difference.
                nullable: true
                type: string
              audit:
                description: >-
                  The last 50 sensitive changes outside Git to backups, versions, the mode, and
                  automatic or privileged operations, oldest first.
                items:
                  description: A sensitive write that did not come from a GitOps controller.
                  properties:
                    action:
                      description: What the user did.
                      enum:
                      - Paused
                      - Resumed
                      - Skipped
                      - StorageWaitSkipped
                      - OwnerAdded
                      - Canceled
                      - BackupDestinationSet
                      - BackupSettingsChanged
                      - BackupsDisabled
                      - UpgradeBackupSkipped
                      - VersionSet
                      - ObserveModeEntered
                      - Started
                      - StorageDriversChanged
                      type: string
                    detail:
                      description: The skipped machines, the backup location, the changed fields or the version.
                      type: string
                    name:
                      description: The name of the TalosCluster or TalosOperation.
                      type: string
                    time:
                      description: When the user last made this change.
                      format: date-time
                      type: string
                    uid:
                      description: The UID of that object.
                      type: string
                    user:
                      description: The authenticated user who made the change.
                      type: string
                  required:
                  - action
                  - name
                  - time
                  - uid
                  - user
                  type: object
                type: array
              backup:
                description: The backups that the agent last found in the bucket.
                nullable: true
                properties:
                  dueAt:
                    description: >-
                      When the next scheduled backup is due. Stays in the past until a backup
                      succeeds.
                    format: date-time
                    nullable: true
                    type: string
                  location:
                    default: ""
                    description: The endpoint, bucket and prefix that this status describes.
                    type: string
                  recipientsHash:
                    default: ""
                    description: A hash of the recipients, by which the agent detects and reports a change.
                    type: string
                  verified:
                    description: |-
                      The last 50 verified backups, newest first.
                      The agent refreshes the list from the bucket after each backup, and once an hour.
                    items:
                      description: A verified backup.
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
                    type: array
                type: object
              canceledRollouts:
                description: The last 5 rollouts that were deleted before they finished, oldest first.
                items:
                  description: A rollout that was deleted before it finished.
                  properties:
                    canceledAt:
                      description: When the TalosOperation was deleted.
                      format: date-time
                      type: string
                    done:
                      description: The machines that had finished.
                      items:
                        type: string
                      type: array
                    operation:
                      description: The name of the deleted TalosOperation.
                      type: string
                    remaining:
                      description: The machines that had not finished.
                      items:
                        type: string
                      type: array
                    requestedBy:
                      description: >-
                        The authenticated user who created the operation, if known, or
                        `system:ichor:automatic` for the agent.
                      nullable: true
                      type: string
                    uid:
                      description: The UID of the deleted TalosOperation.
                      type: string
                  required:
                  - canceledAt
                  - operation
                  - uid
                  type: object
                type: array
              conditions:
                description: >-
                  The conditions `Ready`, `Healthy`, `BackedUp`, `UpToDate`, `Transitioning`,
                  `Restored` and `Observing`.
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
              controlPlanes:
                description: The number of desired, approved and healthy control planes.
                nullable: true
                properties:
                  approved:
                    default: 0
                    description: The number of approved machines.
                    format: int32
                    type: integer
                  declared:
                    description: The value of `spec.controlPlane.count`. Not set for workers.
                    format: int32
                    nullable: true
                    type: integer
                  healthy:
                    default: 0
                    description: The number of approved machines that are Ready.
                    format: int32
                    type: integer
                type: object
              etcd:
                description: The last observed state of etcd.
                nullable: true
                properties:
                  alarms:
                    description: The active alarms. etcd rejects writes until they are disarmed.
                    items:
                      description: An alarm that an etcd member has raised.
                      properties:
                        alarm:
                          description: "The alarm type: the database is full (`NOSPACE`), the member's data is inconsistent (`CORRUPT`), or Ichor does not recognize the alarm (`UNKNOWN`)."
                          enum:
                          - NOSPACE
                          - CORRUPT
                          - UNKNOWN
                          type: string
                        memberID:
                          description: The member ID, as 16 hex digits.
                          type: string
                      required:
                      - alarm
                      - memberID
                      type: object
                    type: array
                  clusterID:
                    description: "Deprecated: never set, because Talos does not report the etcd cluster ID."
                    nullable: true
                    type: string
                  healthy:
                    default: 0
                    description: The number of healthy voting members.
                    format: int32
                    type: integer
                  leader:
                    description: The name of the leader.
                    nullable: true
                    type: string
                  learners:
                    default: 0
                    description: The number of members that are learners or have not started.
                    format: int32
                    type: integer
                  members:
                    description: All etcd members.
                    items:
                      description: The last observed state of an etcd member.
                      properties:
                        database:
                          description: The member's database. Not set while the member does not respond.
                          nullable: true
                          properties:
                            quota:
                              description: "The size in bytes at which the member raises `NOSPACE`: `quota-backend-bytes` in the machine's active configuration, or 2 GiB. Not set if the quota is disabled."
                              format: int64
                              nullable: true
                              type: integer
                            size:
                              description: >-
                                The size on disk in bytes, rounded up to a whole MiB. It counts towards the
                                quota.
                              format: int64
                              type: integer
                            sizeInUse:
                              description: The bytes that a defragmentation would keep, rounded up to a whole MiB.
                              format: int64
                              type: integer
                          required:
                          - size
                          - sizeInUse
                          type: object
                        healthy:
                          default: false
                          description: Whether the member is a healthy voter.
                          type: boolean
                        id:
                          description: The member ID, as 16 hex digits.
                          type: string
                        learner:
                          default: false
                          description: Whether the member is a learner, which cannot vote.
                          type: boolean
                        machine:
                          description: The name of the TalosMachine that runs the member.
                          nullable: true
                          type: string
                        message:
                          description: Why the member is not healthy.
                          type: string
                        name:
                          default: ""
                          description: The member name, which is the host name. Empty until the member has started.
                          type: string
                        peerURLs:
                          description: The member's peer URLs.
                          items:
                            type: string
                          type: array
                        started:
                          default: false
                          description: Whether the member has started.
                          type: boolean
                        unhealthySince:
                          description: When the member was first observed not to be a healthy voter.
                          format: date-time
                          nullable: true
                          type: string
                      required:
                      - id
                      type: object
                    type: array
                    x-kubernetes-list-map-keys:
                    - id
                    x-kubernetes-list-type: map
                  message:
                    description: The error, if no control plane returned a member list with a leader.
                    type: string
                  observedAt:
                    description: When etcd was last queried. An observation is stale after two minutes.
                    format: date-time
                    nullable: true
                    type: string
                  voters:
                    default: 0
                    description: The number of voting members.
                    format: int32
                    type: integer
                type: object
              formatVersion:
                description: >-
                  The format of the cluster's stored objects. The agent migrates them from a
                  lower format, and changes nothing if the format is higher than that of the agent's
                  release.
                format: int32
                nullable: true
                type: integer
              healthChecks:
                description: >-
                  The last result of `spec.rollout.healthChecks`. The agent evaluates them after
                  an edit, while one fails, and while work is pending.
                nullable: true
                properties:
                  checkedAt:
                    description: When the checks were evaluated.
                    format: date-time
                    nullable: true
                    type: string
                  failures:
                    description: The checks that did not pass.
                    items:
                      description: A health check that did not pass.
                      properties:
                        digest:
                          description: Identifies the check in the `status.recovery` of a TalosMachine.
                          type: string
                        message:
                          description: Names the check and the cause.
                          type: string
                        needsCorrection:
                          description: >-
                            Whether the check cannot pass until someone corrects it or the agent's
                            permissions.
                          type: boolean
                      required:
                      - message
                      type: object
                    type: array
                  observedGeneration:
                    description: The generation of the TalosCluster whose checks were evaluated.
                    format: int64
                    nullable: true
                    type: integer
                type: object
              lock:
                description: The holder of the cluster lock. Absent while the lock is free.
                nullable: true
                properties:
                  holder:
                    description: The UID of the agent pod that holds the lock.
                    type: string
                  operation:
                    description: The purpose, kind and name of the operation that holds the lock.
                    type: string
                  since:
                    description: When the lock was acquired.
                    format: date-time
                    nullable: true
                    type: string
                  until:
                    description: When the lock expires unless it is renewed.
                    format: date-time
                    nullable: true
                    type: string
                type: object
              migrationHold:
                description: Set while work that an earlier release of Ichor left waiting needs a resume.
                nullable: true
                properties:
                  held:
                    description: The work that waits for `kubectl ichor resume tcl/NAME`. Other work continues.
                    items:
                      description: Work that is held after a possible etcd restore, or after an upgrade of Ichor.
                      properties:
                        kind:
                          description: The kind of work.
                          enum:
                          - Removal
                          - Operation
                          - Join
                          - Configuration
                          - Upgrade
                          type: string
                        name:
                          description: >-
                            The name of the TalosMachine, of the TalosOperation for the kind `Operation`,
                            or of the TalosCluster for `Upgrade`.
                          type: string
                      required:
                      - kind
                      - name
                      type: object
                    type: array
                  since:
                    description: When the agent migrated the cluster's objects.
                    format: date-time
                    type: string
                required:
                - held
                - since
                type: object
              notWiped:
                description: Machines that were removed without a wipe and still have the cluster's keys.
                items:
                  description: A machine that was removed without a wipe.
                  properties:
                    address:
                      default: ""
                      description: The machine's last known address.
                      type: string
                    hardwareUUID:
                      description: The machine's SMBIOS UUID.
                      type: string
                    machine:
                      description: The name of the deleted TalosMachine.
                      type: string
                    seenAgainAt:
                      description: When the machine was found running in this cluster again.
                      format: date-time
                      nullable: true
                      type: string
                    since:
                      description: When the machine was removed.
                      format: date-time
                      nullable: true
                      type: string
                  required:
                  - hardwareUUID
                  - machine
                  type: object
                type: array
              observedGeneration:
                description: The `metadata.generation` that this status describes.
                format: int64
                nullable: true
                type: integer
              overrides:
                description: The last 50 overrides, oldest first.
                items:
                  description: A write that used the RBAC verb `override`.
                  properties:
                    changed:
                      description: "The fields that an update changed, such as `spec.approved: true`, without text values. For an operation on one machine, the action and the machine."
                      items:
                        type: string
                      type: array
                    digests:
                      description: Digests of the changed fields that belong in Git.
                      items:
                        description: One changed field. The record has no values, because they may be secret.
                        properties:
                          after:
                            description: The digest of the new value.
                            type: string
                          before:
                            description: The digest of the old value.
                            type: string
                          path:
                            description: The field as a JSON pointer, such as `/spec/patch`.
                            type: string
                        required:
                        - after
                        - before
                        - path
                        type: object
                      type: array
                    kind:
                      description: The kind of the object.
                      type: string
                    name:
                      description: The name of the object.
                      type: string
                    owner:
                      description: The Argo CD or Flux object that managed a deleted object.
                      nullable: true
                      properties:
                        kind:
                          description: The kind of the owner.
                          type: string
                        name:
                          description: The name of the owner.
                          type: string
                        namespace:
                          description: The namespace of the owner.
                          type: string
                      required:
                      - kind
                      - name
                      - namespace
                      type: object
                    revertedAt:
                      description: When the agent found that a sync had reverted the change.
                      format: date-time
                      nullable: true
                      type: string
                    settled:
                      description: >-
                        Whether the object matches Git again, because the change was merged or the
                        GitOps controller reverted it.
                      type: boolean
                    state:
                      description: "What became of the change: no sync has decided yet (`Pending`), a sync left the new values (`Kept`) or restored the old ones (`Reverted`), a later change replaced them (`Superseded`), or Ichor cannot tell (`Unknown`, or absent)."
                      enum:
                      - Pending
                      - Kept
                      - Reverted
                      - Superseded
                      - Unknown
                      type: string
                    time:
                      description: When the change was made.
                      format: date-time
                      type: string
                    uid:
                      description: The UID of the object.
                      type: string
                    user:
                      description: The authenticated user who made the change.
                      type: string
                    verb:
                      description: "The action: `approve`, `reject`, `create`, `update` or `delete`."
                      type: string
                  required:
                  - kind
                  - name
                  - time
                  - user
                  - verb
                  type: object
                type: array
              removals:
                description: The last 50 finished or canceled removals, oldest first.
                items:
                  description: A removal that has ended.
                  properties:
                    finishedAt:
                      description: When the removal ended.
                      format: date-time
                      type: string
                    machine:
                      description: The name of the deleted TalosMachine.
                      type: string
                    operation:
                      description: The TalosOperation, if the removal was a reset.
                      nullable: true
                      type: string
                    outcome:
                      description: "The result: the wipe was confirmed (`Wiped`), the reset started but the machine did not respond afterward (`NotSeenAgain`), the machine kept its data (`NotWiped`), or the removal was canceled (`TakenBack`)."
                      enum:
                      - Wiped
                      - NotSeenAgain
                      - NotWiped
                      - TakenBack
                      type: string
                    requestedAt:
                      description: When the TalosMachine was deleted.
                      format: date-time
                      type: string
                    requestedBy:
                      description: The authenticated user who deleted the TalosMachine, if known.
                      nullable: true
                      type: string
                    rulesVersion:
                      description: >-
                        The version of the rules with which the removal ended. The agent does not read
                        this field.
                      format: int32
                      nullable: true
                      type: integer
                    uid:
                      description: The UID of the deleted TalosMachine.
                      type: string
                  required:
                  - finishedAt
                  - machine
                  - outcome
                  - requestedAt
                  - uid
                  type: object
                type: array
              restoreDetection:
                description: The record that detects an etcd restore, and the work that is held after one.
                nullable: true
                properties:
                  boots:
                    description: >-
                      The boot IDs of the control planes. A restore reboots or replaces every control
                      plane.
                    items:
                      description: One boot of a control plane.
                      properties:
                        bootID:
                          description: The kernel's boot ID.
                          type: string
                        machine:
                          description: The name of the TalosMachine.
                          type: string
                      required:
                      - bootID
                      - machine
                      type: object
                    type: array
                  discardedClusterMachines:
                    description: >-
                      The TalosMachines on which the discarded etcd cluster is running. Power them
                      off.
                    items:
                      type: string
                    type: array
                  discardedMembers:
                    description: |-
                      The IDs of the etcd members that the last restore left behind. Once the hold for that restore
                      is released, Ichor ignores an etcd cluster that these members form.
                    items:
                      type: string
                    type: array
                  held:
                    description: The work that starts or continues when the hold is released.
                    items:
                      description: Work that is held after a possible etcd restore, or after an upgrade of Ichor.
                      properties:
                        kind:
                          description: The kind of work.
                          enum:
                          - Removal
                          - Operation
                          - Join
                          - Configuration
                          - Upgrade
                          type: string
                        name:
                          description: >-
                            The name of the TalosMachine, of the TalosOperation for the kind `Operation`,
                            or of the TalosCluster for `Upgrade`.
                          type: string
                      required:
                      - kind
                      - name
                      type: object
                    type: array
                  hold:
                    description: |-
                      Set while work is held. To release the held work, set the annotation
                      `ichor.maesh.dev/resume` to this token, which requires the RBAC verb `override`.
                      Each hold has a new token, so an earlier confirmation does not release a later hold. A hold after a
                      mere outage also ends when no work is pending, or when an unreachable control plane responds without having rebooted.
                    nullable: true
                    type: string
                  raftIndex:
                    description: A raft index that the etcd leader has reached. Only a restore lowers the index.
                    format: int64
                    nullable: true
                    type: integer
                  recordedAt:
                    description: When the raft index was read.
                    format: date-time
                    nullable: true
                    type: string
                type: object
              rolloutHold:
                description: >-
                  Set after an automatic rollout was canceled. The agent starts no other for the
                  same cause until it is resumed.
                nullable: true
                properties:
                  cause:
                    description: Identifies the changes that caused the rollout.
                    type: string
                  operation:
                    description: The name of the deleted TalosOperation.
                    type: string
                  token:
                    description: >-
                      To start the rollout again, set the annotation `ichor.maesh.dev/resume-rollout`
                      to this token, or run `kubectl ichor resume tcl/NAME`.
                    type: string
                required:
                - cause
                - operation
                - token
                type: object
              takenBack:
                description: >-
                  TalosMachines that the agent will recreate after a canceled removal or a
                  reinstallation.
                items:
                  description: >-
                    A saved TalosMachine that the agent recreates after a canceled removal or a
                    reinstallation.
                  properties:
                    annotations:
                      additionalProperties:
                        type: string
                      description: The saved annotations, except those that control a removal.
                      type: object
                    configuration:
                      description: The saved `status.configuration`.
                      items:
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      type: array
                    identity:
                      default: {}
                      description: The saved `status.identity`.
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
                      description: The machine's last Talos installation, which a rollback needs.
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
                    labels:
                      additionalProperties:
                        type: string
                      description: The saved labels.
                      type: object
                    left_behind:
                      description: The saved `status.leftBehind`.
                      items:
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      type: array
                    name:
                      description: The name of the TalosMachine.
                      type: string
                    spec:
                      description: The saved `spec`.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    uid:
                      description: The UID of the deleted TalosMachine.
                      type: string
                  required:
                  - name
                  - spec
                  - uid
                  type: object
                type: array
              talosconfigExpiresAt:
                description: When the client certificate in the talosconfig expires.
                format: date-time
                nullable: true
                type: string
              talosconfigRoles:
                description: The Talos roles of the client certificate in the talosconfig.
                items:
                  type: string
                type: array
              teardown:
                description: The progress of the cluster's deletion.
                nullable: true
                properties:
                  mayFinish:
                    default: false
                    description: >-
                      Whether removals that can no longer be canceled still have time to finish.
                      After that time, their machines are orphaned without a wipe.
                    type: boolean
                  message:
                    description: A description of the teardown's current state.
                    type: string
                  policy:
                    default: Orphan
                    description: The value of `spec.deletionPolicy` when the teardown started.
                    enum:
                    - Orphan
                    - Reset
                    type: string
                  remaining:
                    default: 0
                    description: The number of remaining TalosMachines.
                    format: int32
                    type: integer
                  since:
                    description: When the teardown started.
                    format: date-time
                    nullable: true
                    type: string
                type: object
              unconfirmedWipes:
                description: >-
                  The machines that did not respond after their reset, for a week. One that
                  returns with its keys moves to `notWiped`.
                items:
                  description: A machine that was removed without a wipe.
                  properties:
                    address:
                      default: ""
                      description: The machine's last known address.
                      type: string
                    hardwareUUID:
                      description: The machine's SMBIOS UUID.
                      type: string
                    machine:
                      description: The name of the deleted TalosMachine.
                      type: string
                    seenAgainAt:
                      description: When the machine was found running in this cluster again.
                      format: date-time
                      nullable: true
                      type: string
                    since:
                      description: When the machine was removed.
                      format: date-time
                      nullable: true
                      type: string
                  required:
                  - hardwareUUID
                  - machine
                  type: object
                type: array
              upgrade:
                description: The running versions, and the state of automatic upgrades.
                nullable: true
                properties:
                  due:
                    description: >-
                      Whether an upgrade is running or waits only for its turn. Meanwhile, no new
                      configuration is staged.
                    type: boolean
                  history:
                    description: The last 20 upgrades and rollbacks, oldest first.
                    items:
                      description: One upgrade or rollback.
                      properties:
                        component:
                          description: The software that the operation changes.
                          enum:
                          - Talos
                          - Kubernetes
                          type: string
                        finishedAt:
                          description: When the operation ended.
                          format: date-time
                          nullable: true
                          type: string
                        operation:
                          description: The name of the TalosOperation.
                          type: string
                        outcome:
                          description: How an upgrade ended.
                          enum:
                          - Complete
                          - Failed
                          - Canceled
                          - Superseded
                          nullable: true
                          type: string
                        requestedAt:
                          description: When the operation was created.
                          format: date-time
                          type: string
                        requestedBy:
                          description: >-
                            The authenticated user who created the operation, if known, or
                            `system:ichor:automatic` for the agent.
                          nullable: true
                          type: string
                        to:
                          description: The requested version or image. Absent for a rollback.
                          nullable: true
                          type: string
                        uid:
                          description: The UID of the TalosOperation.
                          type: string
                      required:
                      - component
                      - operation
                      - requestedAt
                      - uid
                      type: object
                    type: array
                  hold:
                    description: >-
                      Set while automatic upgrades wait for a new target or for `kubectl ichor resume
                      tcl/NAME`.
                    nullable: true
                    properties:
                      continues:
                        description: Whether the other machines are upgraded without the skipped workers.
                        type: boolean
                      machines:
                        description: The skipped machines. The hold also ends when all of them have been removed.
                        items:
                          type: string
                        type: array
                      message:
                        description: What caused the hold.
                        type: string
                      planned:
                        description: >-
                          For each held component, a digest of the planned images. An edit of the target
                          counts as a change only if it changes them.
                        items:
                          type: string
                        type: array
                      reason:
                        description: The reason of the `UpToDate` condition during the hold.
                        type: string
                      targets:
                        description: Identifies the held targets. The hold ends when all of them have changed.
                        items:
                          type: string
                        type: array
                      token:
                        description: To continue, set the annotation `ichor.maesh.dev/resume-upgrade` to this token.
                        type: string
                    required:
                    - message
                    - reason
                    - targets
                    - token
                    type: object
                  kubernetesVersion:
                    description: The lowest Kubernetes version that a machine without a pin runs.
                    nullable: true
                    type: string
                  operation:
                    description: The TalosOperation that is running, or whose failure stops the upgrade.
                    nullable: true
                    type: string
                  parent:
                    description: >-
                      The last TalosOperation of the unfinished upgrade, which becomes the parent of
                      the next one.
                    nullable: true
                    type: string
                  reverted:
                    description: The machines that returned to an older Talos version. Each causes only one hold.
                    items:
                      type: string
                    type: array
                  rulesVersion:
                    description: >-
                      The version of the rules under which upgrades and patches began to wait. Only
                      the migration reads this field.
                    format: int32
                    nullable: true
                    type: integer
                  talosVersion:
                    description: The lowest Talos version that a machine without a pin runs.
                    nullable: true
                    type: string
                type: object
              workers:
                description: The number of approved and healthy workers.
                nullable: true
                properties:
                  approved:
                    default: 0
                    description: The number of approved machines.
                    format: int32
                    type: integer
                  declared:
                    description: The value of `spec.controlPlane.count`. Not set for workers.
                    format: int32
                    nullable: true
                    type: integer
                  healthy:
                    default: 0
                    description: The number of approved machines that are Ready.
                    format: int32
                    type: integer
                type: object
            type: object
        required:
        - spec
        title: TalosCluster
        type: object
    served: true
    storage: true
    subresources:
      status: {}
