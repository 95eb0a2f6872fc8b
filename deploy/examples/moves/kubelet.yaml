# Moves the kubelet of workers that were generated before Talos 1.14 to the new document.
# The patch repeats Talos' defaults. Add the values that your cluster sets in machine.kubelet;
# the agent withholds the patch, and names them, until you do. The document has no extraMounts,
# so a machine that needs them must keep machine.kubelet.
apiVersion: ichor.maesh.dev/v1alpha1
kind: TalosConfigPatch
metadata:
  name: kubelet-document
spec:
  clusterRef: {name: demo}
  target: {role: worker}
  patch: |
    machine:
      kubelet:
        $patch: delete
    ---
    apiVersion: v1alpha1
    kind: KubeletConfig
    defaultRuntimeSeccompProfileEnabled: true
