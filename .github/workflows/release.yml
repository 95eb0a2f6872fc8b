# See docs/development/releasing.md.
name: Release
on:
  push:
    tags: ["v*"]
  # A dry run, which runs the same tests, uploads the artifacts and publishes nothing.
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test:
    uses: ./.github/workflows/ci.yml

  proof:
    uses: ./.github/workflows/proof.yml
    with:
      shards: required

  programs:
    strategy:
      matrix:
        include:
          - { platform: linux_amd64, target: x86_64-unknown-linux-musl, runner: ubuntu-24.04 }
          - { platform: linux_arm64, target: aarch64-unknown-linux-musl, runner: ubuntu-24.04-arm }
          - { platform: darwin_amd64, target: x86_64-apple-darwin, runner: macos-15 }
          - { platform: darwin_arm64, target: aarch64-apple-darwin, runner: macos-15 }
          - { platform: windows_amd64, target: x86_64-pc-windows-msvc, runner: windows-2025 }
          - { platform: windows_arm64, target: aarch64-pc-windows-msvc, runner: windows-11-arm }
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - if: runner.os == 'Linux'
        run: sudo apt-get update && sudo apt-get install --yes musl-tools
      - run: rustup toolchain install && rustup target add ${{ matrix.target }}
      # Windows has no make of its own.
      - name: Build the programs and start them
        shell: bash
        run: |
          deploy/dist.sh programs
          for program in target/dist/*/*ichor*; do "$program" --help; done
        env:
          TARGET: ${{ matrix.target }}
          RUSTFLAGS: -Ctarget-feature=+crt-static # Windows has no C runtime of its own
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: part-${{ matrix.platform }}
          path: target/dist
          if-no-files-found: error

  image:
    strategy:
      matrix:
        include:
          - { architecture: amd64, runner: ubuntu-24.04 }
          - { architecture: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - name: The tag is the version in Cargo.toml
        if: github.event_name == 'push'
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - run: cargo install --locked cargo-auditable@0.7.7
      - run: make dist PARTS=images ARCHITECTURES=${{ matrix.architecture }}
      - name: Start the image
        run: docker run --rm "$(docker load --quiet --input target/dist/image_*.tar | sed 's/.* //')" --version
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: part-image-${{ matrix.architecture }}
          path: target/dist
          if-no-files-found: error

  dist:
    needs: [programs, image]
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          pattern: part-*
          merge-multiple: true
          path: target/dist
      - run: make dist PARTS=packages
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: dist
          path: |
            target/dist/*.*
            target/dist/SHA256SUMS
          if-no-files-found: error

  publish:
    # The default condition can skip this job, because the required shards skip the job `lab`.
    if: >-
      !cancelled() && github.event_name == 'push' &&
      needs.test.result == 'success' && needs.proof.result == 'success' && needs.dist.result == 'success'
    needs: [test, proof, dist]
    runs-on: ubuntu-24.04
    permissions:
      contents: write # the release
      packages: write # the image and the chart
      id-token: write # their signatures
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: dist
          path: target/dist
      - uses: sigstore/cosign-installer@6f9f17788090df1f26f669e9d70d6ae9567deba6 # v4.1.2
      - uses: anchore/sbom-action/download-syft@e22c389904149dbc22b58101806040fa8d37a610 # v0.24.0
      - run: deploy/publish.sh "$GITHUB_REF_NAME"
