# Runs what has to pass before a change lands; see .ci/run.
name: CI
on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

env:
  # As in docker/*.Dockerfile: new lints of a newer toolchain must not fail an unrelated change.
  RUSTUP_TOOLCHAIN: 1.95.0

jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      # The upgrade drill builds the last release from history.
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      # The runner's own disk is too small for the build and the images.
      - run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet /usr/local/.ghcup
      # RocksDB, dependencies, the programs of releases, and cargo's tools.
      - uses: actions/cache@v4
        with:
          path: ~/.cache/lockstep
          key: ci-${{ env.RUSTUP_TOOLCHAIN }}-${{ hashFiles('Cargo.lock', 'Cargo.toml', '.ci/rocksdb', 'e2e/testdata/releases/LIST') }}
          restore-keys: ci-${{ env.RUSTUP_TOOLCHAIN }}-
      # As root on Debian 12, where no test is skipped: some mount file systems, and Redis's come from Debian's sources.
      - run: |
          mkdir -p ~/.cache/lockstep
          docker run --rm --init --privileged --volume /dev:/dev --volume "$PWD:/src" --workdir /src \
            --volume ~/.cache/lockstep:/root/.cache/lockstep --env CI --env CI_SKIP_CONTAINERS=1 \
            "rust:$RUSTUP_TOOLCHAIN-bookworm" \
            bash -ec 'git config --global safe.directory /src; rustup component add clippy rustfmt; .ci/run; make deny ARGS=advisories; make test-bench'
      - run: sudo chown -R "$(id -u)" ~/.cache/lockstep

  # The job above has no cluster, and counts these scenarios as skipped.
  containers:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    env:
      BIN: ${{ github.workspace }}/target/cache/lockstep/target/checked
    steps:
      - uses: actions/checkout@v4
      - run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet /usr/local/.ghcup
      - uses: actions/cache@v4
        with:
          path: target/cache
          key: containers-${{ env.RUSTUP_TOOLCHAIN }}-${{ hashFiles('Cargo.lock', '.ci/rocksdb') }}
          restore-keys: containers-${{ env.RUSTUP_TOOLCHAIN }}-
      - name: Build on the Debian of the images
        run: |
          docker run --rm --volume "$PWD:/src" --workdir /src --env XDG_CACHE_HOME=/src/target/cache \
            --env CARGO_TARGET_DIR=/src/target/cache/lockstep/target --env CARGO_INCREMENTAL=0 \
            --env "LOCKSTEP_COMMIT=$GITHUB_SHA" "rust:$RUSTUP_TOOLCHAIN-bookworm" make build operator ASSERTIONS=1
          sudo chown -R "$(id -u)" target
      - name: Compose
        run: bash -c 'source .ci/steps.sh; step compose e2e/compose/run "$BIN"; conclude'
      - name: Kubernetes
        if: ${{ !cancelled() }}
        run: |
          BINARIES=prebuilt docker/images "$BIN"
          strip --strip-debug -o docker/prebuilt/lockstep-drill "$BIN/lockstep-drill"
          docker build --file e2e/compose/load.Dockerfile --tag lockstep-load:dev .
          export PATH=$PATH:$BIN PLUGIN=$BIN/kubectl-lockstep
          bash -c 'source .ci/steps.sh; step kubernetes e2e/kind.sh core plugin roll_image drain; conclude'
        env:
          NODE_IMAGE: lockstep-node:dev
          CLI_IMAGE: lockstep-cli:dev
          OPERATOR_IMAGE: lockstep-operator:dev
          LOAD_IMAGE: lockstep-load:dev
