# The CA is valid for ten years, so the CA bundle stays the same when the serving certificate is renewed.
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: ichor-self-signed
  namespace: ichor-system
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: ichor-authority
  namespace: ichor-system
spec:
  isCA: true
  commonName: ichor-webhook
  secretName: ichor-authority
  duration: 87600h
  privateKey:
    algorithm: ECDSA
  issuerRef:
    name: ichor-self-signed
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: ichor-authority
  namespace: ichor-system
spec:
  ca:
    secretName: ichor-authority
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: ichor-webhook
  namespace: ichor-system
spec:
  dnsNames:
    - ichor-webhook.ichor-system.svc
  secretName: ichor-webhook-cert
  privateKey:
    algorithm: ECDSA
  issuerRef:
    name: ichor-authority
