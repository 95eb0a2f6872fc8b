# Installs Ichor and enables the namespace `default`. To enable others, add directories under namespaces/.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../../base
  - namespaces/default
# If Argo CD or Flux uses other service accounts, or impersonates one, uncomment this patch and list
# all of them, separated by commas. `replacements` copies the list to the webhook configuration,
# so that it replaces the default accounts. Without that copy, the listed accounts add to the defaults,
# and cannot write while no agent runs.
#
# patches:
#   - patch: |
#       apiVersion: apps/v1
#       kind: Deployment
#       metadata: { name: ichor-agent, namespace: ichor-system }
#       spec:
#         template:
#           spec:
#             containers:
#               - name: agent
#                 env:
#                   - name: ICHOR_OVERRIDE_EXEMPT_USERS
#                     value: system:serviceaccount:openshift-gitops:openshift-gitops-argocd-application-controller
replacements:
  - source:
      kind: Deployment
      name: ichor-agent
      fieldPath: spec.template.spec.containers.[name=agent].env.[name=ICHOR_OVERRIDE_EXEMPT_USERS].value
    targets:
      - select:
          kind: ValidatingWebhookConfiguration
          name: ichor
        fieldPaths:
          - webhooks.[name=gate.ichor.maesh.dev].matchConditions.[name=neither-gitops-nor-holder].expression
          - webhooks.[name=holders.ichor.maesh.dev].matchConditions.[name=gitops-or-holder].expression
        options:
          delimiter: "'"
          index: 1
