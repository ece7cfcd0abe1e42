# A service resolves the newest dependencies, and a migration's target often runs the newest server, whereas
# the other workflows use pinned versions. This one finds out first when an update breaks the SDK. It commits
# nothing.
name: Weekly

on:
  schedule:
    - cron: "17 3 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  updated:
    name: ./dev ${{ matrix.command }}
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        command:
          - test
          - test commands
          - test migrations
          - test plain_clients
          - test rocketmq
          - memcheck
          - features
          - dependencies
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/prepare
      - run: .ci/install
      - run: sudo apt-get update && sudo apt-get install --yes valgrind
        if: matrix.command == 'memcheck'
      - run: cargo update
      - run: .ci/newest-servers | tee --append "$GITHUB_ENV"
        shell: bash
      - run: ./dev ${{ matrix.command }}
        env:
          ZMS_REQUIRE_SERVICES: "1"
