name: Proof
on:
  schedule:
    - cron: "17 2 * * 1,4"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  proof:
    strategy:
      fail-fast: false
      matrix:
        tiers: [unit sim, simulation, e2e, extended, real-talos cluster-test]
    runs-on: ubuntu-24.04
    timeout-minutes: 350
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
          # The tests build the previous release from its commit.
          fetch-depth: 0
      - run: rustup toolchain install
      - uses: Swatinem/rust-cache@c19371144df3bb44fab255c43d04cbc2ab54d1c4 # v2.9.1
        with:
          shared-key: tests
          save-if: false
      - uses: actions/cache@27d5ce7f107fe9357f9df03efb73ab90386fccae # v5.0.5
        with:
          path: ~/.cache/ichor
          key: proof-programs-${{ matrix.tiers }}-${{ hashFiles('tests/go/**', 'tests/releases/*/schemas.json') }}
      - run: sudo apt-get update && sudo apt-get install --yes age redis-server zstd
      - name: Install micromamba, which fetches Garage, and Kubernetes for the real cluster
        if: contains(matrix.tiers, 'cluster-test') || contains(matrix.tiers, 'extended')
        run: |
          "$CONDA/bin/conda" create --yes --prefix "$RUNNER_TEMP/mamba" --override-channels --channel conda-forge micromamba
          sudo ln -s "$RUNNER_TEMP/mamba/bin/micromamba" /usr/local/bin/
      # The image and Talos tests create namespaces, which requires root.
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" make proof "PROOF_TIERS=$TIERS"
        env:
          TIERS: ${{ matrix.tiers }}
          ICHOR_BEDS: 4
      - name: Make the caches and logs readable
        if: always()
        run: sudo chown --recursive "$USER" ~/.cache target
      - if: always()
        uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: proof-logs-${{ strategy.job-index }}
          path: |
            target/proof
            target/lab/cluster-*
            target/lab/real_talos-*
