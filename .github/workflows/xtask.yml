# Runs `cargo xtask` as root in Debian, so that it can install programs and no test is skipped.
name: xtask

on:
  workflow_call:
    inputs:
      arguments:
        type: string
        required: true
      name:
        description: Name of the artifact with the logs of a failure
        type: string
        required: true
      minutes:
        type: number
        required: true

permissions:
  contents: read

jobs:
  xtask:
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ inputs.minutes }}
    container:
      image: rust:1.95-bookworm
      # Builds and tests make namespaces. User-mode Linux keeps its machines' memory in /dev/shm.
      options: --privileged --init --tmpfs /dev/shm:exec,size=12g
    env:
      SLIPWAY_STORE: /var/cache/slipway
      XDG_STATE_HOME: /var/lib/labs
    steps:
      - uses: actions/checkout@v4
        with:
          # Tests build earlier releases from the history.
          fetch-depth: 0
      - name: Prepare the host
        run: |
          git config --global --add safe.directory "$PWD"
          echo 0 > /proc/sys/kernel/apparmor_restrict_unprivileged_userns
          rustup component add clippy rustfmt
      - uses: actions/cache/restore@v4
        id: store
        with:
          path: /var/cache/slipway
          key: store-${{ hashFiles('profiles/**', 'kernel-config/**', 'Cargo.lock') }}
          restore-keys: store-
      - uses: mamba-org/setup-micromamba@v2
        if: inputs.name == 'default' || inputs.name == 'install'
      - run: cargo xtask ${{ inputs.arguments }}
      # One store for all jobs: a repository's caches are limited in size.
      - uses: actions/cache/save@v4
        if: inputs.name == 'default' && steps.store.outputs.cache-hit != 'true'
        with:
          path: /var/cache/slipway
          key: ${{ steps.store.outputs.cache-primary-key }}
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: logs-${{ inputs.name }}
          path: |
            /var/cache/slipway/logs
            /var/lib/labs/slipway/failed
            target/labs/*/slipway/failed
            target/conformance
            target/fuzz/crashes
