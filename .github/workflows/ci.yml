name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  verify:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # The tests need Debian's packages, and create namespaces and cgroups. Their overlays cannot lie on that of the container.
    container:
      image: rust:1.95-bookworm # `rust-version` of Cargo.toml
      options: --privileged --init --cgroupns=host --volume /tmp --shm-size=4g
    steps:
      - uses: actions/checkout@v4
        with:
          # Tests of upgrades and compatibility read earlier commits.
          fetch-depth: 0
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: rustup component add clippy rustfmt
      - run: .ci/run

  # The runner is a real Ubuntu, which other tests can only imitate.
  ubuntu-host:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: cargo install --locked --debug --path crates/muster
      - run: sh .ci/runner-as-host.sh
