# Publishes the cache of components on GitHub Pages. docs/develop/cache.md has the settings that the repository needs.
name: cache

on:
  push:
    branches: [main]
  workflow_dispatch:

permissions:
  contents: read

concurrency: cache

jobs:
  fill:
    if: vars.SLIPWAY_CACHE_KEY != '' && github.ref == 'refs/heads/main'
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    env:
      # Unchanged components come from the cache that is published now.
      SLIPWAY_CACHE: ${{ vars.SLIPWAY_CACHE }}
      SLIPWAY_CACHE_KEY: ${{ vars.SLIPWAY_CACHE_KEY }}
    steps:
      - uses: actions/checkout@v4
      - run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - run: rustup toolchain install
      # A step of its own, so that build scripts do not get the key.
      - run: cargo build --locked --bin slipway
      - run: target/debug/slipway cache fill "$RUNNER_TEMP/cache" --key <(printenv SIGNING_KEY)
        env:
          SIGNING_KEY: ${{ secrets.SLIPWAY_CACHE_SIGNING_KEY }}
      - uses: actions/upload-pages-artifact@v3
        with:
          path: ${{ runner.temp }}/cache

  publish:
    needs: fill
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    environment: github-pages
    permissions:
      pages: write
      id-token: write
    steps:
      - uses: actions/deploy-pages@v4
