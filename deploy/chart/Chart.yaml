apiVersion: v2
name: ichor
description: Safe hands for Talos Linux clusters on Kubernetes
home: https://github.com/maesh-dev/ichor
sources:
  - https://github.com/maesh-dev/ichor
kubeVersion: ">=1.31.0-0"
