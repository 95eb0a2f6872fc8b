# Generated from the types in crates/api/src. To change it: edit them, then run `UPDATE=1 cargo test -p ichor-api --test crds`.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: taloshistories.ichor.maesh.dev
spec:
  group: ichor.maesh.dev
  names:
    kind: TalosHistory
    plural: taloshistories
    singular: taloshistory
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: >-
          A TalosHistory lists the last 200 changes of the TalosCluster with the same
          name. The agent writes it, and bases no decision on it. `kubectl ichor history` and
          `kubectl ichor undo` read it.
        properties:
          spec:
            description: A TalosHistory has no settings.
            type: object
          status:
            description: The recorded changes.
            nullable: true
            properties:
              changes:
                description: The changes, oldest first. Scheduled and other automatic backups are omitted.
                items:
                  description: One change.
                  properties:
                    actions:
                      description: The last actions of users on the change, such as `paused by alice`.
                      items:
                        type: string
                      type: array
                    before:
                      description: >-
                        The Talos target that all running machines had before this upgrade. Old records
                        lose it if the lists are long.
                      nullable: true
                      properties:
                        installers:
                          description: The value of `spec.upgrades.installers`.
                          items:
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                          type: array
                        pins:
                          description: The value of `spec.talos.pins`.
                          items:
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                          type: array
                        version:
                          description: The value of `spec.talos.version`.
                          nullable: true
                          type: string
                      type: object
                    cause:
                      description: The last problem that stopped the change, even if the change continued later.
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
                    done:
                      default: 0
                      description: >-
                        The number of machines on which the change has finished. Skipped machines do
                        not count.
                      format: int32
                      type: integer
                    extensions:
                      description: >-
                        Describes the system extensions that an upgrade changes, such as `add
                        iscsi-tools`.
                      nullable: true
                      type: string
                    finishedAt:
                      description: When the change ended.
                      format: date-time
                      nullable: true
                      type: string
                    from:
                      description: The lowest version before an upgrade or rollback.
                      nullable: true
                      type: string
                    id:
                      description: >-
                        Identifies the change. For an operation or a removal, this is the UID of its
                        object.
                      type: string
                    kind:
                      description: The kind of the object that requested or received the change.
                      type: string
                    machines:
                      description: >-
                        The machines that the change has reached. An operation lists the finished ones
                        first. A long list is truncated, and then ends with `...`.
                      items:
                        type: string
                      type: array
                    name:
                      description: The name of that object.
                      type: string
                    paths:
                      description: >-
                        The settings that the change of a patch adds, changes or removes. A long list
                        is truncated, and then ends with `...`.
                      items:
                        type: string
                      type: array
                    result:
                      description: "`Complete`, `Failed`, `Canceled`, `Superseded`, `Reverted`, `Abandoned`, `Unknown` or the outcome of a removal. Absent until the change ends. Later releases can add values."
                      nullable: true
                      type: string
                    reverts:
                      description: The ID of the earlier change of the same patch that this change undoes.
                      nullable: true
                      type: string
                    startedAt:
                      description: >-
                        When an operation began on its first machine. Until then, and for other
                        changes, the time of the request.
                      format: date-time
                      type: string
                    to:
                      description: The new version.
                      nullable: true
                      type: string
                    total:
                      default: 0
                      description: The number of target machines.
                      format: int32
                      type: integer
                    type:
                      description: "`TalosUpgrade`, `KubernetesUpgrade`, `Rollback`, `Reboot`, `Shutdown`, `Reset`, `Backup`, `Patch`, `PatchDeletion`, `Join`, `Removal`, `Restore`, `Override` or `ImageChange`. Later releases can add values."
                      type: string
                    undoes:
                      description: The name of the change that this operation undoes.
                      nullable: true
                      type: string
                    user:
                      description: >-
                        The authenticated user who requested the change, if known, or
                        `system:ichor:automatic` for the agent.
                      nullable: true
                      type: string
                  required:
                  - id
                  - kind
                  - name
                  - startedAt
                  - type
                  type: object
                type: array
              imageChanges:
                description: >-
                  The last 50 changes of a machine's Talos image that Ichor did not make, oldest
                  first.
                items:
                  description: One change.
                  properties:
                    actions:
                      description: The last actions of users on the change, such as `paused by alice`.
                      items:
                        type: string
                      type: array
                    before:
                      description: >-
                        The Talos target that all running machines had before this upgrade. Old records
                        lose it if the lists are long.
                      nullable: true
                      properties:
                        installers:
                          description: The value of `spec.upgrades.installers`.
                          items:
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                          type: array
                        pins:
                          description: The value of `spec.talos.pins`.
                          items:
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                          type: array
                        version:
                          description: The value of `spec.talos.version`.
                          nullable: true
                          type: string
                      type: object
                    cause:
                      description: The last problem that stopped the change, even if the change continued later.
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
                    done:
                      default: 0
                      description: >-
                        The number of machines on which the change has finished. Skipped machines do
                        not count.
                      format: int32
                      type: integer
                    extensions:
                      description: >-
                        Describes the system extensions that an upgrade changes, such as `add
                        iscsi-tools`.
                      nullable: true
                      type: string
                    finishedAt:
                      description: When the change ended.
                      format: date-time
                      nullable: true
                      type: string
                    from:
                      description: The lowest version before an upgrade or rollback.
                      nullable: true
                      type: string
                    id:
                      description: >-
                        Identifies the change. For an operation or a removal, this is the UID of its
                        object.
                      type: string
                    kind:
                      description: The kind of the object that requested or received the change.
                      type: string
                    machines:
                      description: >-
                        The machines that the change has reached. An operation lists the finished ones
                        first. A long list is truncated, and then ends with `...`.
                      items:
                        type: string
                      type: array
                    name:
                      description: The name of that object.
                      type: string
                    paths:
                      description: >-
                        The settings that the change of a patch adds, changes or removes. A long list
                        is truncated, and then ends with `...`.
                      items:
                        type: string
                      type: array
                    result:
                      description: "`Complete`, `Failed`, `Canceled`, `Superseded`, `Reverted`, `Abandoned`, `Unknown` or the outcome of a removal. Absent until the change ends. Later releases can add values."
                      nullable: true
                      type: string
                    reverts:
                      description: The ID of the earlier change of the same patch that this change undoes.
                      nullable: true
                      type: string
                    startedAt:
                      description: >-
                        When an operation began on its first machine. Until then, and for other
                        changes, the time of the request.
                      format: date-time
                      type: string
                    to:
                      description: The new version.
                      nullable: true
                      type: string
                    total:
                      default: 0
                      description: The number of target machines.
                      format: int32
                      type: integer
                    type:
                      description: "`TalosUpgrade`, `KubernetesUpgrade`, `Rollback`, `Reboot`, `Shutdown`, `Reset`, `Backup`, `Patch`, `PatchDeletion`, `Join`, `Removal`, `Restore`, `Override` or `ImageChange`. Later releases can add values."
                      type: string
                    undoes:
                      description: The name of the change that this operation undoes.
                      nullable: true
                      type: string
                    user:
                      description: >-
                        The authenticated user who requested the change, if known, or
                        `system:ichor:automatic` for the agent.
                      nullable: true
                      type: string
                  required:
                  - id
                  - kind
                  - name
                  - startedAt
                  - type
                  type: object
                type: array
              patches:
                additionalProperties:
                  type: string
                description: >-
                  The last recorded UID and generation of each TalosConfigPatch, so that each
                  edit and deletion is listed once.
                type: object
              reached:
                description: The Talos target that all running machines last had.
                nullable: true
                properties:
                  installers:
                    description: The value of `spec.upgrades.installers`.
                    items:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    type: array
                  pins:
                    description: The value of `spec.talos.pins`.
                    items:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    type: array
                  version:
                    description: The value of `spec.talos.version`.
                    nullable: true
                    type: string
                type: object
            type: object
        required:
        - spec
        title: TalosHistory
        type: object
    served: true
    storage: true
    subresources:
      status: {}
