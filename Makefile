# `make test` runs on every change. `make proof` runs the slower tests on a schedule and before a release.

SHELL := bash
.SHELLFLAGS := -o pipefail -c
CARGO ?= cargo
# Runs only the tests whose names contain this text: make e2e FILTER=reboot::
FILTER ?=
# Options for the test harness: make e2e TEST_FLAGS=--nocapture
TEST_FLAGS ?=
# The shards to run, instead of all: make proof SHARDS='backups manual'
SHARDS ?=

# The demo and the tests run the printed kubectl commands, even where the flux program is installed.
export ICHOR_FLUX := none

# Shortens the build of the tests.
test build programs unit talos-api contract simulation e2e variants real proof crds generate: export RUSTC_WRAPPER ?= $(CURDIR)/.ci/rustc.sh

.PHONY: help test fmt lint deny programs build unit talos-api contract simulation e2e variants real playground demo proof proof-status bench crds generate control-plane gitops install deploy push dist image package install-test
# The test tiers must not compete for the CPU.
.NOTPARALLEL:

help:
	@echo "make demo          Replace a control plane, override Git and upgrade, in a local test cluster"
	@echo "make playground    Build that cluster for manual use (see docs/quickstart.md)"
	@echo "make test          Run formatting checks, lints, and the tiers unit, talos-api, contract, simulation and e2e"
	@echo "make TIER          Run one of those tiers, or variants or real. FILTER=TEXT selects tests by name"
	@echo "                   For the simulation, CASE=NAME runs one case, and ICHOR_SEED=NUMBER selects the seed"
	@echo "make proof         Run the long tests, including real Argo CD, Flux and Talos (as root; takes hours)"
	@echo "                   SHARDS='NAME...' selects shards, and SHARDS=required those for a release"
	@echo "make proof-status  List the shards of make proof, and when each last passed"
	@echo "make deny          Check security advisories and licenses (requires cargo-deny)"
	@echo "make cluster-test  Test Ichor as pods in a real Talos cluster (as root)"
	@echo "make cluster       Start that cluster for manual use (as root)"
	@echo "make real-talos    Test the simulator and the agent against real Talos (as root)"
	@echo "make bench         Run the benchmarks and print their ratios to kubectl"
	@echo "make bench-upgrade Measure what clients notice of an upgrade of real Talos (as root)"
	@echo "make generate      Regenerate the CRDs, the JSON schemas, the chart's files and docs/reference"
	@echo "make image         Build the agent's image archive"
	@echo "make package       Build install.yaml and the Helm chart"
	@echo "make install       Install kubectl-ichor and ichor-agent in ~/.cargo/bin (or CARGO_INSTALL_ROOT)"
	@echo "make deploy        Build the image, push it as IMAGE=REGISTRY/NAME, and install Ichor in the current context"
	@echo "make push          Only build and push that image"
	@echo "make dist          Build the release artifacts in target/dist"

# Downloaded or built once, kept outside the checkout.
control-plane:
	@tests/support/go/build.sh control-plane > /dev/null

# Builds Gitea, Argo CD and Flux.
gitops:
	@tests/support/prerequisites.sh check gitops
	@command -v git > /dev/null || { echo "error: git is not installed: Gitea and Argo CD work with it"; exit 1; }
	@for part in gitea argocd flux; do tests/support/go/build-gitops.sh $$part > /dev/null || exit 1; done

# The simulation runs in virtual time, so it can use the CPU while the other tiers wait.
test:
	@.ci/prerequisites.sh
	@MAKE="$(MAKE)" .ci/tiers.sh fmt lint build +simulation unit talos-api contract e2e

fmt:
	$(CARGO) fmt --all --check

lint:
	.ci/lint-scripts.sh
	$(CARGO) clippy --workspace --all-targets --locked -- -D warnings

# Not part of `make test`, because the advisory database comes from a Git host.
# tests/repository/dependencies.rs checks bans and licenses without it.
deny:
	@command -v cargo-deny > /dev/null || { echo "error: cargo-deny is not installed. Run: cargo install --locked cargo-deny"; exit 1; }
	$(CARGO) deny --all-features check

# Always select the whole workspace. For a subset, cargo resolves different features and
# builds the dependencies again.
PROGRAMS := $(CARGO) build --workspace --locked --bin ichor-agent --bin kubectl-ichor
TESTS := $(CARGO) test --workspace --locked
# Binaries named *_proof belong to `make proof`.
CRATE_TESTS := $(filter-out %_proof.rs,$(wildcard $(foreach dir,agent plugin webhook crates/* tests/tools/bench,$(dir)/tests/*.rs $(dir)/tests/*/main.rs)))
UNIT := --lib --bins --test repository $(addprefix --test ,$(basename $(notdir $(CRATE_TESTS:/main.rs=))))
WITH_PROGRAMS := ICHOR_AGENT="$(CURDIR)/target/debug/ichor-agent" KUBECTL_ICHOR="$(CURDIR)/target/debug/kubectl-ichor"
TIMES := $(CURDIR)/target/e2e-times.txt
STARTS := $(CURDIR)/target/e2e-beds.txt

# Fails if no test ran, and hides the harness's warning about tests that are queued for a bed.
REPORT := 2>&1 | .ci/test-report.sh

# Naming a test selects the tests' features, so that the workspace is not compiled twice.
programs: control-plane
	@for program in conformance etcdutl; do tests/support/go/build.sh $$program > /dev/null || exit 1; done
	$(PROGRAMS) --test crds

# Compiles all tiers together, which keeps every core busy.
build:
	$(TESTS) --no-run $(UNIT) --test talos-api --test contract --test simulation --test e2e
	@$(MAKE) --no-print-directory programs

unit:
	$(TESTS) --no-fail-fast $(UNIT) -- --test-threads=6 $(FILTER) $(TEST_FLAGS) $(REPORT)
	$(TESTS) --doc -- $(FILTER)

talos-api: control-plane
	@tests/support/go/build.sh conformance > /dev/null
	$(TESTS) --test talos-api -- --test-threads=6 $(FILTER) $(TEST_FLAGS) $(REPORT)

# Each simulation would otherwise return its memory to the system, and the next one fetch it again.
simulation: export MIMALLOC_PURGE_DELAY := -1

# The agent in virtual time. To run one case: make simulation CASE=NAME
simulation:
	ICHOR_CASE="$(CASE)" ICHOR_JOURNALS="$(if $(ICHOR_JOURNALS),$$(realpath -m "$$ICHOR_JOURNALS"))" \
		$(TESTS) --test simulation -- $(if $(CASE),sample_ --nocapture) $(FILTER) $(TEST_FLAGS) $(REPORT)

contract: control-plane
	$(TESTS) --test contract -- $(TEST_FLAGS) $(REPORT)

# These settings trade memory for less garbage collection in the API servers and kubectl.
e2e variants proof: export GOGC := 400
e2e variants proof: export GOMEMLIMIT := 800MiB

e2e: export ICHOR_BEDS ?= 4

# Every test gets a thread, and tests/support/bed/src/shared.rs runs ICHOR_BEDS of them at a time.
# Among so many processes, the idle threads of a Go program only cost time.
e2e variants: programs
	@: > "$(TIMES)"; : > "$(STARTS)"
	$(WITH_PROGRAMS) GOMAXPROCS=1 ICHOR_TEST_TIMES="$(TIMES)" ICHOR_BED_STARTS="$(STARTS)" \
		$(TESTS) --test $@ -- --test-threads=1000 $(FILTER) $(TEST_FLAGS) $(REPORT)
	@echo "Slowest tests (see $(TIMES)):"; sort -rn "$(TIMES)" | sed -n 1,5p
	@[ $@ != e2e ] || [ "$$(wc -l < "$(STARTS)")" -le 4 ] || { cat "$(STARTS)"; \
		echo "error: these tests started more than four clusters. Use one from tests/e2e/beds.rs"; exit 1; }

# tests/real/cluster.mk runs the tests that need real Talos nodes.
REAL := $(WITH_PROGRAMS) $(TESTS) --test real -- --nocapture --test-threads=1 --skip real_talos:: --skip cluster::
real: programs gitops
	$(REAL) $(FILTER) $(REPORT)

playground:
	@tests/tools/build-playground.sh

demo: playground
	target/debug/demo

proof:
	@CARGO="$(CARGO)" tests/tools/proof/run.sh run $(SHARDS)

proof-status:
	@tests/tools/proof/run.sh status

include tests/real/cluster.mk

# Measures release builds, which have no fail points.
bench: control-plane
	$(CARGO) build --release --locked -p ichor-agent -p kubectl-ichor -p ichor-bench \
		--bin ichor-agent --bin kubectl-ichor --bin bench
	ICHOR_AGENT=$(CURDIR)/target/release/ichor-agent KUBECTL_ICHOR=$(CURDIR)/target/release/kubectl-ichor \
		target/release/bench all

crds:
	UPDATE=1 $(TESTS) --test crds

GENERATORS := reference_is_current reference_page_is_current the_charts_files_are_current the_schema_files_are_current
generate: crds
	UPDATE=1 $(TESTS) $(UNIT) --test e2e -- $(GENERATORS)

install:
	@deploy/install.sh

deploy push:
	@deploy/deploy.sh $@

dist:
	@deploy/dist.sh $(PARTS)

image:
	@deploy/image.sh

package:
	@deploy/package.sh

# The shipped image, file and chart on a fresh control plane, as an administrator would.
install-test: programs
	$(REAL) install:: $(REPORT)
