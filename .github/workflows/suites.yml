# Runs every suite of testing/suites.toml: each week, and on request.
name: Suites

on:
  schedule:
    - cron: "17 2 * * 1"
  workflow_dispatch:

defaults:
  run:
    shell: bash

permissions:
  contents: read

env:
  RAFT_PROFILE: release

jobs:
  build:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    container: rust:1.100-bookworm
    outputs:
      suites: ${{ steps.list.outputs.suites }}
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # Some suites build earlier releases.
          persist-credentials: false
      - run: .ci/install
      - run: .ci/build
      - id: list
        run: echo "suites=$(./suite --json)" >>"$GITHUB_OUTPUT"
      # With the sources, because cargo compiles a file again whose time of modification has changed.
      - run: tar --format=posix --exclude=incremental -czf "$RUNNER_TEMP/checkout.tar.gz" .
      - uses: actions/upload-artifact@v7
        with:
          name: checkout
          path: ${{ runner.temp }}/checkout.tar.gz
          compression-level: 0
          retention-days: 2

  suite:
    needs: build
    strategy:
      fail-fast: false
      matrix:
        suite: ${{ fromJSON(needs.build.outputs.suites) }}
    runs-on: ubuntu-latest
    timeout-minutes: 240
    # Some tests create network namespaces and mount file systems.
    container:
      image: rust:1.100-bookworm
      options: --privileged
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: checkout
      - run: tar -xzf checkout.tar.gz && rm checkout.tar.gz
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: rustup component add clippy
      - uses: mamba-org/setup-micromamba@v3
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - run: .ci/install suites
      - run: ./suite ${{ matrix.suite }}
