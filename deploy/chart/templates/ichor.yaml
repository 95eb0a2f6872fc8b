{{- /*
files/ has copies of the manifests that kustomize uses. To update them: make generate
After `helm upgrade --reuse-values`, any value that the previous chart lacked is nil.
*/}}
{{- range $path, $_ := .Files.Glob "files/{crds,base,base/clusters}/*.yaml" }}
{{- if not (and $.Values.certManager (eq $path "files/base/webhook-ca.yaml")) }}
{{- include "ichor.file" (dict "root" $ "path" $path) }}
{{- end }}
{{- end }}

{{- range prepend (.Values.clusterNamespaces | default list) "ichor-clusters" }}
{{- include "ichor.file" (dict "root" $ "path" "files/components/credentials/role.yaml" "metadata" (dict "namespace" .)) }}
{{- end }}

{{- if .Values.certManager }}
{{- include "ichor.file" (dict "root" $ "path" "files/overlays/cert-manager/certificates.yaml") }}
{{- end }}
