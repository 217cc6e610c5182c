name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

defaults:
  run:
    shell: bash

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    # Some tests create network namespaces and mount file systems.
    container:
      image: rust:1.100-bookworm
      options: --privileged
    steps:
      - uses: actions/checkout@v7
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: rustup component add clippy rustfmt
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - run: .ci/run

  # With the advisories of today. The tests use the stored ones.
  advisories:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install 1.100 --profile minimal && rustup default 1.100
      - run: .ci/advisories renew

  # The Rust tests, and a first write with each package.
  other-machines:
    strategy:
      fail-fast: false
      matrix:
        machine: [macos-latest, macos-15-intel, ubuntu-24.04-arm]
    runs-on: ${{ matrix.machine }}
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version: "3.12"
      - run: rustup toolchain install 1.100 --profile minimal && rustup default 1.100
      # The default on macOS is 256 open files, and tests open more connections.
      - run: ulimit -n 10240 && cargo test --locked --workspace --no-fail-fast
      - run: packaging/release binaries
        env:
          RAFT_PROFILE: quick

  # The tests of the crates without I/O, and a cluster from the server's archive and from the wheel.
  windows:
    runs-on: windows-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version: "3.12"
      - run: rustup toolchain install 1.100 --profile minimal && rustup default 1.100
      - run: cargo test --locked --no-fail-fast --profile quick -p raft-core -p raft-etcd
      - run: packaging/release binaries
        env:
          RAFT_PROFILE: quick

  # The packages for both kinds of processor.
  packages:
    strategy:
      matrix:
        machine: [ubuntu-latest, ubuntu-24.04-arm]
    runs-on: ${{ matrix.machine }}
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version: "3.12"
      - run: rustup toolchain install 1.100 --profile minimal && rustup default 1.100
      - run: packaging/release binaries
      - uses: actions/upload-artifact@v7
        with:
          name: packages-${{ runner.arch }}
          path: target/packages
