# What of it runs real Talos nodes. Where none can run it says why, and fails only with
# ICHOR_REAL_TALOS=1.
REAL_TALOS := $(shell sed -n 's/^fn \([a-z0-9_]*\)() {/\1/p' tests/tests/extended/real_talos/{answers,agent}.rs)
real-talos: control-plane
	$(PROGRAMS)
	$(TESTS) --test extended --no-run
	@$(MAKE) --no-print-directory --keep-going PROOF_OF='--test extended' $(REAL_TALOS:%=proof-%); failed=$$?; \
	grep -h 'proof: ' $(REAL_TALOS:%=target/proof/%.log); exit $$failed

# By hand, some 20 minutes: a machine in an emulator, which also wipes itself and comes back.
real-talos-metal: control-plane
	$(PROGRAMS)
	image=$$(tests/go/build-talos-metal.sh) && ICHOR_REAL_TALOS=1 ICHOR_TALOS_METAL=$$image \
		$(TESTS) --test extended -- --ignored --nocapture a_real_machine
