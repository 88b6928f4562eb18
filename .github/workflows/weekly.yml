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
