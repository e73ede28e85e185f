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
  check:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-latest
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        # Together they run all of `.ci/run`, which the tests in .ci/plan check.
        job: [languages, lints, tests, cluster, scripts]
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install 1.95 --component clippy,rustfmt && rustup default 1.95
      # For Deno, which checks the console, and the tools that check the Helm chart.
      - uses: mamba-org/setup-micromamba@v2
      - run: .ci/run --job ${{ matrix.job }}

  # For development only. The benchmarks and the scripts in .ci need Linux.
  macos:
    if: github.event_name != 'schedule'
    runs-on: macos-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install 1.95 --component clippy && rustup default 1.95
      - run: cargo clippy --workspace --exclude anser-benches --all-targets --features all-tests --locked -- -D warnings
      - run: ulimit -n 10240 && cargo test-all --locked --no-fail-fast

  nightly:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-latest
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        # All stages together exceed the time limit of one job.
        stages:
          - simulator budgets
          - torture
          - soak
          - mutations storage fuzzers damage power
          # The kubelets of the stage `kubernetes` need cgroup v1, which these runners lack.
          - --except simulator budgets torture soak mutations storage fuzzers damage power kubernetes
    steps:
      - uses: actions/checkout@v4
        with:
          # The rolling upgrade builds the previous release from the history.
          fetch-depth: 0
      - run: rustup toolchain install 1.95 && rustup default 1.95
      # For Redis and Valkey.
      - uses: mamba-org/setup-micromamba@v2
      - run: .ci/nightly ${{ matrix.stages }}
