# Rules that depend only on the request. The API server enforces them for every user except the
# agent, even while no agent is running. Rules that read other objects are in webhook.yaml.
#
# The expressions must work on Kubernetes 1.31, the oldest version that Talos 1.13 supports.
#
# Messages may include only the object's kind, name and namespace. The API server has validated
# those, so they are safe in a terminal and in a suggested command.
#
# When you add a rule that uses `holder`, add it to webhook/src/policy.rs, which records overrides.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: ichor
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [ichor.maesh.dev]
        apiVersions: [v1alpha1]
        operations: [CREATE, UPDATE, DELETE]
        resources: [talosclusters, talosconfigpatches, talosmachines, talosoperations]
        scope: Namespaced
  matchConditions:
    - name: not-the-agent
      expression: request.userInfo.username != 'system:serviceaccount:ichor-system:ichor-agent'
  variables:
    # The stored object and the requested one. For a deletion, they are the same.
    - name: old
      expression: "request.operation == 'CREATE' ? dyn({'metadata': {}, 'spec': {}}) : dyn(oldObject)"
    - name: new
      expression: "request.operation == 'DELETE' ? dyn(oldObject) : dyn(object)"
    - name: holder
      expression: authorizer.requestResource.check('override').allowed()
    # Cascading deletion after an owner or a Namespace was deleted.
    - name: cascade
      expression: >-
        request.operation == 'DELETE' && request.userInfo.username in [
        'system:serviceaccount:kube-system:namespace-controller',
        'system:serviceaccount:kube-system:generic-garbage-collector', 'system:kube-controller-manager']
    - name: deleted
      expression: has(variables.old.metadata.deletionTimestamp)
    # A new ownerReference lets the garbage collector delete the object.
    - name: gainsOwner
      expression: >-
        variables.new.metadata.?ownerReferences.orValue([]).exists(o,
        !variables.old.metadata.?ownerReferences.orValue([]).exists(p, p.uid == o.uid))
    - name: goes
      expression: "!variables.deleted && !variables.cascade && (request.operation == 'DELETE' || variables.gainsOwner)"
    - name: policy
      expression: variables.new.spec.?deletionPolicy.orValue('Orphan')
    - name: what
      expression: variables.new.kind + ' ' + variables.new.metadata.name
    - name: verb
      expression: "'the RBAC verb override on ' + request.resource.resource + ' ' + variables.new.metadata.name + ' in namespace ' + request.namespace"
    - name: at
      expression: "variables.new.metadata.name + ' -n ' + request.namespace"
    # The object may be GitOps-managed. Only the webhook can confirm that.
    - name: marked
      expression: >-
        'argocd.argoproj.io/tracking-id' in variables.new.metadata.?annotations.orValue({}) ||
        variables.new.metadata.?labels.orValue({}).exists(l, l in ['app.kubernetes.io/instance', 'resourceset.fluxcd.controlplane.io/name'] || l.endsWith('.toolkit.fluxcd.io/name'))
    # The machines that a TalosOperation skips, before and after the request.
    - name: skipped
      expression: string(variables.old.metadata.?annotations[?'ichor.maesh.dev/skip'].orValue('')).split(',').map(n, n.trim())
    - name: skips
      expression: string(variables.new.metadata.?annotations[?'ichor.maesh.dev/skip'].orValue('')).split(',').map(n, n.trim())
  validations:
    - expression: >-
        variables.holder || !variables.old.metadata.?finalizers.orValue([]).exists(f,
        f.startsWith('ichor.maesh.dev/') && !(f in variables.new.metadata.?finalizers.orValue([])))
      reason: Forbidden
      messageExpression: >-
        'removing the finalizer of ' + variables.what + ' skips its cleanup and abandons any work in progress, so it requires ' + variables.verb +
        (request.resource.resource != 'talosmachines' ? '' :
        variables.deleted ? '. To cancel the removal instead: kubectl ichor cancel ' + variables.at :
        '. To remove the machine safely: kubectl ichor remove ' + variables.at) +
        ' [rule: finalizer-removal]'
    - expression: >-
        request.resource.resource == 'talosconfigpatches' ||
        !variables.new.metadata.?finalizers.orValue([]).exists(f, f.startsWith('ichor.maesh.dev/') &&
        f != 'ichor.maesh.dev/' + {'talosmachines': 'machine-removal', 'talosclusters': 'cluster-teardown', 'talosoperations': 'operation'}[request.resource.resource] &&
        !(f in variables.old.metadata.?finalizers.orValue([])))
      reason: Invalid
      messageExpression: >-
        variables.what + ' has an unknown ichor.maesh.dev finalizer, which would block its deletion forever. Remove it from metadata.finalizers [rule: finalizer]'
    - expression: >-
        request.resource.resource != 'talosmachines' || !variables.deleted ||
        variables.new.spec.?nodeName == variables.old.spec.?nodeName
      reason: Forbidden
      messageExpression: >-
        'spec.nodeName of ' + variables.what + ' cannot be changed while the machine is being removed. To cancel the removal: kubectl ichor cancel ' + variables.at + ' [rule: frozen]'
    - expression: >-
        request.resource.resource != 'talosmachines' || variables.holder ||
        !['ichor.maesh.dev/allow-last-worker', 'ichor.maesh.dev/accept-closed-port', 'ichor.maesh.dev/accept-loss', 'ichor.maesh.dev/adopt-cluster', 'ichor.maesh.dev/etcd-member-id', 'ichor.maesh.dev/overwrite-configuration'].exists(a,
        !(variables.new.metadata.?annotations[?a].orValue('') in ['', variables.old.metadata.?annotations[?a].orValue('')]))
      reason: Forbidden
      messageExpression: >-
        'setting the annotation ichor.maesh.dev/allow-last-worker, accept-closed-port, accept-loss, adopt-cluster, etcd-member-id or overwrite-configuration waives a safety rule, so it requires ' +
        variables.verb + ' (ClusterRole ichor-override-role grants it) [rule: needs-override]'
    - expression: >-
        request.resource.resource != 'talosmachines' || variables.holder ||
        variables.new.spec.?drain.?skipSelector.orValue('') == '' ||
        variables.new.spec.?drain.?skipSelector == variables.old.spec.?drain.?skipSelector
      reason: Forbidden
      messageExpression: >-
        'pods that match spec.drain.skipSelector go down with the machine regardless of their PodDisruptionBudgets, so setting it requires ' +
        variables.verb + ' [rule: needs-override]'
    - expression: >-
        request.resource.resource != 'talosmachines' || variables.new.spec.?join.orValue('') == '' ||
        (variables.new.spec.?join == variables.old.spec.?join &&
        (variables.new.spec.join != 'Any' || variables.new.spec.?address == variables.old.spec.?address)) ||
        authorizer.requestResource.check('approve').allowed()
      reason: Forbidden
      messageExpression: >-
        'setting spec.join sends the cluster keys to the address of ' + variables.what + ', so it requires the RBAC verb approve on talosmachines ' +
        variables.new.metadata.name + ' in namespace ' + request.namespace + ' (ClusterRole ichor-admin grants it) [rule: needs-approve]'
    - expression: >-
        request.resource.resource != 'talosmachines' ||
        variables.new.spec.?replaceMember.orValue('') == '' ||
        variables.new.spec.?replaceMember == variables.old.spec.?replaceMember ||
        authorizer.requestResource.check('approve').allowed()
      reason: Forbidden
      messageExpression: >-
        'setting spec.replaceMember removes the etcd member of ' + variables.what + ', so it requires the RBAC verb approve on talosmachines ' +
        variables.new.metadata.name + ' in namespace ' + request.namespace + ' (ClusterRole ichor-admin grants it) [rule: needs-approve]'
    - expression: >-
        request.resource.resource != 'talosclusters' || variables.holder ||
        variables.new.metadata.?annotations[?'ichor.maesh.dev/resume'].orValue('') in
        ['', variables.old.metadata.?annotations[?'ichor.maesh.dev/resume'].orValue('')]
      reason: Forbidden
      messageExpression: >-
        'the annotation ichor.maesh.dev/resume releases the work that is on hold in ' + variables.what + ', so setting it requires ' +
        variables.verb + ' (ClusterRole ichor-override-role grants it) [rule: needs-override]'
    - expression: >-
        !(request.resource.resource in ['talosclusters', 'talosoperations']) || variables.holder ||
        variables.new.metadata.?annotations[?'ichor.maesh.dev/start'].orValue('') in
        ['', variables.old.metadata.?annotations[?'ichor.maesh.dev/start'].orValue('')]
      reason: Forbidden
      messageExpression: >-
        'the annotation ichor.maesh.dev/start lets a change of ' + variables.what + ' pass maintenance windows and pauses, so setting it requires ' +
        variables.verb + ' (ClusterRole ichor-admin grants it) [rule: needs-override]'
    # spec.rollout.allowDowntime and the maintenance windows apply to operations with this annotation.
    - expression: >-
        request.resource.resource != 'talosoperations' ||
        variables.new.metadata.?annotations[?'ichor.maesh.dev/automatic'] == variables.old.metadata.?annotations[?'ichor.maesh.dev/automatic']
      reason: Forbidden
      messageExpression: >-
        'only the agent can set, change or remove the annotation ichor.maesh.dev/automatic of ' + variables.what +
        '. If you copied an automatic operation, remove the annotation from the copy [rule: automatic]'
    # These choose the image of a rollback, so they are part of the request that the webhook admitted.
    - expression: >-
        request.resource.resource != 'talosoperations' || request.operation != 'UPDATE' ||
        ['ichor.maesh.dev/return-to', 'ichor.maesh.dev/undoes'].all(a,
        variables.new.metadata.?annotations[?a] == variables.old.metadata.?annotations[?a])
      reason: Forbidden
      messageExpression: >-
        'the annotations ichor.maesh.dev/return-to and ichor.maesh.dev/undoes of ' + variables.what +
        ' cannot be added, changed or removed. Create a new TalosOperation instead [rule: immutable]'
    - expression: >-
        request.resource.resource != 'talosoperations' || variables.skips == variables.skipped || variables.holder ||
        !variables.old.?status.?machines.orValue([]).exists(m,
        m.phase != 'Complete' && (has(m.bootID) || m.?retried.orValue(false) || m.?reason.orValue('') == 'ComingBack' ||
        (variables.old.spec.?upgrade.?kubernetes.hasValue() && has(m.startedAt))) &&
        m.name in variables.skips && !(m.name in variables.skipped))
      reason: Forbidden
      messageExpression: >-
        'the machine has not recovered since ' + variables.what + ' restarted it, and the next one could fail in the same way. Skipping it requires ' +
        variables.verb + ' (ClusterRole ichor-override-role grants it) [rule: needs-override]'
    # The agent drains and deletes the Nodes that such a cluster's machines claim.
    - expression: >-
        request.resource.resource != 'talosclusters' || request.operation == 'DELETE' ||
        variables.new.spec.?kubernetes.?credentialsSecretRef.hasValue() ||
        (request.operation == 'UPDATE' && !variables.old.spec.?kubernetes.?credentialsSecretRef.hasValue()) ||
        authorizer.group('').resource('nodes').check('delete').allowed()
      reason: Forbidden
      messageExpression: >-
        variables.what + ' would manage the Nodes of the cluster that the agent runs in, which requires permission to delete Nodes. ' +
        'To manage another cluster, set spec.kubernetes.credentialsSecretRef to a Secret with its kubeconfig [rule: needs-nodes]'
    - expression: >-
        request.resource.resource != 'talosclusters' || variables.policy != 'Reset' || variables.holder ||
        !(variables.goes || variables.old.spec.?deletionPolicy.orValue('Orphan') != 'Reset')
      reason: Forbidden
      messageExpression: >-
        'deletionPolicy Reset wipes every machine of ' + variables.what + ' when the cluster is deleted. Setting this policy, or deleting a cluster that has it, requires ' +
        variables.verb + '. To leave the machines unchanged, use deletionPolicy Orphan [rule: needs-override]'
    - expression: >-
        request.resource.resource != 'talosclusters' || variables.policy != 'Reset' || request.operation == 'DELETE' ||
        variables.deleted || variables.new.metadata.?ownerReferences.orValue([]).size() == 0
      reason: Forbidden
      messageExpression: >-
        'deletionPolicy Reset cannot be combined with an ownerReference, because deleting the owner would wipe every machine of ' + variables.what +
        '. Remove metadata.ownerReferences [rule: needs-override]'
    - expression: >-
        !(request.resource.resource in ['talosclusters', 'talosmachines']) || !variables.goes ||
        variables.new.metadata.?annotations[?'ichor.maesh.dev/allow-delete'].orValue('') == 'true'
      reason: Forbidden
      messageExpression: >-
        (variables.gainsOwner ? 'adding an ownerReference allows garbage collection, so the rules for deletion apply: ' : '') +
        variables.what + ' cannot be deleted without the annotation ichor.maesh.dev/allow-delete: "true". ' +
        (request.resource.resource == 'talosmachines' ? 'To remove the machine safely: kubectl ichor remove ' + variables.at +
        (variables.marked ? '' : ' (or add the annotation and delete again: kubectl annotate tm ' + variables.at + ' ichor.maesh.dev/allow-delete=true)') :
        variables.marked ? 'Add the annotation to the manifest in Git' :
        'To allow the deletion: kubectl annotate tcl ' + variables.at + ' ichor.maesh.dev/allow-delete=true') +
        ' [rule: allow-delete]'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: ichor
spec:
  policyName: ichor
  validationActions: [Deny]
