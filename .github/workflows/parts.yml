# Runs one list of .ci/parts.sh. Each part is a job of its own, and saves its build cache whatever the outcome.
name: Parts
on:
  workflow_call:
    inputs:
      list:
        description: The option with which .ci/run prints the parts.
        type: string
        required: true

permissions:
  contents: read

jobs:
  list:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      parts: ${{ steps.list.outputs.parts }}
    steps:
      - uses: actions/checkout@v4
      - id: list
        # With pipefail.
        shell: bash
        run: .ci/run "$LIST" | jq --raw-output --raw-input --null-input '"parts=\([inputs])"' >>"$GITHUB_OUTPUT"
        env:
          LIST: ${{ inputs.list }}

  run:
    needs: list
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.list.outputs.parts) }}
    name: ${{ matrix.part }}
    runs-on: ubuntu-24.04
    # Longer than the step's limit, so that there is time to save the cache.
    timeout-minutes: 210
    env:
      # As in docker/*.Dockerfile: new lints of a newer toolchain must not fail an unrelated change.
      RUSTUP_TOOLCHAIN: 1.100.1
      # Seconds: an hour for the part, and two for a first build on two cores. The parts' caches together exceed what a
      # repository keeps by default, so any job may find none.
      CI_LIMIT: 10800
      PART: ${{ matrix.part }}
      # These parts start containers, so they run on the host and only build in Debian.
      ON_HOST: ${{ startsWith(matrix.part, 'compose') || startsWith(matrix.part, 'kubernetes') }}
      # A part without a cache of its own starts from that of another with the same profile.
      BUILD: ${{ contains(fromJSON('["model-check", "full-nodes", "crowded-nodes", "large-nodes", "churn"]'), matrix.part) && 'release' || 'checked' }}
    steps:
      # Upgrades build the last release from history.
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      # The runner's own disk is too small for the build and the images.
      - run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet /usr/local/.ghcup
      # RocksDB, dependencies, the programs of releases, and tools. A key is never overwritten, so each part of each run has
      # its own: the next one continues a build that has failed or run out of time.
      - id: cache
        uses: actions/cache/restore@v4
        env:
          DEPENDENCIES: ${{ hashFiles('Cargo.lock', 'Cargo.toml', '.ci/rocksdb') }}
        with:
          path: ~/.cache/lockstep
          key: ${{ env.BUILD }}-${{ env.RUSTUP_TOOLCHAIN }}-${{ env.DEPENDENCIES }}-${{ env.PART }}.${{ github.run_id }}-${{ github.run_attempt }}
          restore-keys: |
            ${{ env.BUILD }}-${{ env.RUSTUP_TOOLCHAIN }}-${{ env.DEPENDENCIES }}-${{ env.PART }}.
            ${{ env.BUILD }}-${{ env.RUSTUP_TOOLCHAIN }}-${{ env.DEPENDENCIES }}-
            ${{ env.BUILD }}-${{ env.RUSTUP_TOOLCHAIN }}-
      # .ci/in-debian brings its own languages.
      - if: env.ON_HOST == 'true'
        uses: actions/setup-python@v5
        with:
          python-version-file: .python-version
      - if: env.ON_HOST == 'true'
        uses: actions/setup-go@v5
        with:
          go-version-file: clients/go/go.mod
          cache: false
      - if: env.ON_HOST == 'true'
        uses: actions/setup-node@v4
        with:
          node-version: 26
      # The scenarios `health` and `takeover` need Helm 4.
      - if: env.ON_HOST == 'true'
        uses: azure/setup-helm@v4
        with:
          version: v4.2.0
      # The scenarios install these by themselves only as root.
      - if: env.ON_HOST == 'true'
        run: sudo apt-get update -qq && sudo apt-get install -qq -y --no-install-recommends lua5.1 redis-server
      - name: ${{ matrix.part }}
        timeout-minutes: 185
        run: |
          if [[ $ON_HOST == true ]]; then
            CI_IN_DEBIAN=1 .ci/run "$PART"
          else
            .ci/in-debian .ci/run "$PART"
          fi
      - if: matrix.part == 'lints' && !cancelled()
        run: .ci/in-debian make deny ARGS=advisories
      # A container that was stopped has not given its files back.
      - if: always()
        run: sudo chown -R "$(id -u)" ~/.cache/lockstep
      - if: always()
        uses: actions/cache/save@v4
        with:
          path: ~/.cache/lockstep
          key: ${{ steps.cache.outputs.cache-primary-key }}
