{{- /* Renders each object of the file .path, with the additional .metadata. */}}
{{- define "ichor.file" }}
{{- $accounts := .root.Values.gitopsAccounts | join "," }}
{{- $text := regexReplaceAllLiteral "system:serviceaccount:argocd:[a-z:,-]+" (.root.Files.Get .path) $accounts }}
{{- range regexSplit "\n---\r?\n" $text -1 }}
{{- $object := fromYaml . }}
{{- /* `helm install --create-namespace` has already created the release's namespace. */}}
{{- if not (and (eq $object.kind "Namespace") (eq $object.metadata.name "ichor-system") (eq $.root.Release.Namespace "ichor-system")) }}
{{- include "ichor.object" (dict "root" $.root "object" $object "metadata" $.metadata) }}
{{- end }}
{{- end }}
{{- end }}

{{- /* Renders .object with the values applied. */}}
{{- define "ichor.object" }}
{{- $annotations := deepCopy (.root.Values.commonAnnotations | default dict) }}
{{- if eq .object.kind "CustomResourceDefinition" }}
  {{- $_ := set $annotations "helm.sh/resource-policy" "keep" }}
{{- else if and (eq .object.kind "ValidatingWebhookConfiguration") .root.Values.certManager }}
  {{- $_ := set $annotations "cert-manager.io/inject-ca-from" "ichor-system/ichor-webhook" }}
{{- else if eq .object.kind "Deployment" }}
  {{- include "ichor.pod" (dict "Values" .root.Values "Chart" .root.Chart "pod" .object.spec.template) }}
  {{- if eq .object.metadata.name "ichor-agent" }}{{ $_ := set .object.spec "replicas" .root.Values.replicas }}{{ end }}
{{- else if eq .object.kind "NetworkPolicy" }}
  {{- $_ := set .object.spec "egress" (concat .object.spec.egress (.root.Values.networkPolicy.extraEgress | default list)) }}
{{- end }}
{{- $labels := merge (dict "app.kubernetes.io/part-of" "ichor") (.root.Values.commonLabels | default dict) }}
{{- $_ := merge .object.metadata (dict "labels" $labels) (.metadata | default dict) }}
{{- if $annotations }}
  {{- $_ := merge .object.metadata (dict "annotations" $annotations) }}
{{- end }}
---
{{ toYaml .object }}
{{ end }}

{{- /* Applies the values to the pod template .pod. Ichor's own labels take precedence. */}}
{{- define "ichor.pod" }}
{{- $spec := .pod.spec }}
{{- $container := first $spec.containers }}
{{- $_ := set $container "image" (.Values.image | default (print "ghcr.io/maesh-dev/ichor-agent:" .Chart.AppVersion)) }}
{{- $_ := merge .pod.metadata.labels (.Values.podLabels | default dict) (.Values.commonLabels | default dict) }}
{{- with .Values.podAnnotations }}
  {{- $_ := merge $.pod.metadata (dict "annotations" .) }}
{{- end }}
{{- $_ := set $spec "tolerations" (concat $spec.tolerations (.Values.tolerations | default list)) }}
{{- range $key, $value := pick .Values "imagePullSecrets" "nodeSelector" "priorityClassName" }}
  {{- if $value }}{{ $_ := set $spec $key $value }}{{ end }}
{{- end }}
{{- if eq $container.name "agent" }}
  {{- $_ := mergeOverwrite $container.resources (.Values.resources | default dict) }}
  {{- $_ := mergeOverwrite $spec.affinity (.Values.affinity | default dict) }}
  {{- with .Values.topologySpreadConstraints }}{{ $_ := set $spec "topologySpreadConstraints" . }}{{ end }}
  {{- $_ := set $container "args" (concat $container.args (.Values.extraArgs | default list)) }}
  {{- $_ := set $container "env" (concat $container.env (.Values.extraEnv | default list)) }}
  {{- if .Values.certManager }}
    {{- $_ := set $container "args" (append $container.args "--tls-dir=/tls") }}
    {{- $_ := set $container "volumeMounts" (append $container.volumeMounts (dict "name" "tls" "mountPath" "/tls" "readOnly" true)) }}
    {{- $_ := set $spec "volumes" (append $spec.volumes (dict "name" "tls" "secret" (dict "secretName" "ichor-webhook-cert"))) }}
  {{- end }}
{{- end }}
{{- end }}
