{{- if (.Values.monitoring).enabled }}
{{- $metadata := dict "namespace" "ichor-system" "labels" (.Values.monitoring.labels | default dict) }}
{{- range $path, $_ := .Files.Glob "files/monitoring/*.yaml" }}
{{- include "ichor.file" (dict "root" $ "path" $path "metadata" $metadata) }}
{{- end }}
{{- $dashboard := dict "apiVersion" "v1" "kind" "ConfigMap" "data" (dict "ichor.json" (.Files.Get "files/monitoring/ichor.json")) }}
{{- $_ := set $dashboard "metadata" (dict "name" "ichor-dashboard" "labels" (dict "grafana_dashboard" "1")) }}
{{- include "ichor.object" (dict "root" $ "object" $dashboard "metadata" $metadata) }}
{{- end }}
