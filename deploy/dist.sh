#!/usr/bin/env bash
# Builds the release artifacts in $DIST, by default target/dist.
#
# Usage: dist.sh [PART...]      (default: all three, in an empty directory)
#   programs   the plugin and ichor-agent, for this host or the Rust target $TARGET
#   images     the agent's images, for $ARCHITECTURES or all that this host can build
#   packages   the manifests, the chart, the programs' archives, krew.yaml and SHA256SUMS
# shellcheck source=deploy/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
cd "$root"
out=${DIST:-$root/target/dist}

programs() {
  local triple=${TARGET:-$(rustc -vV | sed -n 's/^host: //p')} platform suffix='' program
  set -- kubectl-ichor ichor-agent
  case $triple in
  *linux*) platform=linux ;;
  *darwin*) platform=darwin ;;
  *windows*) platform=windows suffix=.exe; set -- kubectl-ichor ;;
  *) die "no release has programs for $triple" ;;
  esac
  case $triple in
  x86_64-*) platform+=_amd64 ;;
  aarch64-*) platform+=_arm64 ;;
  *) die "no release has programs for $triple" ;;
  esac
  cargo build --release --locked ${TARGET:+--target "$TARGET"} --package "$1" ${2:+--package "$2"}
  mkdir -p "$out/kubectl-ichor_$platform"
  for program; do cp "$target_dir/${TARGET:-.}/release/$program$suffix" "$out/kubectl-ichor_$platform/"; done
}

images() {
  rm -f target/image/*.tar
  # shellcheck disable=SC2086
  deploy/image.sh ${ARCHITECTURES:-}
  for archive in target/image/*.tar; do cp "$archive" "$out/image_${archive##*/ichor-agent_}"; done
}

packages() (
  cd "$out"
  ls -d kubectl-ichor_*/ >/dev/null 2>&1 || die "there is no program to package. Run: make dist"
  "$root/deploy/package.sh" . >/dev/null
  "$root/krew/package.sh" . >/dev/null
  for file in *.*; do echo "$(sha256 "$file")  $file"; done | tee SHA256SUMS
)

if [ $# = 0 ]; then
  has kubectl || die "nothing was built, because kubectl is not installed"
  rm -rf "$out"
  set -- programs images packages
  lacks=$(deploy/image.sh check amd64 arm64)
  if [ $(($(echo "$lacks" | wc -l))) = 2 ]; then
    echo "skipping the images: $lacks" >&2
    set -- programs packages
  fi
fi
mkdir -p "$out"
for part; do
  case $part in
  programs) programs ;;
  images) images ;;
  packages) packages ;;
  *) die "unknown part $part: use programs, images or packages" ;;
  esac
done
