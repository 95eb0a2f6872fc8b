#!/usr/bin/env bash
# Builds the agent's image for a cluster's Nodes, pushes it, applies the manifests and waits.
#
# Usage: IMAGE=REGISTRY/NAME[:TAG] deploy.sh [push]      (push: leave the cluster unchanged)
#   CONTEXT            the kubeconfig context (default: the current one)
#   REGISTRY_USER      a user for the push, and for the pull Secret ichor-registry
#                      (default: the existing login, and that Secret if it exists)
#   REGISTRY_PASSWORD  that user's password (default: a prompt)
#   DISCARD_SETTINGS   1 to replace the local settings of an installation
# shellcheck source=deploy/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
cd "$root"
action=${1:-deploy} image=${IMAGE:-} user=${REGISTRY_USER:-} password=${REGISTRY_PASSWORD:-}
# The build scripts of dependencies do not need the password.
unset REGISTRY_PASSWORD MAKEFLAGS
context=${CONTEXT:-$(kubectl config current-context 2>/dev/null || true)}
secret=ichor-registry mark=ichor.maesh.dev/make-deploy
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# The current context can change during the build.
kube() { kubectl --context "$context" --namespace ichor-system "$@"; }

missing=
lacks() { missing+=$'\n'"  - $*"; }

check_cluster() {
  local owner line
  has kubectl || { lacks "kubectl is not installed"; return; }
  [ -n "$context" ] || { lacks "the kubeconfig has no current context. Add CONTEXT=NAME"; return; }
  if ! architectures=$(kube get nodes --request-timeout=15s -o 'jsonpath={range .items[*]}{.status.nodeInfo.architecture}{"\n"}{end}' 2>"$work/error" | sort -u | xargs) || [ -z "$architectures" ]; then
    lacks "the architectures of the cluster's Nodes cannot be read. $(tail -n 1 "$work/error")"
    return
  fi
  # shellcheck disable=SC2086
  deploy/image.sh check $architectures >"$work/lacks"
  while read -r line; do lacks "$line"; done <"$work/lacks"
  [ "$action" = deploy ] || return 0
  kube auth can-i '*' '*' --all-namespaces --quiet || lacks "installing CRDs and roles requires the role cluster-admin"
  owner=$(kube get deployment ichor-agent --ignore-not-found -o 'jsonpath={.metadata.labels}{.metadata.annotations}' 2>"$work/error") ||
    lacks "the current installation cannot be read. $(tail -n 1 "$work/error")"
  case $owner in
  '') ;;
  *meta.helm.sh/* | *fluxcd.io/name* | *argoproj.io/tracking-id*) lacks "Helm, Argo CD or Flux manages this installation. To build an image for it: make push IMAGE=$image" ;;
  *--tls-dir*) lacks "this installation uses cert-manager. To build an image for it: make push IMAGE=$image" ;;
  *) [ "${DISCARD_SETTINGS:-}" = 1 ] || check_settings "$owner" ;;
  esac
}

# Saves the manifests with which the Deployments were last applied, and prints their digest.
last_applied() {
  for deployment in ichor-webhook-ca ichor-agent; do
    kube apply view-last-applied "deployment/$deployment" 2>/dev/null && echo ---
  done >"$work/defaults.yaml"
  sha256 "$work/defaults.yaml"
}

# Finds the settings of the Deployments that the apply would discard. If this script applied them last,
# those are the edits since then. Otherwise, the Deployments are compared with the defaults.
check_settings() {
  local code=0 lost
  if [[ $1 != *"$(last_applied)"* ]]; then
    kustomization
    kubectl kustomize "$work" | awk '{ text = text $0 "\n" } /^kind:/ { kind = $2 } /^---$/ { if (kind == "Deployment") printf "%s", text; text = "" }' >"$work/defaults.yaml"
  fi
  KUBECTL_EXTERNAL_DIFF='diff -u -N' kube diff -f "$work/defaults.yaml" >"$work/diff" 2>"$work/error" || code=$?
  [ $code -le 1 ] || { lacks "the current settings cannot be compared. $(tail -n 1 "$work/error")"; return; }
  lost=$(sed -nE '/^[-+][ -]+(image|generation|ichor.maesh.dev\/make-deploy|app.kubernetes.io\/version):|^[-+] +\{"apiVersion"/d; s/^- +/      /p; s/^\+ +/      not /p' "$work/diff")
  [ -z "$lost" ] || lacks "this installation has settings that would be discarded:
$lost
    To discard them, add DISCARD_SETTINGS=1. To keep them, build an image for your overlay: make push IMAGE=$image"
}

check() {
  local pattern='^(localhost|[a-zA-Z0-9-]+[.:][a-zA-Z0-9.:-]+)(/[a-z0-9._-]+)+(:[A-Za-z0-9._-]+)?$'
  [[ $image =~ $pattern ]] || lacks "IMAGE must name a repository that the Nodes can pull from, such as IMAGE=registry.example.com/ichor-agent"
  if has skopeo; then pusher=skopeo; elif has_docker; then pusher=docker; else lacks "pushing the image requires skopeo, or a running Docker"; fi
  [ -z "$user" ] || [ -n "$password" ] || [ -t 0 ] || lacks "REGISTRY_USER requires a terminal, or the environment variable REGISTRY_PASSWORD"
  check_cluster
  [ -z "$missing" ] || die "nothing was built, because prerequisites are missing:$missing"
}

# Fails before the build if the password is wrong.
log_in() {
  [ -n "$password" ] || { IFS= read -r -s -p "Password of $user at ${image%%/*}: " password; echo; }
  export REGISTRY_AUTH_FILE=$work/push.json
  printf %s "$password" | $pusher login --username "$user" --password-stdin "${image%%/*}"
  printf '{"auths":{"%s":{"auth":"%s"}}}' "${image%%/*}" "$(printf %s "$user:$password" | base64 | tr -d '\n')" >"$work/pull.json"
}

# Both functions push one image for all architectures, and set $digest.
push_with_skopeo() {
  local layout=$work/layout manifests='' type=application/vnd.oci.image.index.v1+json
  mkdir "$layout"
  for architecture in $architectures; do
    tar -x -f "target/image/ichor-agent_linux_$architecture.tar" -C "$layout"
    manifests+=,$(sed 's/^[^[]*\[//; s/,"annotations".*/}/' "$layout/index.json")
  done
  printf '{"schemaVersion":2,"mediaType":"%s","manifests":[%s]}' $type "${manifests#,}" >"$work/index"
  digest=$(sha256 "$work/index")
  cp "$work/index" "$layout/blobs/sha256/$digest"
  printf '{"schemaVersion":2,"manifests":[{"mediaType":"%s","digest":"sha256:%s","size":%s}]}' $type "$digest" "$(size "$work/index")" >"$layout/index.json"
  skopeo copy --all --digestfile "$work/digest" "oci:$layout" "docker://$image"
  digest=$(cat "$work/digest")
}

push_with_docker() {
  set --
  for architecture in $architectures; do
    docker load --input "target/image/ichor-agent_linux_$architecture.tar"
    docker tag "$release_image:v$version" "$image-$architecture"
    docker push "$image-$architecture"
    set -- "$@" "$image-$architecture"
  done
  docker buildx imagetools create --tag "$image" "$@"
  digest=$(docker buildx imagetools inspect "$image" | sed -n 's/^Digest: *//p')
}

kustomization() {
  cp -R deploy "$work/"
  echo 'resources: [deploy/base]' >"$work/kustomization.yaml"
  found=$(kube get secret $secret --ignore-not-found -o name)
  [ -z "$found" ] || cat >>"$work/kustomization.yaml" <<YAML
patches:
  - target: {kind: Deployment}
    patch: '[{"op": "add", "path": "/spec/template/spec/imagePullSecrets", "value": [{"name": "$secret"}]}]'
YAML
}

apply() {
  if [ -n "$user" ]; then
    kube get namespace ichor-system >/dev/null 2>&1 || kube create namespace ichor-system --save-config
    kube create secret docker-registry $secret --from-file=.dockerconfigjson="$work/pull.json" --dry-run=client -o yaml | kube apply --server-side --force-conflicts -f -
  fi
  kustomization
  # The digest makes the pods restart with each new build.
  cat >>"$work/kustomization.yaml" <<YAML
images: [{name: $base_image, newName: "${image%:*}", newTag: "${image##*:}", digest: "$digest"}]
YAML
  kubectl --context "$context" apply -k "$work"
  kube annotate deployment/ichor-agent --overwrite "$mark=$(last_applied)" >/dev/null
  for deployment in ichor-webhook-ca ichor-agent; do
    kube rollout status "deployment/$deployment" --timeout=5m ||
      die "Ichor is installed, but $deployment is not ready. If the registry needs a password, add REGISTRY_USER=NAME. To see the cause: kubectl ichor doctor --context $context"
  done
  echo "Ichor v$version is running in context $context."
}

echo "Target context: ${context:-none} ($(kube config view --minify -o 'jsonpath={.clusters[0].cluster.server}' 2>/dev/null || echo 'no server'))"
check
case ${image##*/} in *:*) ;; *) image+=:v$version ;; esac
[ -z "$user" ] || log_in
# shellcheck disable=SC2086
deploy/image.sh $architectures
if [ "$pusher" = skopeo ]; then push_with_skopeo; else push_with_docker; fi
echo "Pushed $image@$digest"
[ "$action" != deploy ] || apply
