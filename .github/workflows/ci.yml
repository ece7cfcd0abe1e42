name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  standard:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/prepare
      - run: .ci/run

  macos:
    runs-on: macos-15
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install 1.100 --profile minimal && rustup default 1.100
      - run: cargo build --locked -p zmsctl
      - run: cargo test --locked -p zms-examples --bin first_service --test testing_your_service

  slow:
    name: ${{ matrix.target }}
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        target: [models, commands, migrations, plain_clients, rocketmq, long, install, releases, features, bindings, aarch64, containers, campaign]
    steps:
      - uses: actions/checkout@v4
        with:
          # The target `releases` builds the commit of the previous release.
          fetch-depth: 0
      - uses: ./.github/actions/prepare
      - run: >-
          sudo apt-get update &&
          sudo apt-get install -y qemu-user-static gcc-aarch64-linux-gnu libc6-dev-arm64-cross
        if: matrix.target == 'aarch64'
      - run: .ci/run ${{ matrix.target }}
        if: matrix.target != 'containers'
      - run: sudo --preserve-env env "PATH=$PATH" .ci/run containers
        if: matrix.target == 'containers'
