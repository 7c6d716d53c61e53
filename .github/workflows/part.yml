# Runs one part of .ci/run, and saves its build cache whatever the outcome.
name: Part
on:
  workflow_call:
    inputs:
      part:
        type: string
        required: true

permissions:
  contents: read

env:
  # As in docker/*.Dockerfile: new lints of a newer toolchain must not fail an unrelated change.
  RUSTUP_TOOLCHAIN: 1.95.0
  # Seconds: an hour for the part, and as much again for a first build on two cores.
  CI_LIMIT: 7200
  PART: ${{ inputs.part }}
  # These parts start containers, so they run on the host and only build in Debian.
  ON_HOST: ${{ inputs.part == 'containers' || inputs.part == 'compose' || startsWith(inputs.part, 'kubernetes') }}
  # Most parts need the same dependencies, and share a cache.
  CACHE: ${{ contains(fromJSON('["tests", "lints", "drills", "install"]'), inputs.part) && inputs.part || 'programs' }}

jobs:
  run:
    runs-on: ubuntu-24.04
    # Longer than the step's limit, so that there is time to save the cache.
    timeout-minutes: 145
    steps:
      # Upgrades build earlier releases from history.
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      # The runner's own disk is too small for the build and the images.
      - run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet /usr/local/.ghcup
      # RocksDB, dependencies, the programs of releases, and cargo's tools. A key is never overwritten, so each run has its
      # own: the next one continues a build that has failed or run out of time.
      - id: cache
        uses: actions/cache/restore@v4
        with:
          path: ~/.cache/lockstep
          key: ${{ env.CACHE }}-${{ env.RUSTUP_TOOLCHAIN }}-${{ hashFiles('Cargo.lock', 'Cargo.toml', '.ci/rocksdb') }}-${{ github.run_id }}-${{ github.run_attempt }}
          restore-keys: |
            ${{ env.CACHE }}-${{ env.RUSTUP_TOOLCHAIN }}-${{ hashFiles('Cargo.lock', 'Cargo.toml', '.ci/rocksdb') }}-
            ${{ env.CACHE }}-${{ env.RUSTUP_TOOLCHAIN }}-
      # The scenario `health` needs Helm 4.
      - if: env.ON_HOST == 'true'
        uses: azure/setup-helm@v4
        with:
          version: v4.0.0
      - name: ${{ inputs.part }}
        timeout-minutes: 125
        run: |
          if [[ $ON_HOST == true ]]; then
            sudo apt-get update -qq && sudo apt-get install -qq -y --no-install-recommends redis-server
            CI_IN_DEBIAN=1 .ci/run "$PART"
          else
            .ci/in-debian .ci/run "$PART"
          fi
      - if: inputs.part == 'lints' && !cancelled()
        run: .ci/in-debian make deny ARGS=advisories
      # A container that was stopped has not given its files back.
      - if: always()
        run: sudo chown -R "$(id -u)" ~/.cache/lockstep
      - if: always()
        uses: actions/cache/save@v4
        with:
          path: ~/.cache/lockstep
          key: ${{ steps.cache.outputs.cache-primary-key }}
