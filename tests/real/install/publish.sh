# shellcheck shell=bash disable=SC2154
# Publishes a release to a registry and a file server on loopback. The registry needs a password for
# every request. GitHub and Sigstore have stand-ins, and the programs of other platforms are text files.
mkdir stand-ins dist served
cat >stand-ins/gh <<'SCRIPT'
#!/usr/bin/env bash
set -eu
[ "$1 $2" = 'release create' ]
releases=$SERVED/maesh-dev/ichor/releases
mkdir -p "$releases"/{latest/download,download/"$3"}
for word in "${@:4}"; do
  [[ $word == --* ]] || for folder in latest/download "download/$3"; do cp "$word" "$releases/$folder/"; done
done
SCRIPT
cat >stand-ins/cosign <<'SCRIPT'
#!/usr/bin/env bash
skopeo inspect --raw "docker://${*: -1}" >/dev/null && echo "$1 ${*: -1}" >>"$SERVED/signed"
SCRIPT
cat >stand-ins/syft <<'SCRIPT'
#!/usr/bin/env bash
skopeo inspect "docker://${2#registry:}" >"${4#*=}"
SCRIPT
chmod +x stand-ins/*

cp "$root/target/image/ichor-agent_linux_amd64.tar" dist/image_linux_amd64.tar
mkdir -p other/{target/aarch64-unknown-linux-gnu/release,lib/rustlib/aarch64-unknown-linux-gnu/lib,bin}
cp -R "$root/deploy" "$root/Cargo.toml" other/
echo program >other/target/aarch64-unknown-linux-gnu/release/ichor-agent
for tool in rustc cargo aarch64-linux-gnu-gcc; do printf '#!/bin/sh\necho %s\n' "$PWD/other" >other/bin/$tool; chmod +x other/bin/$tool; done
PATH=$PWD/other/bin:$PATH CARGO_TARGET_DIR='' other/deploy/image.sh arm64
cp other/target/image/ichor-agent_linux_arm64.tar dist/image_linux_arm64.tar
for platform in {linux,darwin,windows}_{amd64,arm64}; do
  folder=dist/kubectl-ichor_$platform
  mkdir "$folder"
  case $platform in
  # The workflow's artifacts lose their modes.
  linux_amd64) for program in "$KUBECTL_ICHOR" "$ICHOR_AGENT"; do strip -o "$folder/${program##*/}" "$program"; done; chmod 644 "$folder"/* ;;
  windows_*) echo program >"$folder/kubectl-ichor.exe" ;;
  *) echo program | tee "$folder/kubectl-ichor" >"$folder/ichor-agent" ;;
  esac
done
DIST=$PWD/dist "$root/deploy/dist.sh" packages

publish() { PATH=$PWD/stand-ins:$PATH SERVED=$PWD/served GITHUB_ACTOR=ichor GH_TOKEN=${TOKEN:-secret} "$root/deploy/publish.sh" "$@" dist; }
refused() { if publish "$1" 2>said; then exit 1; fi; grep "$2" said; [ -z "$(ls served)" ]; }
refused v0.0.1 'Cargo.toml has the version'
TOKEN=wrong refused "$tag" 'invalid username/password'
GITHUB_REPOSITORY=fork/ichor refused "$tag" 'another version or destination'
publish "$tag"
publish "$tag"

(cd served/maesh-dev/ichor/releases/latest/download && sha256sum --check SHA256SUMS)
[ "$(sort -u served/signed | sed 's/@.*//' | xargs)" = "attest $RELEASE_REGISTRY/maesh-dev/ichor-agent sign $RELEASE_REGISTRY/maesh-dev/charts/ichor sign $RELEASE_REGISTRY/maesh-dev/ichor-agent" ]
skopeo login "$RELEASE_REGISTRY" --username ichor --password secret
image=docker://$RELEASE_REGISTRY/maesh-dev/ichor-agent:$tag
[ "$(skopeo inspect --override-arch arm64 --format '{{.Architecture}}' "$image")" = arm64 ]
skopeo copy "$image" docker-archive:pulled.tar
