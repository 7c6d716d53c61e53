# Runs what has to pass before a change lands; see .ci/run.
name: CI
on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  ci:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    env:
      # As in docker/*.Dockerfile: new lints of a newer toolchain must not fail an unrelated change.
      RUSTUP_TOOLCHAIN: 1.95.0
    steps:
      - uses: actions/checkout@v4
      # RocksDB takes most of the first run, and is compiled again only when a dependency changes.
      - uses: actions/cache@v4
        with:
          path: ~/.cache/lockstep/target
          key: target-${{ runner.os }}-${{ hashFiles('Cargo.lock', 'Cargo.toml') }}
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
      - run: .ci/run
