name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  ci:
    runs-on: ubuntu-latest
    # .ci/run installs Debian packages.
    container:
      image: rust:1.100-trixie
      options: --init
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/toolchains
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: Swatinem/rust-cache@v2
      - run: bash .ci/run

  # The drill and the workspace's tests. The other suites need Linux. macOS is untested,
  # so this job does not run for a push, and its failure blocks nothing.
  macos:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    continue-on-error: true
    runs-on: macos-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install 1.100 --profile minimal && rustup default 1.100
      - run: brew install openssl@3
      - uses: Swatinem/rust-cache@v2
      - run: cargo run --locked -- drill
      - run: cargo test --workspace --all-targets --locked --no-fail-fast

  advisories:
    runs-on: ubuntu-latest
    container: rust:1.100-trixie
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: Swatinem/rust-cache@v2
      - run: bash .ci/full advisories

  privileged:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-latest
    # These suites create namespaces, and loop devices that appear only in the host's /dev.
    container:
      image: rust:1.100-trixie
      options: --init --privileged --volume /dev:/dev
    timeout-minutes: 240
    strategy:
      fail-fast: false
      matrix:
        suites:
          - guard
          - guard_faults guard_unit
          - incidents
          - soak
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/toolchains
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: Swatinem/rust-cache@v2
        with:
          shared-key: release
      - run: bash .ci/full install ${{ matrix.suites }}

  # The frozen, long and random suites. .ci/full draws a seed, and prints how to replay it.
  # toolkit_sim_long runs fixed seeds, so its failure is a regression.
  # The captures suite needs the container's root for tcpdump.
  nightly:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-latest
    container:
      image: rust:1.100-trixie
      options: --init
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        suites:
          - build_tests tests toolkit_e2e server_e2e server_sim
          - workstation
          - codec controller twins
          - safety
          - lifecycle
          - toolkit
          - toolkit_sim_long
          - admission advice
          - reassignments
          - build elections server_elections security authorization
          - applications deployments junit timers
          - quorum mixed
          - broker records
          - migration detection upgrade racks
          - storage site captures
          - gaps scheduling hooks
          - orders disks
          - compare
          - fuzz macos
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/toolchains
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: Swatinem/rust-cache@v2
        with:
          shared-key: release
      - run: bash .ci/full install ${{ matrix.suites }}

  # Fresh seeds of the toolkit's simulator. The job's summary lists every failed run. The job fails
  # only for lost records, or for unusually many failures.
  fresh-seeds:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-latest
    container: rust:1.100-trixie
    timeout-minutes: 360
    env:
      KLAMM_TOOLKIT_SEEDS: 20000
    steps:
      - uses: actions/checkout@v7
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: Swatinem/rust-cache@v2
      - run: bash .ci/full toolkit_sim_fresh
      - if: always()
        run: |
          grep -hE '^--(seed|case) |^error: |panicked|runs failed' target/ci/toolkit_sim_fresh.log |
            sort -u | sed 's/^/    /' >>"$GITHUB_STEP_SUMMARY"
