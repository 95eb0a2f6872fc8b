#!/usr/bin/env bash
# Builds the programs of the demo and the quickstart in the shortest time.
# shellcheck source=deploy/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/../../deploy/lib.sh"
cd "$root"

echo "Building the agent, the plugin and a simulated cluster. The first build takes 7 to 10 minutes on two cores."
[ "$(uname -s)" = Linux ] || die "nothing was built, because the simulated cluster requires Linux"
require_compilers
has git || die "nothing was built, because git is not installed. On Debian or Ubuntu, run: apt-get install git"
tests/support/go/build.sh control-plane >/dev/null

# A separate profile would have its own directory, and `make test` would compile the macros and
# build scripts again. `--workspace` would enable the feature `real` of the test bed.
CARGO_PROFILE_DEV_OPT_LEVEL=0 CARGO_INCREMENTAL=0 "$cargo" build --locked \
  --package ichor-agent --package kubectl-ichor --package ichor-tests \
  --bin ichor-agent --bin kubectl-ichor --bin demo --bin playground
