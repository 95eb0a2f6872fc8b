#!/usr/bin/env bash
# Builds a program for another platform, and prints a script that runs it on this host.
#
# Usage: build.sh arm64     the agent of the image, under qemu-user
#        build.sh windows   the plugin, under Wine
#        build.sh macos     only type-check both programs, because linking needs Apple's frameworks
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../../.."
tests/support/prerequisites.sh check cross
# `cargo test` sets these variables, and a different value would rebuild ring.
unset CARGO_MANIFEST_DIR "${!CARGO_PKG_@}"
built=${CARGO_TARGET_DIR:-$PWD/target}
work=$built/platforms
mkdir -p "$work"

add_target() {
  target=$1
  [ -d "$(rustc --print sysroot)/lib/rustlib/$target" ] || rustup target add "$target" >&2
}

# wrap NAME COMMAND: writes a script that passes its arguments to COMMAND.
wrap() {
  printf '#!/bin/sh\n%s "$@"\n' "$2" >"$work/$1.new"
  chmod +x "$work/$1.new"
  mv "$work/$1.new" "$work/$1"
  echo "$work/$1"
}

case ${1:-} in
arm64)
  add_target aarch64-unknown-linux-gnu
  deploy/image.sh files arm64 "$work/image" >&2
  # The processor of a Raspberry Pi 4, which lacks the later extensions.
  wrap ichor-agent "exec $(command -v qemu-aarch64) -cpu cortex-a72 '$work/image/ichor-agent'"
  ;;
windows)
  add_target x86_64-pc-windows-gnu
  CARGO_PROFILE_DEV_OPT_LEVEL=0 cargo build --locked --target "$target" --package kubectl-ichor
  # Rust's library imports this function, which Wine 8 lacks.
  x86_64-w64-mingw32-gcc -shared -o "$built/$target/debug/bcryptprimitives.dll" -x c - -lbcrypt <<'C'
#include <windows.h>
#include <bcrypt.h>
__declspec(dllexport) BOOL ProcessPrng(PBYTE bytes, SIZE_T count) {
  return BCRYPT_SUCCESS(BCryptGenRandom(NULL, bytes, count, BCRYPT_USE_SYSTEM_PREFERRED_RNG));
}
C
  # Without the overrides, Wine would download Mono and Gecko.
  wrap kubectl-ichor "WINEDEBUG=-all WINEPREFIX='$work/wine' WINEDLLOVERRIDES=mscoree,mshtml= exec /usr/lib/wine/wine64 '$built/$target/debug/kubectl-ichor.exe'"
  ;;
macos)
  add_target aarch64-apple-darwin
  # A check links nothing, so the C libraries only need to exist as empty objects. Only
  # Microsoft's compiler accepts -?.
  # shellcheck disable=SC2016 # The script expands these.
  compiler=$(wrap cc 'while [ $# -gt 0 ]; do case $1 in -o) : >"$2" ;; "-?") exit 1 ;; esac; shift; done; echo clang; :')
  CC_aarch64_apple_darwin=$compiler SDKROOT=/ \
    cargo check --locked --target "$target" --package kubectl-ichor --package ichor-agent
  ;;
*) echo "usage: build.sh arm64 | windows | macos" >&2; exit 2 ;;
esac
