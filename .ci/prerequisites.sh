#!/usr/bin/env bash
# Announces `make test`, and fails before any compilation if a program is missing.
# shellcheck source=deploy/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/../deploy/lib.sh"

echo "Building and testing the whole workspace. On two cores, the first run takes about 40 minutes, and later runs about 15."
[ "$(uname -s)" = Linux ] || die "nothing was built, because the tests require Linux"
require_compilers
for tool in git go; do
  has $tool || die "nothing was built, because $tool is not installed. CONTRIBUTING.md lists the prerequisites"
done
