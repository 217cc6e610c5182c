# A tag builds, tests and publishes a release. A manual run publishes nothing. RELEASING.md describes the setup.
name: Release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  version:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v7
      - if: github.event_name == 'push'
        run: packaging/release check "$GITHUB_REF_NAME"

  tests:
    needs: version
    uses: ./.github/workflows/ci.yml

  # Each target is built, installed and tested on its own operating system and architecture.
  binaries:
    needs: version
    strategy:
      fail-fast: false
      matrix:
        include:
          - { target: x86_64-unknown-linux-gnu, machine: ubuntu-latest }
          - { target: x86_64-unknown-linux-musl, machine: ubuntu-latest }
          - { target: aarch64-unknown-linux-gnu, machine: ubuntu-24.04-arm }
          - { target: aarch64-unknown-linux-musl, machine: ubuntu-24.04-arm }
          - { target: x86_64-apple-darwin, machine: macos-15-intel }
          - { target: aarch64-apple-darwin, machine: macos-latest }
          - { target: x86_64-pc-windows-msvc, machine: windows-latest }
    runs-on: ${{ matrix.machine }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version: "3.12"
      - run: rustup toolchain install 1.100 --profile minimal --target ${{ matrix.target }} && rustup default 1.100
      - run: packaging/release link-readme "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY"
      - run: packaging/release binaries ${{ matrix.target }}
      - uses: actions/upload-artifact@v7
        with:
          name: release-${{ matrix.target }}
          path: target/packages
          if-no-files-found: error

  sources:
    needs: version
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version: "3.12"
      - run: rustup toolchain install 1.100 --profile minimal && rustup default 1.100
      - run: packaging/release link-readme "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY"
      - run: packaging/release sources
      - uses: actions/upload-artifact@v7
        with:
          name: release-sources
          path: target/packages
          if-no-files-found: error

  # One job for each registry, so that a failed upload can be repeated alone.
  pypi:
    if: github.event_name == 'push'
    needs: [tests, binaries, sources]
    runs-on: ubuntu-latest
    environment: release
    permissions:
      id-token: write
    steps:
      - uses: actions/download-artifact@v8
        with: { pattern: release-*, merge-multiple: true, path: packages }
      - run: mkdir dist && mv packages/raft_py-* dist
      - uses: pypa/gh-action-pypi-publish@release/v1
        with:
          skip-existing: true

  image:
    if: github.event_name == 'push'
    needs: [tests, binaries, sources]
    runs-on: ubuntu-latest
    environment: release
    permissions:
      contents: read
      packages: write
    steps:
      - uses: actions/checkout@v7
      - uses: actions/download-artifact@v8
        with: { pattern: release-*-musl, merge-multiple: true, path: target/packages }
      - run: docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
        env:
          TOKEN: ${{ github.token }}
      - run: packaging/release publish-image "ghcr.io/$GITHUB_REPOSITORY_OWNER/raft-server"

  # Last, because it announces the release.
  github:
    needs: [pypi, image]
    runs-on: ubuntu-latest
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v7
      - uses: actions/download-artifact@v8
        with: { pattern: release-*, merge-multiple: true, path: target/packages }
      - run: packaging/release publish-github
        env:
          GH_TOKEN: ${{ github.token }}
