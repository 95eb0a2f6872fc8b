# Expected: accepted; the document is removed from control planes, and is restored when the patch is deleted (Talos 1.14).
apiVersion: v1alpha1
kind: KubeFlannelCNIConfig
$patch: delete
