{{- if (.Values.networkPolicy).enabled }}
{{- include "ichor.file" (dict "root" $ "path" "files/network-policy/base/agent.yaml") }}
{{- if .Values.networkPolicy.cilium }}
{{- include "ichor.file" (dict "root" $ "path" "files/network-policy/cilium/webhook.yaml") }}
{{- end }}
{{- end }}
