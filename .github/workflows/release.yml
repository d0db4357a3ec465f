name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  ci:
    uses: ./.github/workflows/ci.yml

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
      - run: apt-get update && apt-get install --yes redis-tools
      - run: deploy/build-dist.sh
      - uses: actions/upload-artifact@v6
        with:
          name: binary-linux-arm64
          path: target/dist/polyarch
          if-no-files-found: error

  macos-arm64:
    runs-on: macos-15
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install 1.100 --profile minimal && rustup default 1.100
      # The training of deploy/build-dist.sh needs Linux.
      - run: cargo build --locked --profile dist
      - uses: actions/upload-artifact@v6
        with:
          name: binary-macos-arm64
          path: target/dist/polyarch
          if-no-files-found: error

  build:
    needs: [linux-arm64, macos-arm64]
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    container:
      # A binary that is built on the runner itself would need a newer C library than Debian 12 has.
      image: rust:1.100-bookworm
      options: --init
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - uses: actions/download-artifact@v7
        with:
          pattern: binary-*
          path: target
      - run: >-
          .ci/release "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" --tag "$GITHUB_REF_NAME"
          --add-binary target/binary-linux-arm64/polyarch --add-binary target/binary-macos-arm64/polyarch
      - uses: actions/upload-artifact@v6
        with:
          name: artifacts
          path: target/artifacts
          if-no-files-found: error

  packages:
    needs: build
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04-arm, macos-15]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v7
        with:
          name: artifacts
          path: target/artifacts
      - run: python3 tests/deployment/server_packages.py target/artifacts

  image:
    needs: [ci, packages]
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    permissions:
      contents: read
      packages: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v7
        with:
          name: artifacts
          path: target/artifacts
      - run: deploy/publish.sh image target/artifacts
        env:
          GH_TOKEN: ${{ github.token }}

  # After the image, because the chart names it.
  files:
    needs: image
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v7
        with:
          name: artifacts
          path: target/artifacts
      - run: deploy/publish.sh files target/artifacts
        env:
          GH_TOKEN: ${{ github.token }}
