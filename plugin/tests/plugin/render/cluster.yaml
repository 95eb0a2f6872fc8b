apiVersion: ichor.maesh.dev/v1alpha1
kind: TalosCluster
metadata: {name: demo}
spec:
  controlPlane: {count: 1}
  talos: {version: v1.14.1, credentialsSecretRef: {name: talosconfig}}
  kubernetes: {version: v1.36.4}
  upgrades:
    installers: [{target: {role: worker}, repository: example.test/installer}]
---
apiVersion: ichor.maesh.dev/v1alpha1
kind: TalosMachine
metadata: {name: w-1}
spec: {clusterRef: {name: demo}, role: worker, address: 192.0.2.21}
