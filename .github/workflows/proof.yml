name: Proof
on:
  schedule:
    - cron: "17 2 * * 1,4"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  shards:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      names: ${{ steps.list.outputs.names }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - id: list
        run: echo "names=$(tests/tools/proof/run.sh names | jq -Rnc '[inputs]')" >> "$GITHUB_OUTPUT"

  proof:
    needs: shards
    strategy:
      fail-fast: false
      matrix:
        shard: ${{ fromJSON(needs.shards.outputs.names) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
          # The tests build the previous release from its commit.
          fetch-depth: 0
      - name: Free disk space, because the builds exceed the 14 GB that a runner guarantees
        run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet /usr/local/.ghcup /usr/share/swift /opt/hostedtoolcache/CodeQL
      - run: rustup toolchain install
      - uses: Swatinem/rust-cache@c19371144df3bb44fab255c43d04cbc2ab54d1c4 # v2.9.1
        with:
          shared-key: tests
          save-if: false
      - uses: actions/cache@27d5ce7f107fe9357f9df03efb73ab90386fccae # v5.0.5
        with:
          # A scheduled run repeats every shard, so the results are not cached.
          path: |
            ~/.cache/ichor/*
            !~/.cache/ichor/proof
          key: proof-programs-${{ matrix.shard }}-${{ hashFiles('tests/support/go/**', 'tests/releases/*/schemas.json') }}
      - run: sudo apt-get update && sudo apt-get install --yes age busybox libarchive-tools prometheus-alertmanager redis-server skopeo zstd
      - if: startsWith(matrix.shard, 'qemu')
        run: sudo apt-get install --yes mtools ovmf qemu-system-x86 systemd-boot-efi
      - name: Install micromamba, which fetches Garage, and Kubernetes for the real cluster
        run: |
          "$CONDA/bin/conda" create --yes --prefix "$RUNNER_TEMP/mamba" --override-channels --channel conda-forge micromamba
          sudo ln -s "$RUNNER_TEMP/mamba/bin/micromamba" /usr/local/bin/
      # The image and Talos tests create namespaces, which requires root.
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" make proof "SHARDS=$SHARD"
        env:
          SHARD: ${{ matrix.shard }}
          ICHOR_BEDS: 4
          # After a failed download, an older Kubernetes would stay in the cache.
          ICHOR_EXACT_KUBERNETES: 1
      - name: Make the caches and logs readable
        if: always()
        run: sudo chown --recursive "$USER" ~/.cache target
      - if: always()
        uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: proof-logs-${{ matrix.shard }}
          path: |
            ~/.cache/ichor/proof
            target/lab/cluster-*
            target/lab/real_talos-*
