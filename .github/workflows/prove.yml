# Runs ./prove for pull requests that change the core, or what checks it.
name: Prove

on:
  pull_request:
    paths:
      - .github/workflows/prove.yml
      - Cargo.lock
      - Cargo.toml
      - prove
      - raft-core/**
      - raft-etcd/**
      - raft-sim/**
      - testing/bench/core/**
      - testing/bench/instructions.*
      - testing/mutants/**
      - testing/raft-model/**

defaults:
  run:
    shell: bash

permissions:
  contents: read

jobs:
  prove:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v7
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      # Without valgrind, ./prove skips the instruction counts.
      - run: apt-get update && apt-get install -y --no-install-recommends python3 valgrind
      - run: ./prove
