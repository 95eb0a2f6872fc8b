# Who may set each spec field and annotation. `make generate` writes docs/reference/permissions.md from this file.
#
#   field   A path, or the name of an annotation without its prefix.
#   needs   The permission that is required besides writing the object. Defaults to none.
#   when    The only value to which `needs` applies.
#   values  Each is submitted on its own. Together they must set every field under `field`.
#   with    Other spec fields that the values require.
TalosCluster:
  - {field: spec.approval, values: [strict]}
  - {field: spec.backup.keep, values: [1]}
  - field: spec.backup.recipients
    needs: override-or-git
    values: [[age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p]]
  - field: spec.backup.s3
    needs: override-or-git
    values:
      - bucket: other
      - ca: CERTIFICATE
      - credentialsSecretRef: {name: other}
      - endpoint: https://other.test
      - prefix: other
      - region: other
      - virtualHostedStyle: true
  - {field: spec.backup.schedule, values: ["0 4 * * *"]}
  - {field: spec.backup.timeZone, values: [Europe/Berlin], with: {backup: {schedule: "0 4 * * *"}}}
  - {field: spec.configuration, values: [{reboots: Automatic}, {settle: 1m}]}
  - {field: spec.controlPlane, values: [{count: 5}]}
  - {field: spec.deletionPolicy, values: [Orphan]}
  - field: spec.deletionPolicy
    needs: override
    when: Reset
    values: [Reset]
    with: {kubernetes: {credentialsSecretRef: {name: other}}}
  - field: spec.drain
    values: [{emptyDir: Refuse}, {gracePeriodSeconds: 1}, {skipSelector: a=b}, {timeout: 1}, {unmanaged: Evict}]
  - field: spec.gitops
    values:
      - {repository: "https://git.test/a/b", branch: main, path: a, provider: gitea, credentialsSecretRef: {name: git}}
  - {field: spec.kubernetes, values: [{version: v1.37.0}, {credentialsSecretRef: {name: other}}]}
  # Leaving Observe needs override-or-git, which depends on the stored object.
  - {field: spec.mode, values: [Manage, Observe]}
  - {field: spec.rollout.allowDowntime, needs: override-or-git, values: [true]}
  - {field: spec.rollout.moveVirtualIP, values: [true]}
  - {field: spec.rollout.delay, values: [1m]}
  - field: spec.rollout.healthChecks
    needs: list
    values:
      - [{apiVersion: v1, kind: Pod, namespace: default, name: a, expression: "true"}]
      - [{apiVersion: v1, kind: Pod, namespace: default, selector: a=b, allowEmpty: true, expression: "true"}]
  - {field: spec.rollout.paused, values: [true]}
  - {field: spec.rollout.windows, values: [[{schedule: "0 2 * * *", duration: 4h, timeZone: UTC}]]}
  - {field: spec.schedulable, values: ["true"]}
  # The test's cluster has no worker.
  - {field: spec.schedulable, needs: override, when: "false", values: ["false"]}
  - field: spec.talos
    values: [{version: v1.14.2}, {configSecretRef: {name: other}}, {credentialsSecretRef: {name: other}}]
  - field: spec.talos.pins
    values:
      - [{version: v1.14.1, target: {role: worker}}]
      - [{version: v1.14.1, target: {machines: [a]}}]
      - [{version: v1.14.1, target: {selector: {matchLabels: {a: b}, matchExpressions: [{key: a, operator: In, values: [b]}]}}}]
  - {field: spec.storage, values: [{drivers: {csi.example.com: External}}]}
  - {field: spec.upgrades.backup, values: [Skip]}
  - field: spec.upgrades.installers
    needs: override-or-git
    values:
      - [{repository: registry.test/installer, extensions: [siderolabs/zfs], overlay: none, target: &role {role: worker}}]
      - [{repository: registry.test/installer, target: &machines {machines: [a]}}]
      - - repository: registry.test/installer
          target: &selector
            selector: {matchLabels: {a: b}, matchExpressions: [{key: c, operator: In, values: [d]}]}
  - {field: spec.upgrades.via, values: [{talos: [v1.14.1]}, {kubernetes: [v1.36.1]}]}
  - {field: spec.workers, values: [{maxUnavailable: 2}]}
  - {field: allow-delete, values: ["true"]}
  - {field: forget, values: [id]}
  - {field: resume, needs: override, values: [token]}
  - {field: resume-rollout, values: [token]}
  - {field: resume-upgrade, values: [token]}
  - {field: resume-migration, values: [token]}
  - {field: skip-storage-wait, values: ["true"]}
  - {field: ignore-storage, values: [a/b]}
  - {field: start, needs: override, values: [token]}
TalosHistory: []
TalosMachine:
  - {field: spec.address, values: [192.0.2.2]}
  - {field: spec.approved, values: [true]}
  - {field: spec.clusterRef, values: [{name: other}]}
  - {field: spec.drain, values: [{emptyDir: Refuse}, {gracePeriodSeconds: 1}, {timeout: 1}, {unmanaged: Evict}]}
  - {field: spec.drain.skipSelector, needs: override, values: [a=b]}
  - {field: spec.join, needs: approve, values: [Any]}
  - {field: spec.nodeName, values: [other]}
  - {field: spec.rejected, values: [true]}
  - {field: spec.replaceMember, needs: approve, values: ["0000000000000abc"]}
  - {field: spec.role, values: [controlplane]}
  - {field: accept-data-loss, values: ["*"]}
  - {field: accept-hardware, values: [id]}
  - {field: accept-rejoin, values: ["true"]}
  - {field: accept-loss, needs: override, values: [id]}
  - {field: adopt-cluster, needs: override, values: [id]}
  - {field: allow-delete, values: ["true"]}
  - {field: allow-last-worker, needs: override, values: ["true"]}
  - {field: cancel-removal, values: ["true"]}
  - {field: check-rejoin, values: [token]}
  - {field: continue-removal, values: [token]}
  - {field: etcd-member-id, needs: override, values: ["0000000000000abc"]}
  - {field: join-again, values: ["true"]}
  - {field: accept-closed-port, needs: override, values: ["true"]}
  - {field: may-be-off, values: ["true"]}
  - {field: overwrite-configuration, needs: override, values: [token]}
  - {field: resume, values: [token]}
  - {field: skip-reset, values: ["true"]}
TalosConfigPatch:
  - {field: spec.adopt, values: [true]}
  - {field: spec.allow, values: [[cluster.network.cni]]}
  - {field: spec.clusterRef, values: [{name: other}]}
  - {field: spec.patch, values: ["machine: {sysctls: {vm.swappiness: '2'}}"]}
  - {field: spec.patchFrom, values: [{secretKeyRef: {name: a, key: b}}], with: {patch: null}}
  - {field: spec.priority, values: [1]}
  - {field: spec.target, values: [*role, *machines, *selector], with: {target: null}}
TalosOperation:
  - {field: spec.clusterRef, values: [{name: other}]}
  - field: spec.etcdRestore
    needs: refused
    with: &no-node {node: null}
    values:
      - {machineRef: {name: a, uid: a}, skipHashCheck: true, source: {file: a}}
      - machineRef: {name: a}
        source: &object
          s3: {endpoint: "https://s3.test", region: a, bucket: a, key: a, credentialsSecretRef: {name: a}}
  - field: spec.etcdSnapshot
    with: *no-node
    values: [{machineRef: {name: a, uid: a}}, {destination: {file: a}}, {destination: *object}]
  - {field: spec.node, values: [{action: Shutdown}, {machineRef: {name: b, uid: b}}, {mode: PowerCycle}]}
  - {field: spec.node.action, needs: override, when: Reset, values: [Reset], with: {node: {machineRef: {uid: a}}}}
  - {field: spec.node.breakGlassReason, needs: override, values: [""]}
  - {field: spec.node.override, needs: override, values: [true]}
  - {field: spec.node.overrideReason, needs: override, values: [""]}
  - field: spec.reboot
    with: *no-node
    values: [{target: *role, mode: PowerCycle}, {target: *machines}, {target: *selector}]
  - field: spec.rollback
    needs: override
    with: *no-node
    values: [{target: *role}, {target: *machines}, {target: *selector}]
  - field: spec.upgrade
    needs: override
    with: *no-node
    values:
      - {kubernetes: v1.37.0}
      - {image: "registry.test/installer:v1.14.2", target: *role}
      - {talos: v1.14.2, target: *machines}
      - {talos: v1.14.2, target: *selector}
  - {field: automatic, needs: agent, values: [configuration]}
  - {field: only-pending, values: ["true"]}
  - {field: return-to, values: [v1.14.1]}
  - {field: undoes, values: [talos-v1.14.2]}
  - {field: parent, values: [talos-v1.14.2]}
  - {field: pause, values: ["true"]}
  - {field: resume, values: [token]}
  - {field: skip, values: [a]}
  - {field: skip-storage-wait, values: ["true"]}
  - {field: ignore-storage, values: [a/b]}
  - {field: wait-for-storage, values: ["true"]}
  - {field: start, needs: override, values: [token]}
