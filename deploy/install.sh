#!/usr/bin/env bash
# Installs the plugin, and ichor-agent for restoring etcd. Two runs of `cargo install` would compile
# the shared crates twice.
# shellcheck source=deploy/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
cd "$root"
bin=${CARGO_INSTALL_ROOT:-${CARGO_HOME:-$HOME/.cargo}}/bin

echo "Building kubectl-ichor and ichor-agent for $bin. The first build takes about 7 minutes on two cores."
require_compilers
{ mkdir -p "$bin" && [ -w "$bin" ]; } 2>/dev/null ||
  die "nothing was built, because $bin is not writable. To use another directory, run: make install CARGO_INSTALL_ROOT=\$HOME/.local"

"$cargo" build --profile workstation --locked --package kubectl-ichor --package ichor-agent
install "$target_dir/workstation/kubectl-ichor" "$target_dir/workstation/ichor-agent" "$bin/"
echo "Installed kubectl-ichor and ichor-agent in $bin."
[ "$(command -v kubectl-ichor)" -ef "$bin/kubectl-ichor" ] ||
  echo "Warning: kubectl does not find this plugin. Run: export PATH=\"$bin:\$PATH\"" >&2
