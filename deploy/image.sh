#!/usr/bin/env bash
# Builds the agent image without a container runtime, as an archive for `docker load`, `podman load`
# or skopeo (`oci-archive:FILE`). The image contains the agent, this host's CA certificates and a
# user entry. The build is reproducible, given the same sources, toolchain and certificates.
#
# Usage: image.sh                  build for amd64 and arm64, if the toolchain supports them
#        image.sh amd64|arm64      build for one architecture
#        image.sh files DIRECTORY  write only the image's files, for the Dockerfile
set -euo pipefail
export LC_ALL=C
cd "$(dirname "${BASH_SOURCE[0]}")/.."
# `cargo test` sets these variables, and a different value would rebuild ring.
unset CARGO_MANIFEST_DIR "${!CARGO_PKG_@}"
name=ghcr.io/maesh-dev/ichor-agent:v$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -n 1)
certificates=${SSL_CERT_FILE:-/etc/ssl/certs/ca-certificates.crt}

die() { printf 'error: %s\n' "$*" >&2; exit 1; }

# files CPU FOLDER: builds the agent, and writes the image's files to FOLDER.
files() {
  local target=$1-unknown-linux-gnu flags linker crates auditable
  # A static binary can resolve names: DNS and /etc/hosts are built into glibc since 2.34.
  flags=-Ctarget-feature=+crt-static
  if linker=$(command -v "$1-linux-gnu-gcc"); then flags+=$'\x1f'-Clinker=$linker; fi
  # Panic messages contain source paths, which differ between hosts.
  cargo fetch --locked --target "$target"
  for crates in "${CARGO_HOME:-$HOME/.cargo}"/registry/src/*; do flags+=$'\x1f'--remap-path-prefix=$crates=/crates; done
  # cargo-auditable embeds the list of crates, which image scanners read.
  auditable=$(command -v cargo-auditable) || true
  CARGO_ENCODED_RUSTFLAGS=$flags$'\x1f'--remap-path-prefix=$PWD=/ichor \
    cargo ${auditable:+auditable} build --release --locked --target "$target" --package ichor-agent --no-default-features
  rm -rf "$2"
  install -D -m 755 "${CARGO_TARGET_DIR:-target}/$target/release/ichor-agent" "$2/ichor-agent"
  install -D -m 644 "$certificates" "$2/etc/ssl/certs/ca-certificates.crt"
  printf 'ichor:x:65532:65532::/:/ichor-agent\n' >"$2/etc/passwd"
}

# pack FOLDER: writes a tar archive with fixed times and owners.
pack() { (cd "$1" && tar --sort=name --format=ustar --mtime=@0 --owner=0 --group=0 --numeric-owner --mode=u=rwX,go=rX -c -- *); }

# blob TYPE FILE: stores FILE under its digest. Sets $digest, and $blob to its descriptor.
blob() {
  digest=$(sha256sum "$2" | cut -d ' ' -f 1)
  blob='"mediaType":"application/vnd.oci.image.'$1'","digest":"sha256:'$digest'","size":'$(stat -c %s "$2")
  mv "$2" "$layout/blobs/sha256/$digest"
}

image() {
  local layout=target/image/$1 archive=target/image/ichor-agent_linux_$1.tar digest blob config layers
  files "$2" "$layout/files"
  rm -rf "$layout"/{blobs,*.json}; mkdir "$layout/blobs"{,/sha256}
  pack "$layout/files" >"$layout/layer"
  rm -r "$layout/files"
  cat >"$layout/config" <<JSON
{"architecture":"$1","os":"linux","created":"1970-01-01T00:00:00Z",
"config":{"User":"65532:65532","Entrypoint":["/ichor-agent"],"Labels":{"org.opencontainers.image.source":"https://github.com/maesh-dev/ichor"}},
"rootfs":{"type":"layers","diff_ids":["sha256:$(sha256sum "$layout/layer" | cut -d ' ' -f 1)"]}}
JSON
  gzip -n9 "$layout/layer"
  blob layer.v1.tar+gzip "$layout/layer.gz"; layers=$blob
  # Docker reads this file unless it uses the containerd image store.
  printf '[{"RepoTags":["%s"],"Layers":["blobs/sha256/%s"],' "$name" "$digest" >"$layout/manifest.json"
  blob config.v1+json "$layout/config"; config=$blob
  printf '"Config":"blobs/sha256/%s"}]' "$digest" >>"$layout/manifest.json"
  printf '{"schemaVersion":2,"mediaType":"application/vnd.oci.image.manifest.v1+json","config":{%s},"layers":[{%s}]}' "$config" "$layers" >"$layout/manifest"
  blob manifest.v1+json "$layout/manifest"
  printf '{"schemaVersion":2,"manifests":[{%s,"platform":{"architecture":"%s","os":"linux"},"annotations":{"io.containerd.image.name":"%s","org.opencontainers.image.ref.name":"%s"}}]}' \
    "$blob" "$1" "$name" "${name#*:}" >"$layout/index.json"
  printf '{"imageLayoutVersion":"1.0.0"}' >"$layout/oci-layout"
  pack "$layout" >"$archive"
  rm -r "$layout"
  echo "$name linux/$1, $(($(stat -c %s "$archive") / 1000)) kB: $archive"
}

if [ "${1:-}" = files ]; then files "$(uname -m)" "$2"; exit; fi
for architecture in ${1:-amd64 arm64}; do
  case $architecture in
  amd64) cpu=x86_64 ;;
  arm64) cpu=aarch64 ;;
  *) die "unsupported architecture $architecture: use amd64 or arm64" ;;
  esac
  if [ ! -d "$(rustc --print sysroot)/lib/rustlib/$cpu-unknown-linux-gnu/lib" ]; then
    lacks="the Rust target is not installed. Run: rustup target add $cpu-unknown-linux-gnu"
  elif [ $cpu != "$(uname -m)" ] && ! command -v $cpu-linux-gnu-gcc >/dev/null; then
    lacks="the C cross-compiler is not installed. Run: apt-get install gcc-${cpu//_/-}-linux-gnu"
  else
    image "$architecture" $cpu
    continue
  fi
  [ -z "${1:-}" ] || die "cannot build the image for $architecture: $lacks"
  echo "skipping the image for $architecture: $lacks"
done
