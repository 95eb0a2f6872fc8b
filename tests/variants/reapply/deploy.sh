#!/usr/bin/env bash
# Runs a copy of deploy.sh against the playground in KUBECONFIG. Nothing is built or pushed, and no pod runs.
set -euxo pipefail
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cp -R deploy Cargo.toml "$work"
cd "$work"
echo '#!/bin/sh' >deploy/image.sh
mkdir -p target/image blobs/sha256
echo '{"manifests":[{"size":1,"annotations":{}}]}' >index.json
tar -cf target/image/ichor-agent_linux_amd64.tar index.json blobs

skopeo() { printf sha256:%064d 0 >"$4"; }
kubectl() {
  case "$*" in
  *"rollout status"*) ;;
  *"get nodes"*) echo amd64 ;;
  *) command kubectl "$@" ;;
  esac
}
export -f skopeo kubectl
export IMAGE=localhost/ichor

agent() { kubectl -n ichor-system get deployment ichor-agent -o 'jsonpath={.spec}'; }
refuses() {
  local before
  before=$(agent)
  if deploy/deploy.sh 2>said; then exit 1; fi
  grep "$1" said
  [ "$(agent)" = "$before" ]
}

# The overlay's example sets another GitOps account.
sed -i '/^# patches:/,/^replacements:/s/^# //' deploy/overlays/default-namespace/kustomization.yaml
kubectl apply -k deploy/overlays/default-namespace
refuses openshift-gitops
DISCARD_SETTINGS=1 deploy/deploy.sh
[[ $(agent) != *openshift-gitops* ]]
deploy/deploy.sh
kubectl -n ichor-system scale deployment/ichor-agent --replicas 1
refuses 'replicas: 1'
DISCARD_SETTINGS=1 deploy/deploy.sh
kubectl -n ichor-system patch deployment/ichor-agent --type json -p '[{"op": "remove", "path": "/spec/template/spec/tolerations"}]'
refuses 'not tolerations'
DISCARD_SETTINGS=1 deploy/deploy.sh
# With a resourceVersion, the edit would conflict with the Deployment controller's status updates.
kubectl -n ichor-system get deployment/ichor-agent -o yaml | sed '/^  resourceVersion:/d; s/^  replicas: 2/  replicas: 3/' | kubectl apply -f -
refuses 'replicas: 3'
kubectl apply -k deploy/base
deploy/deploy.sh
