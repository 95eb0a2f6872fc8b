#!/usr/bin/env bash
# Generates install.yaml, the archives of the chart and the JSON schemas, and the manifests for
# monitoring and Argo CD. Requires kubectl, but not Helm.
#
# Usage: package.sh [DIRECTORY]      (default: target/install)
# shellcheck source=deploy/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
out=${1:-$root/target/install}
has kubectl || die "the manifests were not built, because kubectl is not installed"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

publish() { sed "s|$base_image|$release_image|"; }

mkdir -p "$out"
kubectl kustomize "$root/deploy/base" | publish >"$out/install.yaml"
kubectl kustomize "$root/deploy/overlays/cert-manager" | publish >"$out/install-cert-manager.yaml"
kubectl kustomize "$root/deploy/monitoring" >"$out/monitoring.yaml"
kubectl kustomize "$root/deploy/argocd" >"$out/argocd-health.yaml"
cp -R "$root/deploy/chart" "$work/ichor"
publish <"$root/deploy/chart/templates/_helpers.tpl" >"$work/ichor/templates/_helpers.tpl"
pack "$work" | gzip -n -9 >"$out/ichor-chart.tgz"
cp -R "$root/deploy/schemas" "$work/ichor-schemas"
pack "$work/ichor-schemas" | gzip -n -9 >"$out/schemas.tgz"
ls "$out"/*.yaml "$out"/*.tgz
