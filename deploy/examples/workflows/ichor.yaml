# Goes in .github/workflows. Writes the check of each pull request to its job summary.
name: Ichor
on:
  pull_request:
    paths: [talos/**]
permissions:
  contents: read
jobs:
  check:
    runs-on: ubuntu-24.04
    steps:
      # This checks out the result of the merge, whose first parent is the base branch.
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 2
          persist-credentials: false
      - name: Install the plugin
        env:
          # Use the version of your agent.
          VERSION: v0.4.0
        run: |
          curl --fail --silent --show-error --location \
            "https://github.com/maesh-dev/ichor/releases/download/$VERSION/kubectl-ichor_linux_amd64.tar.gz" |
            tar --extract --gzip --directory "$RUNNER_TEMP"
          echo "$RUNNER_TEMP" >>"$GITHUB_PATH"
      - name: Check the change
        # With this shell, the step fails if the check does, although tee succeeds.
        shell: bash
        run: kubectl-ichor check talos/demo --from HEAD^ --markdown | tee --append "$GITHUB_STEP_SUMMARY"
