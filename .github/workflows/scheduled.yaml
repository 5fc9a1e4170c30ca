# Runs every test at its full size and the simulation with fresh seeds, and checks for advisories. This workflow has not been run yet.
name: Scheduled tests

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

env:
  CARGO_INCREMENTAL: "0"

jobs:
  test:
    name: ${{ matrix.command }}
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        command:
          - tests/run --full
          - tests/differential
          # The simulation keeps about 10 MB per case.
          - for _ in 1 2 3 4 5 6; do tests/simulate --release --seeds 500; done
          - tests/simulate --release --nights --seeds 50
          - cargo install --locked cargo-deny && cargo deny --locked check --allow duplicate
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
      - name: Install Rust
        run: |
          rustup default "$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)"
          rustup component add clippy rustfmt
      - run: ${{ matrix.command }}
