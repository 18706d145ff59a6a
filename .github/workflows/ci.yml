# This workflow has not run yet. `cargo xtask cross macos` checks it with actionlint.
name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      # The runner has only cgroup v2. With CI=true, the suites that are left out for that reason would fail the run.
      - run: CI=false cargo xtask test

  linux-packages:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - run: rustup target add aarch64-unknown-linux-gnu
      - run: sudo apt-get update && sudo apt-get install --yes gcc-aarch64-linux-gnu libc6-dev-arm64-cross
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 25
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - run: cargo xtask dist
      - uses: actions/upload-artifact@v4
        with:
          name: linux
          path: |
            target/dist
            !target/dist/kbo-*-linux/**

  # Its packages bring the programs for Linux along, which the nodes need.
  macos-packages:
    needs: linux-packages
    runs-on: macos-15
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with:
          name: linux
          path: target/linux
      - run: brew install coreutils python maven node
      # The other tests play a node, which needs Linux.
      - run: cargo test --locked --lib -p kbo-core -p kbo-certs -p kbo-sha256 -p kbo-repository
      - run: "cargo test --locked --lib -p kbo-disk -p kbo-archive -- system:: store::"
      - run: cargo xtask dist --programs target/linux/programs
      - run: target/dist/programs/macos-aarch64/kbo --version
      - uses: actions/upload-artifact@v4
        with:
          name: macos
          path: target/dist
