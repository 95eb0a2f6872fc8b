# `make test` runs on every change. `make proof` runs the slower tests on a schedule and before a release.

SHELL := bash
.SHELLFLAGS := -o pipefail -c
CARGO ?= cargo
# Runs only the tests whose names contain this text: make e2e FILTER=reboot::
FILTER ?=
# Options for the test harness: make e2e TEST_FLAGS=--include-ignored
TEST_FLAGS ?=

.PHONY: help test fmt lint deny programs unit sim simulation e2e extended demo proof bench crds generate control-plane gitops install image package install-test
# The test tiers must not compete for the CPU.
.NOTPARALLEL:

help:
	@echo "make demo          Replace a control plane, override Git and upgrade, in a local test cluster"
	@echo "make test          Run formatting checks, lints, unit tests and the main end-to-end tests"
	@echo "make proof         Run the long tests, including real Argo CD, Flux and Talos (as root; takes hours)"
	@echo "make deny          Check security advisories and licenses (requires cargo-deny)"
	@echo "make cluster-test  Test Ichor as pods in a real Talos cluster (as root)"
	@echo "make cluster       Start that cluster for manual use (as root)"
	@echo "make real-talos    Test the simulator and the agent against real Talos (as root)"
	@echo "make bench         Run the benchmarks and print their ratios to kubectl"
	@echo "make generate      Regenerate the CRDs and docs/reference"
	@echo "make image         Build the agent's image archive, without a container engine"
	@echo "make package       Build install.yaml and the Helm chart"
	@echo "make install       Install kubectl-ichor in ~/.cargo/bin (or CARGO_INSTALL_ROOT)"

# Downloaded or built once, kept outside the checkout.
control-plane:
	@tests/go/build.sh control-plane > /dev/null

# What `make proof` needs beyond that; what is missing for it is named.
gitops:
	@command -v redis-server > /dev/null || { echo "error: redis-server is not installed: Argo CD keeps its cache in Redis"; exit 1; }
	@command -v git > /dev/null || { echo "error: git is not installed: Gitea and Argo CD work with it"; exit 1; }
	@for part in gitea argocd flux; do tests/go/build-gitops.sh $$part > /dev/null || exit 1; done

test: fmt lint unit sim simulation e2e

fmt:
	$(CARGO) fmt --all --check

lint:
	.ci/lint-scripts.sh
	$(CARGO) clippy --workspace --all-targets --locked -- -D warnings

# Not part of `make test`, because the advisory database comes from a Git host.
# tests/tests/sim/dependencies.rs checks bans and licenses without it.
deny:
	@command -v cargo-deny > /dev/null || { echo "error: cargo-deny is not installed. Run: cargo install --locked cargo-deny"; exit 1; }
	$(CARGO) deny --all-features check

# Always select the whole workspace. For a subset, cargo resolves different features and
# builds the dependencies again.
PROGRAMS := $(CARGO) build --workspace --locked --bins
TESTS := $(CARGO) test --workspace --locked
CRATE_TESTS := $(filter-out tests/%,$(wildcard $(foreach dir,* crates/*,$(dir)/tests/*.rs $(dir)/tests/*/main.rs)))
UNIT := --lib --bins $(addprefix --test ,$(basename $(notdir $(CRATE_TESTS:/main.rs=))))
PREBUILT := $(CURDIR)/target/debug/prebuilt
WITH_PROGRAMS := ICHOR_AGENT="$(PREBUILT)/ichor-agent" KUBECTL_ICHOR="$(PREBUILT)/kubectl-ichor"
TIMES := $(CURDIR)/target/e2e-times.txt

# Fails if no test ran, and hides the harness's warning about tests that are queued for a bed.
REPORT := 2>&1 | .ci/test-report.sh

# Tests use their own links to the programs, because one test rebuilds the agent with other features.
# Naming a test selects the tests' features, so that the workspace is not compiled twice.
programs: control-plane
	$(PROGRAMS) --test e2e
	@mkdir -p "$(PREBUILT)" && ln -f target/debug/{ichor-agent,kubectl-ichor} "$(PREBUILT)"

unit:
	$(TESTS) --no-fail-fast $(UNIT) -- $(FILTER) $(TEST_FLAGS) $(REPORT)
	$(TESTS) --doc -- $(FILTER)

sim: control-plane
	@tests/go/build.sh conformance > /dev/null
	$(TESTS) --test sim -- --test-threads=6 $(FILTER) $(TEST_FLAGS) $(REPORT)

# The agent in virtual time. To run one case: make simulation CASE=NAME
# The long tests are worth the time of an optimized build.
simulation: control-plane
	ICHOR_CASE="$(CASE)" $(TESTS) --test simulation $(if $(findstring ignored,$(TEST_FLAGS)),--profile simulation) \
		-- $(if $(CASE),sample_ --nocapture) $(FILTER) $(TEST_FLAGS) $(REPORT)

# Every test gets a thread, and tests/src/shared.rs runs ICHOR_BEDS of them at a time.
# The Go settings trade memory for less garbage collection in the API servers and kubectl.
e2e: export GOGC := 400
e2e: export GOMEMLIMIT := 800MiB
e2e: programs
	@tests/go/build.sh etcdutl > /dev/null
	@rm -f "$(TIMES)"; touch "$(TIMES)"
	$(WITH_PROGRAMS) ICHOR_TEST_TIMES="$(TIMES)" $(TESTS) --test e2e -- --test-threads=1000 $(FILTER) $(TEST_FLAGS) $(REPORT)
	@echo "Slowest tests (see $(TIMES)):"; sort -rn "$(TIMES)" | sed -n 1,5p

# tests/cluster.mk runs the tests that need real Talos nodes.
EXTENDED := $(WITH_PROGRAMS) $(TESTS) --test extended -- --include-ignored --nocapture --test-threads=1 --skip real_talos:: --skip cluster::
extended: programs gitops
	$(EXTENDED) $(FILTER) $(REPORT)

demo: control-plane
	$(PROGRAMS)
	target/debug/demo

# Runs one tier at a time and continues after a failure. Logs are in target/proof.
PROOF_TIERS ?= unit sim simulation e2e extended real-talos cluster-test
proof:
	@rm -rf target/proof; mkdir -p target/proof; failed=; \
	for tier in $(PROOF_TIERS); do \
		ICHOR_BEDS=$${ICHOR_BEDS:-2} $(MAKE) --no-print-directory $$tier TEST_FLAGS='--ignored --show-output' 2>&1 \
			| tee target/proof/$$tier.log || failed+=" $$tier"; \
	done; \
	echo; grep -h '^proof: ' $(PROOF_TIERS:%=target/proof/%.log); \
	[ -z "$$failed" ] || { echo "error: these tiers failed:$$failed"; exit 1; }

# Runs one ignored test in a process of its own: make proof-NAME
PROOF_OF := --tests
proof-%:
	@mkdir -p target/proof
	$(TESTS) $(PROOF_OF) -- --ignored --nocapture --test-threads=1 $* $(REPORT) | tee target/proof/$*.log

include tests/cluster.mk

# Against the very programs that ship: without fail points, optimised.
bench: control-plane
	$(CARGO) build --release --locked -p ichor-agent -p kubectl-ichor -p ichor-tests --no-default-features \
		--bin ichor-agent --bin kubectl-ichor --bin bench
	ICHOR_AGENT=$(CURDIR)/target/release/ichor-agent KUBECTL_ICHOR=$(CURDIR)/target/release/kubectl-ichor \
		target/release/bench all

crds:
	UPDATE=1 $(TESTS) --test crds

generate: crds
	UPDATE=1 $(TESTS) --test sim -- compatibility_table_is_current
	UPDATE=1 $(TESTS) $(UNIT) -- reference_is_current reference_page_is_current

install:
	$(CARGO) install --locked --path plugin

image:
	@deploy/image.sh

package:
	@deploy/package.sh

# The shipped image, file and chart on a fresh control plane, as an administrator would.
install-test: programs
	$(EXTENDED) install:: $(REPORT)
