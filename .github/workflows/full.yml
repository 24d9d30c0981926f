# Runs every step of the tests in full: each week with a fresh seed, and for a release with the default seed.
name: full

on:
  schedule:
    - cron: "43 2 * * 6"
  workflow_call:
  workflow_dispatch:
    inputs:
      seed:
        description: TEST_SEED, to repeat an earlier run

permissions:
  contents: read

env:
  RUSTUP_TOOLCHAIN: "1.100"

jobs:
  tests:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
          # The upgrade tests build the released versions.
          fetch-depth: 0
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 25
      - uses: actions/setup-go@v6
        with:
          go-version-file: tests/clients/franz-go/go.mod
          cache: false
      - uses: mamba-org/setup-micromamba@v2
      - name: Install Rust, with the target of the released binaries
        run: |
          sudo apt-get update
          sudo apt-get install -y musl-tools
          rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt --target x86_64-unknown-linux-musl
      - name: Run the tests
        env:
          TEST_SEED: ${{ inputs.seed }}
        run: |
          if [ "$GITHUB_EVENT_NAME" = schedule ]; then export TEST_SEED=$SRANDOM; fi
          sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" .ci/run --full
      - if: failure()
        uses: actions/upload-artifact@v5
        with:
          name: logs
          path: target/gate/logs
