#!/usr/bin/env bash
# Installs the plugin, and ichor-agent for restoring etcd. Two runs of `cargo install` would compile
# the shared crates twice.
# shellcheck source=deploy/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
cd "$root"
bin=${CARGO_INSTALL_ROOT:-${CARGO_HOME:-$HOME/.cargo}}/bin
{ has cargo && has cc; } || die "nothing was installed, because the build requires rustup and a C compiler"

cargo build --release --locked --package kubectl-ichor --package ichor-agent
mkdir -p "$bin"
install "$target_dir/release/kubectl-ichor" "$target_dir/release/ichor-agent" "$bin/"
echo "Installed kubectl-ichor and ichor-agent in $bin."
[ "$(command -v kubectl-ichor)" -ef "$bin/kubectl-ichor" ] ||
  echo "Warning: kubectl does not find this plugin. Run: export PATH=\"$bin:\$PATH\"" >&2
