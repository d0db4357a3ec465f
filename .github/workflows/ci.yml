name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

jobs:
  run:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      image: rust:1.100-bookworm
      # The tests mount file systems in namespaces, and wait until killed processes are reaped.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - run: .ci/run

  linux-arm64:
    runs-on: ubuntu-24.04-arm
    timeout-minutes: 180
    container:
      image: rust:1.100-bookworm
      options: --init
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: .ci/prepare-runner
      - run: cargo test --locked --no-fail-fast
      - run: cargo test-optimized --locked --no-fail-fast --workspace --exclude polyarch --exclude polyarch-cli --exclude polyarch-sim --exclude polyarch-fuzz
      - run: cargo test-all --locked --test released

  macos-arm64:
    runs-on: macos-15
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install 1.100 --profile minimal && rustup default 1.100
      # The default limit of open files is 256.
      - run: ulimit -n 10240 && cargo test --locked --no-fail-fast
      - run: ulimit -n 10240 && cargo test-optimized --locked --no-fail-fast --workspace --exclude polyarch --exclude polyarch-cli --exclude polyarch-sim --exclude polyarch-fuzz
      - run: ulimit -n 10240 && cargo test-all --locked --test released
