name: Prepare
description: Selects the versions of the languages that the tests use, and allows network namespaces.

runs:
  using: composite
  steps:
    - uses: actions/setup-java@v4
      with:
        distribution: temurin
        java-version: 25
        cache: maven
    - uses: actions/setup-python@v5
      with:
        python-version: "3.15"
    - uses: actions/setup-go@v5
      with:
        go-version-file: sdk/go/go.mod
        cache: false
    - uses: actions/setup-node@v4
      with:
        node-version: 26
    # It provides the compilers of a release, and Redis.
    - uses: mamba-org/setup-micromamba@v2
    # A newer clippy can have new lints, so the version is fixed.
    - run: rustup toolchain install 1.100 --profile minimal --component clippy,rustfmt && rustup default 1.100
      shell: bash
    # RocketMQ's tests and the browser's sandbox need user namespaces, which Ubuntu restricts.
    - run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      shell: bash
