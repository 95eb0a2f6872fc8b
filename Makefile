# What a person types. `make test` is what CI runs; `make proof` holds what takes longer.

SHELL := bash
CARGO ?= cargo
TEST_FLAGS ?=

.PHONY: help test fmt lint deny unit quick demo proof real-talos real-talos-metal bench crds control-plane gitops install image package install-test

help:
	@echo "make demo     the tour: a control plane is removed on loopback, step by step"
	@echo "make test     format, lints, licences, advisories, every test"
	@echo "make proof    what is too long for that: the whole fault matrices, Gitea, Argo CD and Flux themselves"
	@echo "make real-talos  the simulator and the agent against real Talos control planes (as root)"
	@echo "make bench    ratios against kubectl, printed as a table"
	@echo "make image    the agent's image, an archive for docker, podman and skopeo; needs none of them"
	@echo "make package  install.yaml and the Helm chart"
	@echo "make install  kubectl-ichor into ~/.cargo/bin (or CARGO_INSTALL_ROOT)"

# Downloaded or built once, kept outside the checkout.
control-plane:
	@tests/go/build.sh control-plane > /dev/null

# What `make proof` needs beyond that; what is missing for it is named.
gitops:
	@command -v redis-server > /dev/null || { echo "error: redis-server is not installed: Argo CD keeps its cache in Redis"; exit 1; }
	@command -v git > /dev/null || { echo "error: git is not installed: Gitea and Argo CD work with it"; exit 1; }
	@for part in gitea argocd flux; do tests/go/build-gitops.sh $$part > /dev/null || exit 1; done

test: control-plane fmt lint deny unit

fmt:
	$(CARGO) fmt --all --check

lint:
	$(CARGO) clippy --workspace --all-targets --locked -- -D warnings

# tests/tests/dependencies.rs holds the same bans and licences over `cargo metadata`.
# Advisories need their database, which comes from a Git host.
deny:
	@if ! command -v cargo-deny > /dev/null; then \
		echo "cargo-deny is not installed: advisories are not checked, bans and licences by tests/tests/dependencies.rs"; \
	else \
		cargo deny --all-features check bans licenses sources || exit 1; \
		if timeout 60 cargo deny --all-features fetch db > /dev/null 2>&1; \
		then cargo deny --all-features check --disable-fetch advisories; \
		else echo "advisories are not checked: their database cannot be fetched here"; fi; \
	fi

# Always the whole workspace: with a part of it, cargo gives the dependencies other
# features and builds them, and what stands on them, a second time.
PROGRAMS := $(CARGO) build --workspace --locked --bins
TESTS := $(CARGO) test --workspace --locked
binaries = $(basename $(notdir $(wildcard $1/*.rs))) $(notdir $(patsubst %/main.rs,%,$(wildcard $1/*/main.rs)))
E2E := $(call binaries,tests/tests)
# The longest first.
LONG := faults removal_drain removal removal_machine sim together identity
E2E := $(LONG) $(filter-out $(LONG),$(E2E))
QUICK := $(sort $(foreach dir,$(filter-out tests/tests,$(wildcard */tests crates/*/tests)),$(call binaries,$(dir))))

# The end-to-end tests mostly wait for something, so two of their binaries run at a time,
# and beside them what computes.
unit:
	$(PROGRAMS)
	$(TESTS) --tests --no-run
	$(MAKE) --no-print-directory --jobs=2 --keep-going --output-sync=target quick $(E2E:%=e2e-%)

quick:
	$(TESTS) --lib --bins $(QUICK:%=--test %) $(TEST_FLAGS)
	$(TESTS) --doc $(TEST_FLAGS)

# One binary of the end-to-end tests: make e2e-removal
e2e-%:
	$(TESTS) --test $* $(TEST_FLAGS)

demo: control-plane
	$(PROGRAMS)
	target/debug/demo

# The tests that are marked so, the longest first.
MARKED := $(shell grep -rhA3 '\#\[ignore = "make proof' --include='*.rs' tests plugin webhook agent crates \
	| sed -n 's/^.*fn \([a-z0-9_]*\).*/\1/p')
PROOFS := $(filter the_whole_matrix%,$(MARKED)) $(filter-out the_whole_matrix%,$(MARKED))

# Two at a time, since the longest mostly wait. Each says how many of what it ran and how
# many failed; at the end they are told together.
proof: control-plane gitops
	$(PROGRAMS)
	$(TESTS) --tests --no-run
	@rm -rf target/proof; mkdir -p target/proof
	@$(MAKE) --no-print-directory --jobs=2 --keep-going $(PROOFS:%=proof-%); failed=$$?; \
	echo; grep -oh 'proof: .*' target/proof/*.log; exit $$failed

# One of them. A name that no test has is a failure.
PROOF_OF := --tests
proof-%:
	@echo "$$(date +%T) $*"; mkdir -p target/proof; log=target/proof/$*.log; \
	if $(TESTS) $(PROOF_OF) -- --ignored --nocapture --test-threads=1 $* > $$log 2>&1 \
		&& grep -q '^test result: ok\. [1-9]' $$log; \
	then echo "$$(date +%T) $*: passed"; \
	else tail -n 100 $$log; echo "$$(date +%T) $*: FAILED, all it said is in $$log"; exit 1; fi

include tests/cluster.mk

# Against the very programs that ship: without fail points, optimised.
bench: control-plane
	$(CARGO) build --release --locked -p ichor-agent -p kubectl-ichor -p ichor-tests --no-default-features \
		--bin ichor-agent --bin kubectl-ichor --bin bench
	ICHOR_AGENT=$(CURDIR)/target/release/ichor-agent KUBECTL_ICHOR=$(CURDIR)/target/release/kubectl-ichor \
		target/release/bench all

crds:
	UPDATE=1 $(CARGO) test --locked -p ichor-api --test crds

install:
	$(CARGO) install --locked --path plugin

image:
	@deploy/image.sh

package:
	@deploy/package.sh

# The shipped image, file and chart on a fresh control plane, as an administrator would.
INSTALLING := $(shell grep -A3 'make proof' tests/tests/extended/install.rs | sed -n 's/^fn \([a-z0-9_]*\).*/\1/p')
install-test: control-plane
	$(PROGRAMS)
	$(TESTS) --test install --no-run
	@$(MAKE) --no-print-directory --keep-going PROOF_OF='--test install' $(INSTALLING:%=proof-%); failed=$$?; \
	grep -h 'proof: ' $(INSTALLING:%=target/proof/%.log); exit $$failed
