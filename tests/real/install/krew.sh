# shellcheck shell=bash disable=SC2154
# Packages a release, adds it to a local krew index, and installs it with krew.
export PATH=$tools:$PATH KREW_ROOT=$PWD/krew KREW_DEFAULT_INDEX_URI=$PWD/index
mkdir kubectl-ichor_{linux,darwin,windows}_{amd64,arm64}
# Only the Linux binaries are run.
for folder in kubectl-ichor_linux_*; do cp "$(command -v kubectl-ichor)" "$folder/"; done
for folder in kubectl-ichor_darwin_*; do echo "$folder" >"$folder/kubectl-ichor"; done
for folder in kubectl-ichor_windows_*; do echo "$folder" >"$folder/kubectl-ichor.exe"; done
"$root/krew/package.sh" .

git init --quiet index
mkdir index/plugins
# submit VERSION
submit() {
  sed "s|https://github.com/maesh-dev/ichor/releases/download|$releases|; s/^  version: .*/  version: $1/" krew.yaml >index/plugins/ichor.yaml
  git -C index add .
  git -C index -c user.name=ichor -c user.email=ichor@localhost commit --quiet --message "ichor $1"
}
submit v0.0.1
# krew's index requires that a manifest installs the plugin on every platform.
validate-krew-manifest -manifest index/plugins/ichor.yaml

kubectl krew install ichor
krew/bin/kubectl-ichor version --client
submit v0.0.2
kubectl krew upgrade ichor
readlink krew/bin/kubectl-ichor | grep /v0.0.2/
krew/bin/kubectl-ichor version --client
kubectl krew uninstall ichor
[ ! -e krew/bin/kubectl-ichor ]
