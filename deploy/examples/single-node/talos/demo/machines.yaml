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
