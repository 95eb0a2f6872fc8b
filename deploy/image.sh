#!/usr/bin/env bash
# Builds the agent image as an archive for `docker load`, `podman load` or skopeo
# (`oci-archive:FILE`). The image contains the agent, the builder's CA certificates and a user entry.
# The build is reproducible, given the same sources, toolchain and certificates.
#
# Usage: image.sh                       build for those of amd64 and arm64 that this host can
#        image.sh ARCH...               build for these architectures
#        image.sh check ARCH...         print the missing prerequisites
#        image.sh files ARCH DIRECTORY  write only the image's files, for the Dockerfile
#        image.sh debug ARCH            pack this host's debug agent, which has the switches for tests
# shellcheck source=deploy/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
cd "$root"
# `cargo test` sets these variables, and a different value would rebuild ring.
unset CARGO_MANIFEST_DIR "${!CARGO_PKG_@}"
name=$release_image:v$version
for certificates in "${SSL_CERT_FILE:-}" /etc/ssl/certs/ca-certificates.crt /etc/pki/tls/certs/ca-bundle.crt /etc/ssl/cert.pem; do
  [ ! -f "$certificates" ] || break
done

has_target() { has rustc && [ -d "$(rustc --print sysroot)/lib/rustlib/$1/lib" ]; }

# choose ARCH: sets $cpu and $builder, or sets $lacks and fails.
choose() {
  case $1 in
  amd64) cpu=x86_64 ;;
  arm64) cpu=aarch64 ;;
  *) lacks="the agent runs only on amd64 and arm64"; return 1 ;;
  esac
  if has_target $cpu-unknown-linux-gnu && { has $cpu-linux-gnu-gcc || { [ "$(uname -sm)" = "Linux $cpu" ] && has cc; }; }; then
    builder=cargo
  elif has_target $cpu-unknown-linux-musl && has cargo-zigbuild && has zig; then
    builder=zig
  elif has_docker; then
    builder=docker
  else
    lacks="no compiler for Linux on $1 is available. Start Docker, or install zig and cargo-zigbuild and run: rustup target add $cpu-unknown-linux-musl"
    return 1
  fi
}

# files ARCH FOLDER: builds the agent, and writes the image's files to FOLDER.
files() {
  local target=$cpu-unknown-linux-gnu build=build flags linker crates auditable=
  rm -rf "$2"
  # A static binary can resolve names: DNS and /etc/hosts are built into glibc since 2.34.
  flags=-Ctarget-feature=+crt-static
  case $builder in
  docker) docker buildx build --platform "linux/$1" --output "type=local,dest=$2" .; return ;;
  # Zig cannot link glibc statically.
  zig) target=$cpu-unknown-linux-musl build=zigbuild ;;
  cargo)
    if linker=$(command -v "$cpu-linux-gnu-gcc"); then flags+=$'\x1f'-Clinker=$linker; fi
    # cargo-auditable embeds the list of crates, which image scanners read.
    auditable=$(command -v cargo-auditable) || true
    ;;
  esac
  # Panic messages contain source paths, which differ between hosts.
  cargo fetch --locked --target "$target"
  for crates in "${CARGO_HOME:-$HOME/.cargo}"/registry/src/*; do flags+=$'\x1f'--remap-path-prefix=$crates=/crates; done
  CARGO_ENCODED_RUSTFLAGS=$flags$'\x1f'--remap-path-prefix=$PWD=/ichor \
    cargo ${auditable:+auditable} $build --release --locked --target "$target" --package ichor-agent --no-default-features
  system_files "$2"
  cp "$target_dir/$target/release/ichor-agent" "$2/"
}

system_files() {
  mkdir -p "$1/etc/ssl/certs"
  cp "$certificates" "$1/etc/ssl/certs/ca-certificates.crt"
  printf 'ichor:x:65532:65532::/:/ichor-agent\n' >"$1/etc/passwd"
}

debug_files() {
  rm -rf "$2"
  system_files "$2"
  strip -o "$2/ichor-agent" "$target_dir/debug/ichor-agent"
  ldd "$2/ichor-agent" | grep -o '/[^ ]*' | xargs -I {} install -D {} "$2{}"
}

# blob TYPE FILE: stores FILE under its digest. Sets $digest, and $blob to its descriptor.
blob() {
  digest=$(sha256 "$2")
  blob='"mediaType":"application/vnd.oci.image.'$1'","digest":"sha256:'$digest'","size":'$(size "$2")
  mv "$2" "$layout/blobs/sha256/$digest"
}

# image ARCH [FILES ARCHIVE]: FILES is the function that writes the image's files.
image() {
  local layout=target/image/$1 archive=${3:-target/image/ichor-agent_linux_$1.tar} digest blob config layers
  "${2:-files}" "$1" "$layout/files"
  rm -rf "$layout"/{blobs,*.json}; mkdir "$layout/blobs"{,/sha256}
  pack "$layout/files" >"$layout/layer"
  rm -r "$layout/files"
  cat >"$layout/config" <<JSON
{"architecture":"$1","os":"linux","created":"1970-01-01T00:00:00Z",
"config":{"User":"65532:65532","Entrypoint":["/ichor-agent"],"Labels":{"org.opencontainers.image.source":"https://github.com/$repository"}},
"rootfs":{"type":"layers","diff_ids":["sha256:$(sha256 "$layout/layer")"]}}
JSON
  gzip -n -9 "$layout/layer"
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
  echo "$name linux/$1, $(($(size "$archive") / 1000)) kB: $archive"
}

case ${1:-} in
files)
  choose "$2" || die "$lacks"
  files "$2" "$3"
  ;;
debug) image "$2" debug_files target/image/debug.tar ;;
check)
  shift
  for architecture; do choose "$architecture" || echo "$lacks"; done
  ;;
"")
  built=
  for architecture in amd64 arm64; do
    rm -f target/image/ichor-agent_linux_$architecture.tar
    if choose $architecture; then image $architecture; built=yes; else echo "skipping the image for $architecture: $lacks" >&2; fi
  done
  [ -n "$built" ] || die "no image was built"
  ;;
*)
  for architecture; do
    choose "$architecture" || die "cannot build the image for $architecture: $lacks"
    image "$architecture"
  done
  ;;
esac
