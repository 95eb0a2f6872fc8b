# Installs Ichor with webhook certificates from cert-manager instead of ichor-webhook-ca.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../../base
  - certificates.yaml
labels:
  - pairs:
      app.kubernetes.io/part-of: ichor
patches:
  - target:
      name: ichor-webhook-ca
    patch: |
      $patch: delete
      kind: any
      metadata: { name: any }
  - target:
      kind: ValidatingWebhookConfiguration
    patch: |
      kind: ValidatingWebhookConfiguration
      metadata:
        name: ichor
        annotations: { cert-manager.io/inject-ca-from: ichor-system/ichor-webhook }
  - target:
      kind: Deployment
      name: ichor-agent
    patch: |
      - op: add
        path: /spec/template/spec/containers/0/args/-
        value: --tls-dir=/tls
      - op: add
        path: /spec/template/spec/containers/0/volumeMounts/-
        value: { name: tls, mountPath: /tls, readOnly: true }
      - op: add
        path: /spec/template/spec/volumes/-
        value: { name: tls, secret: { secretName: ichor-webhook-cert } }
