#!/usr/bin/env bash
# Generates install.yaml, the Helm chart, and the manifests for monitoring and Argo CD.
# Requires kubectl, but not Helm.
#
# Usage: package.sh [DIRECTORY]      (default: target/install)
set -euo pipefail
export LC_ALL=C
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
out=${1:-$root/target/install}
version=$(sed -n 's/^version = "\(.*\)"/\1/p' "$root/Cargo.toml" | head -n 1)
chart=$out/ichor

rm -rf "$chart"; mkdir -p "$out"
cp -R "$root/deploy/chart" "$chart"
printf 'version: %s\nappVersion: v%s\n' "$version" "$version" >>"$chart/Chart.yaml"
kubectl kustomize "$root/deploy/base" >"$out/install.yaml"
kubectl kustomize "$root/deploy/overlays/cert-manager" >"$out/install-cert-manager.yaml"
kubectl kustomize "$root/deploy/monitoring" >"$out/monitoring.yaml"
kubectl kustomize "$root/deploy/argocd" >"$out/argocd-health.yaml"

# The template is the difference of the two, so that each value of `certManager` gives one of them.
own='{{- if not .Values.certManager }}
%<{{- end }}
' theirs='{{- if .Values.certManager }}
%>{{- end }}
'
diff --old-group-format="$own" --new-group-format="$theirs" --changed-group-format="$own$theirs" \
  "$out/install.yaml" "$out/install-cert-manager.yaml" >"$chart/all" || [ $? = 1 ]

accounts=$(sed -n '/name: ICHOR_OVERRIDE_EXEMPT_USERS/{n;s/^ *value: //p;q}' "$chart/all")
# kustomize sorts keys, so the agent container's `env` ends at `image`.
sed -i -e 's/^\( *image:\) \(.*\)$/\1 {{ .Values.image | default "\2" }}/' \
  -e '/name: ICHOR_OVERRIDE_EXEMPT_USERS/,/image: /s/^\( *\)image: /{{- range .Values.extraEnv }}\n\1- {{ toJson . }}\n{{- end }}\n&/' \
  -e 's/^  replicas: 2$/  replicas: {{ .Values.replicas }}/' \
  -e 's/^\( *- \)run$/&\n{{- range .Values.extraArgs }}\n\1{{ quote . }}\n{{- end }}/' \
  -e "s/$accounts/{{ join \",\" .Values.gitopsAccounts }}/" "$chart/all"

# `helm install --namespace ichor-system --create-namespace` has made that Namespace already.
awk 'BEGIN { RS = ORS = "---\n" }
  /kind: Namespace\n.*name: ichor-system\n/ {
    $0 = "{{- if ne .Release.Namespace \"ichor-system\" }}\n" $0 "{{- end }}\n" }
  { print }' "$chart/all" >"$chart/templates/ichor.yaml"
{
  printf '{{- range .Values.clusterNamespaces }}\n---\n'
  kubectl kustomize "$root/deploy/overlays/default-namespace/namespaces/default" |
    sed 's/^  namespace: default$/  namespace: {{ . }}/'
  printf '{{- end }}\n'
} >"$chart/templates/namespaces.yaml"
rm "$chart/all"

tar --sort=name --mtime=@0 --owner=0 --group=0 --numeric-owner --mode=u=rwX,go=rX -C "$out" -c ichor |
  gzip -n9 >"$out/ichor-chart.tgz"
ls "$out"/*.yaml "$out"/*.tgz
