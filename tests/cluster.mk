# The tests that run real Talos nodes. They need root, and keep their logs in target/lab.

.PHONY: lab lab-release cluster cluster-test real-talos real-talos-metal

# How many clusters `make cluster-test` runs at a time.
CLUSTER_JOBS ?= 4
# An existing archive from `make image`. By default, the image is built.
CLUSTER_IMAGE ?=
# The number of control planes for `make cluster`.
CLUSTER_NODES ?= 3

LAB := $(CURDIR)/target/lab
LAB_TESTS := $(WITH_PROGRAMS) $(TESTS) --test extended -- --ignored --nocapture --test-threads=1
WITH_CLUSTER := ICHOR_KUBERNETES="$$(tests/go/build-cluster.sh)" ICHOR_RELEASE="$(LAB)/release"

# Checks the host before anything is built.
lab:
	@tests/go/talos/enter.sh

lab-release: lab
	@tests/go/build-cluster.sh > /dev/null
	@tests/go/build-talos.sh > /dev/null
	$(PROGRAMS)
	PATH="$$(tests/go/build-cluster.sh)/bin:$$PATH" tests/go/talos/release.sh "$(LAB)/release" $(CLUSTER_IMAGE)

cluster: lab-release
	$(WITH_CLUSTER) target/debug/cluster $(CLUSTER_NODES)

cluster-test: lab-release
	previous=$$(tests/go/build-cluster.sh 1.33.4) && ICHOR_PREVIOUS_KUBERNETES=$$previous \
	$(WITH_CLUSTER) $(TESTS) --test extended -- --ignored --nocapture --test-threads=$(CLUSTER_JOBS) cluster::$(FILTER) $(REPORT)
	@sed -n 's/^proof:/ /p' "$(LAB)"/cluster-$(subst ::,-,$(FILTER))*/transcript.txt

# `make lint` skips the packages that import Talos, because it would have to compile Talos.
real-talos: lab programs
	cd tests/go/talos && CGO_ENABLED=0 go vet -trimpath -tags tcell_minimal,grpcnotrace ./lab ./talosctl
	$(LAB_TESTS) real_talos::$(FILTER) --skip real_talos::metal:: $(REPORT)

# A machine in an emulator, which can also reboot and wipe itself. Not part of `make proof`.
real-talos-metal: lab programs
	image=$$(tests/go/build-talos-metal.sh) && installers=$$(tests/go/build-talos-installers.sh) && \
		ICHOR_TALOS_METAL=$$image ICHOR_TALOS_INSTALLERS=$$installers $(LAB_TESTS) real_talos::metal::$(FILTER) $(REPORT)
