# shellcheck shell=bash disable=SC2034
# Shared by the packaging scripts, which must work with the Bash 3.2 and the BSD tools of macOS.
set -euo pipefail
export LC_ALL=C
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
target_dir=${CARGO_TARGET_DIR:-$root/target}
cargo=${CARGO:-cargo}
version=$(sed -n 's/^version = "\(.*\)"/\1/p' "$root/Cargo.toml")
# A fork publishes under its own name.
repository=${GITHUB_REPOSITORY:-maesh-dev/ichor}
base_image=ghcr.io/maesh-dev/ichor-agent
release_url=${GITHUB_SERVER_URL:-https://github.com}/$repository/releases
release_image=${RELEASE_REGISTRY:-ghcr.io}/$(echo "${repository%/*}" | tr '[:upper:]' '[:lower:]')/ichor-agent

die() { printf 'error: %s\n' "$*" >&2; exit 1; }
has() { command -v "$1" >/dev/null; }
has_docker() { docker info >/dev/null 2>&1 && docker buildx version >/dev/null 2>&1; }
size() { echo $(($(wc -c <"$1"))); }

require_compilers() {
  has "$cargo" || die "nothing was built, because cargo is not installed. Install rustup: https://rustup.rs"
  has cc || die "nothing was built, because no C compiler is installed. On Debian or Ubuntu, run: apt-get install build-essential"
}

sha256() {
  if has sha256sum; then sha256sum <"$1"; else shasum -a 256 <"$1"; fi | cut -d ' ' -f 1
}

# pack DIRECTORY: writes a reproducible tar archive. Resets the times and modes in DIRECTORY.
pack() (
  cd "$1"
  chmod -R u=rwX,go=rX .
  TZ=UTC find . -exec touch -t 200001010000 {} +
  case $(tar --version) in
  *GNU*) set -- --owner=0 --group=0 ;;
  *) set -- --uid 0 --gid 0 ;;
  esac
  # Without the variable, macOS adds a file for each extended attribute.
  find . | sed -n 's|^\./||p' | sort | COPYFILE_DISABLE=1 tar -c -f - --format=ustar --numeric-owner "$@" --no-recursion -T -
)
