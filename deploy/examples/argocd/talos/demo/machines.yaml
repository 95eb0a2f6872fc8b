# `kubectl ichor init demo` prints these for your Nodes.
apiVersion: ichor.maesh.dev/v1alpha1
kind: TalosMachine
metadata:
  name: cp-1
spec:
  clusterRef: {name: demo}
  role: controlplane
  address: 192.0.2.11
  approved: true
---
apiVersion: ichor.maesh.dev/v1alpha1
kind: TalosMachine
metadata:
  name: cp-2
spec:
  clusterRef: {name: demo}
  role: controlplane
  address: 192.0.2.12
  approved: true
---
apiVersion: ichor.maesh.dev/v1alpha1
kind: TalosMachine
metadata:
  name: cp-3
spec:
  clusterRef: {name: demo}
  role: controlplane
  address: 192.0.2.13
  approved: true
---
apiVersion: ichor.maesh.dev/v1alpha1
kind: TalosMachine
metadata:
  name: worker-1
spec:
  clusterRef: {name: demo}
  role: worker
  address: 192.0.2.21
  approved: true
---
apiVersion: ichor.maesh.dev/v1alpha1
kind: TalosMachine
metadata:
  name: worker-2
spec:
  clusterRef: {name: demo}
  role: worker
  address: 192.0.2.22
  approved: true
