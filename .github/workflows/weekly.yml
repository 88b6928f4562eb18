name: weekly

on:
  schedule:
    - cron: "43 3 * * 0"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  deny:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install
      - run: cargo install --locked cargo-deny
      - run: cargo deny --all-features check

  fuzz:
    uses: ./.github/workflows/xtask.yml
    with:
      arguments: fuzz --seconds 600 --no-keep
      name: fuzz
      minutes: 240

  suite:
    strategy:
      fail-fast: false
      matrix:
        # A unit test of xtask compares this list with tests/suites.toml.
        suite:
          - arm64
          - arm64-mixed
          - arm64-upgrades
          - boot
          - cilium
          - kernel-modules
          - kexec
          - release
          - tpm
    uses: ./.github/workflows/xtask.yml
    with:
      arguments: test --suite ${{ matrix.suite }}
      name: ${{ matrix.suite }}
      minutes: 240

  fresh:
    uses: ./.github/workflows/xtask.yml
    with:
      arguments: fresh
      name: fresh
      minutes: 150
