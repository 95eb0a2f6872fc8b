# Rules that depend on other objects. The API server enforces the rest itself (policy.yaml), and
# webhook-ca.yaml fills in clientConfig.caBundle.
#
#   gate     Fails closed. Receives writes by users without the verb `override`, new TalosOperations,
#            and all deletions except those of patches by users with the verb.
#   holders  Fails open, so that GitOps service accounts and users with `override` can write while
#            no agent is running. The agent validates such objects before it acts on them.
#            Also receives every user's changes to existing TalosOperations, only to record them.
#
# An update that changes nothing skips both.
#
# The first quoted string in the last match condition of both entries lists the GitOps service
# accounts. To replace the list, use the chart value gitopsAccounts or follow
# overlays/default-namespace. While the list here is unchanged, the agent's variable
# ICHOR_OVERRIDE_EXEMPT_USERS adds to it.
#
# No entry matches pods, Leases, Nodes or status, which a cluster needs to recover from an outage.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata:
  name: ichor
webhooks:
  - name: gate.ichor.maesh.dev
    admissionReviewVersions: [v1]
    clientConfig:
      service:
        namespace: ichor-system
        name: ichor-webhook
        port: 443
        path: /validate
    failurePolicy: Fail
    matchPolicy: Equivalent
    sideEffects: NoneOnDryRun
    timeoutSeconds: 3
    matchConditions:
      - &not-the-agent
        name: not-the-agent
        expression: request.userInfo.username != 'system:serviceaccount:ichor-system:ichor-agent'
      - &changes-something
        name: changes-something
        expression: >-
          request.operation != 'UPDATE' || object.?spec != oldObject.?spec ||
          ['labels', 'annotations', 'finalizers', 'ownerReferences'].exists(f, object.metadata[?f] != oldObject.metadata[?f])
      - name: not-being-deleted
        expression: request.operation != 'DELETE' || !has(oldObject.metadata.deletionTimestamp)
      - name: neither-gitops-nor-holder
        expression: >-
          !(request.userInfo.username in 'system:serviceaccount:argocd:argocd-application-controller,system:serviceaccount:flux-system:kustomize-controller,system:serviceaccount:flux-system:helm-controller,system:serviceaccount:flux-system:flux-operator'.split(',')
          && request.operation != 'DELETE' || authorizer.requestResource.check('override').allowed())
          || request.operation == 'DELETE' && request.resource.resource != 'talosconfigpatches'
          || request.resource.resource == 'talosoperations'
    rules:
      - apiGroups: [ichor.maesh.dev]
        apiVersions: [v1alpha1]
        operations: [CREATE, UPDATE, DELETE]
        resources: [talosclusters, talosconfigpatches, talosmachines]
        scope: Namespaced
      - apiGroups: [ichor.maesh.dev]
        apiVersions: [v1alpha1]
        operations: [CREATE]
        resources: [talosoperations]
        scope: Namespaced
  - name: holders.ichor.maesh.dev
    admissionReviewVersions: [v1]
    clientConfig:
      service:
        namespace: ichor-system
        name: ichor-webhook
        port: 443
        path: /validate-holders
    failurePolicy: Ignore
    matchPolicy: Equivalent
    sideEffects: NoneOnDryRun
    timeoutSeconds: 3
    matchConditions:
      - *not-the-agent
      - *changes-something
      - name: not-finished
        expression: request.operation != 'DELETE' || !(oldObject.?status.?phase.orValue('') in ['Complete', 'Failed', 'Canceled'])
      - name: gitops-or-holder
        expression: >-
          request.userInfo.username in 'system:serviceaccount:argocd:argocd-application-controller,system:serviceaccount:flux-system:kustomize-controller,system:serviceaccount:flux-system:helm-controller,system:serviceaccount:flux-system:flux-operator'.split(',')
          && request.operation != 'DELETE'
          || request.resource.resource == 'talosoperations' || authorizer.requestResource.check('override').allowed()
    rules:
      - apiGroups: [ichor.maesh.dev]
        apiVersions: [v1alpha1]
        operations: [CREATE, UPDATE]
        resources: [talosclusters, talosconfigpatches, talosmachines]
        scope: Namespaced
      - apiGroups: [ichor.maesh.dev]
        apiVersions: [v1alpha1]
        operations: [UPDATE, DELETE]
        resources: [talosoperations]
        scope: Namespaced
      # A patch can break the pod network, and with it this webhook.
      - apiGroups: [ichor.maesh.dev]
        apiVersions: [v1alpha1]
        operations: [DELETE]
        resources: [talosconfigpatches]
        scope: Namespaced
  - name: namespace.ichor.maesh.dev
    admissionReviewVersions: [v1]
    clientConfig:
      service:
        namespace: ichor-system
        name: ichor-webhook
        port: 443
        path: /validate-namespace
    # Namespaces can still be deleted while no agent is running.
    failurePolicy: Ignore
    matchPolicy: Equivalent
    sideEffects: NoneOnDryRun
    timeoutSeconds: 3
    objectSelector:
      matchLabels:
        ichor.maesh.dev/guard: "true"
    rules:
      - apiGroups: [""]
        apiVersions: [v1]
        operations: [DELETE]
        resources: [namespaces]
        scope: Cluster
