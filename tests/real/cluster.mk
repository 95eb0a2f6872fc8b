# The tests that run real Talos nodes. They need root, and keep their logs in target/lab.

.PHONY: lab lab-talos lab-lint lab-release cluster cluster-test bench-upgrade real-talos real-talos-metal

# The most clusters that `make cluster-test` runs at a time. The number of cores also limits them.
CLUSTER_JOBS ?= 16
# An existing archive from `make image`. By default, the image is built.
CLUSTER_IMAGE ?=
# The number of control planes for `make cluster`.
CLUSTER_NODES ?= 3
# More options for `make cluster`: --workers N, --cilium, and --previous for Talos 1.13 with Kubernetes 1.33.
CLUSTER_FLAGS ?=

LAB := $(CURDIR)/target/lab
LAB_TESTS := $(WITH_PROGRAMS) $(TESTS) --test real -- --nocapture --test-threads=1
WITH_CLUSTER := source tests/support/go/cluster-env.sh &&
WITH_CILIUM := ICHOR_CILIUM=$$(tests/support/go/build-cilium.sh) && export ICHOR_CILIUM &&
WITH_LONGHORN := ICHOR_LONGHORN=$$(tests/support/go/build-longhorn.sh) && export ICHOR_LONGHORN &&

# Checks the host before anything is built.
lab:
	@tests/support/go/talos/enter.sh

lab-talos: lab
	@tests/support/go/build-talos.sh > /dev/null

# `make lint` skips the packages that import Talos or CoreDNS, because it would have to compile them.
lab-lint: lab-talos
	cd tests/support/go/talos && CGO_ENABLED=0 go vet -trimpath -tags tcell_minimal,grpcnotrace ./lab ./talosctl
	$(WITH_CLUSTER) cd tests/support/go/addons && CGO_ENABLED=0 go vet -trimpath ./coredns

lab-release: lab-talos
	$(PROGRAMS) --bin cluster --test real
	PATH="$$(tests/support/go/build-cluster.sh)/bin:$$PATH" tests/support/go/talos/release.sh "$(LAB)/release" $(CLUSTER_IMAGE)

cluster: lab-release
	$(WITH_CLUSTER) $(if $(filter --cilium,$(CLUSTER_FLAGS)),$(WITH_CILIUM)) target/debug/cluster $(CLUSTER_NODES) $(CLUSTER_FLAGS)

cluster-test: lab-lint lab-release
	$(WITH_CLUSTER) $(if $(filter cilium%,$(or $(FILTER),cilium)),$(WITH_CILIUM)) $(if $(filter longhorn%,$(or $(FILTER),longhorn)),$(WITH_LONGHORN)) $(TESTS) --test real -- --nocapture --test-threads=$(CLUSTER_JOBS) cluster::$(FILTER) $(REPORT)
	@sed -n 's/^proof:/ /p' "$(LAB)"/cluster-$(subst ::,-,$(FILTER))*/transcript.txt

# Prints the pauses of each client and the duration of each step. UPDATE=1 rewrites the chart in the
# manual, and ICHOR_EXAMPLE_PATCH=1 first runs `config add-patch api-server-shutdown`.
bench-upgrade:
	@$(MAKE) --no-print-directory cluster-test FILTER=talos_upgrade::one_commit

real-talos: lab-talos programs
	$(LAB_TESTS) real_talos::$(FILTER) --skip real_talos::metal:: $(REPORT)

# A machine in an emulator, which can also reboot and wipe itself.
real-talos-metal: lab programs
	image=$$(tests/support/go/build-talos-metal.sh) && installers=$$(tests/support/go/build-talos-installers.sh) && \
		ICHOR_TALOS_METAL=$$image ICHOR_TALOS_INSTALLERS=$$installers $(LAB_TESTS) real_talos::metal::$(FILTER) $(REPORT)
