# shellcheck shell=bash
# Builds the parts of the real cluster, and exports their locations. Source it in the checkout's root.

ICHOR_RELEASE=$PWD/target/lab/release
ICHOR_KUBERNETES=$(tests/support/go/build-cluster.sh) || return
ICHOR_PREVIOUS_KUBERNETES=$(tests/support/go/build-cluster.sh 1.33.4) || return
ICHOR_PREVIOUS_TALOS=$(tests/support/go/build-talos-release.sh 1.13) || return
ICHOR_ADDONS=$(tests/support/go/build-addons.sh) || return
export ICHOR_RELEASE ICHOR_KUBERNETES ICHOR_PREVIOUS_KUBERNETES ICHOR_PREVIOUS_TALOS ICHOR_ADDONS
