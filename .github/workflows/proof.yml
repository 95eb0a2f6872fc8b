name: Proof
on:
  schedule:
    - cron: "17 2 * * 1,4"
  workflow_dispatch:
  workflow_call:
    inputs:
      shards:
        description: Names of shards, `required` or `all`
        type: string
        required: true

permissions:
  contents: read

env:
  # The values of NEEDS in shards.txt that run Talos.
  LAB: talos|cluster|cilium|longhorn|checkout|debug-image|qemu

jobs:
  shards:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      names: ${{ steps.list.outputs.names }}
      lab: ${{ steps.list.outputs.lab }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - id: list
        shell: bash
        run: |
          read -ra shards <<<"$SHARDS"
          names=$(tests/tools/proof/run.sh names "${shards[@]}" | jq -Rnc '[inputs]')
          echo "names=$names" >>"$GITHUB_OUTPUT"
          if tests/tools/proof/run.sh needs "${shards[@]}" | grep -xE "$LAB"; then echo lab=true >>"$GITHUB_OUTPUT"; fi
        env:
          SHARDS: ${{ inputs.shards || 'all' }}

  # Builds Talos once for all shards.
  lab:
    needs: shards
    if: needs.shards.outputs.lab
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - name: Free disk space, because the builds exceed the 14 GB that a runner guarantees
        run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet /usr/local/.ghcup /usr/share/swift /opt/hostedtoolcache/CodeQL
      - uses: actions/cache@27d5ce7f107fe9357f9df03efb73ab90386fccae # v5.0.5
        with:
          path: |
            ~/.cache/ichor/talos*
            ~/.cache/ichor/cluster-*
            ~/.cache/ichor/addons
          key: lab-${{ hashFiles('tests/support/go/**') }}
      - name: Install micromamba, which fetches Kubernetes
        run: |
          "$CONDA/bin/conda" create --yes --prefix "$RUNNER_TEMP/mamba" --override-channels --channel conda-forge micromamba
          sudo ln -s "$RUNNER_TEMP/mamba/bin/micromamba" /usr/local/bin/
      - run: sudo apt-get update && tests/support/prerequisites.sh missing cluster | xargs sudo apt-get install --yes
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" bash -c 'tests/support/go/build-talos.sh && source tests/support/go/cluster-env.sh'
      - run: sudo chown --recursive "$USER" ~/.cache

  proof:
    needs: [shards, lab]
    # Without the lab's cache, a shard builds Talos itself.
    if: ${{ !cancelled() && needs.shards.result == 'success' }}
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
            !~/.cache/ichor/talos*
            !~/.cache/ichor/cluster-*
            !~/.cache/ichor/addons
          key: proof-programs-${{ matrix.shard }}-${{ hashFiles('tests/support/go/**', 'tests/releases/*/schemas.json') }}
      - id: needs
        name: Install the shard's packages
        shell: bash
        run: |
          mapfile -t needs < <(tests/tools/proof/run.sh needs "$SHARD")
          if printf '%s\n' "${needs[@]}" | grep -xE "$LAB"; then echo lab=true >>"$GITHUB_OUTPUT"; fi
          sudo apt-get update
          tests/support/prerequisites.sh missing "${needs[@]}" | xargs sudo apt-get install --yes
        env:
          SHARD: ${{ matrix.shard }}
      - if: steps.needs.outputs.lab
        uses: actions/cache/restore@27d5ce7f107fe9357f9df03efb73ab90386fccae # v5.0.5
        with:
          path: |
            ~/.cache/ichor/talos*
            ~/.cache/ichor/cluster-*
            ~/.cache/ichor/addons
          key: lab-${{ hashFiles('tests/support/go/**') }}
      - name: Install micromamba, which fetches Garage, Node.js and Kubernetes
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
      - if: always()
        uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: proof-result-${{ matrix.shard }}
          path: ~/.cache/ichor/proof/${{ matrix.shard }}

  # Adds the results to those of earlier runs, and shows each shard's last pass in the summary.
  status:
    needs: proof
    if: ${{ !cancelled() }}
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/cache@27d5ce7f107fe9357f9df03efb73ab90386fccae # v5.0.5
        with:
          path: ~/.cache/ichor/proof
          key: proof-results-${{ github.run_id }}-${{ github.run_attempt }}
          restore-keys: proof-results-
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          pattern: proof-result-*
          merge-multiple: true
          path: target/results
      # The failed shards already fail the run. If this job failed too, it would not save the results.
      - run: |
          mkdir -p ~/.cache/ichor/proof
          for result in target/results/*; do cat "$result" >>~/.cache/ichor/proof/"${result##*/}"; done
          { echo '```'; make proof-status || true; echo '```'; } >>"$GITHUB_STEP_SUMMARY"
