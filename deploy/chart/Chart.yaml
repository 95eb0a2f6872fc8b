apiVersion: v2
name: ichor
description: Manages Talos Linux machines from Kubernetes and Git without losing etcd quorum or data
home: https://github.com/maesh-dev/ichor
sources:
  - https://github.com/maesh-dev/ichor
kubeVersion: ">=1.31.0-0"
version: 0.4.0
appVersion: v0.4.0
