# A tag such as v0.5.0 runs `make ci`, `ci-full` and `ci-release`, makes the files of `make dist` for amd64 and arm64, and
# publishes them: images and charts under ghcr.io/OWNER/REPOSITORY, and all files as a release.
#
# Started by hand on a branch, it only runs the checks.
name: Release
on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  ci:
    uses: ./.github/workflows/parts.yml
    with:
      list: --list

  ci-full:
    uses: ./.github/workflows/parts.yml
    with:
      list: --list-full

  ci-release:
    uses: ./.github/workflows/parts.yml
    with:
      list: --list-release

  # The libraries inside the npm package and the jar.
  native:
    if: github.ref_type == 'tag'
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm, macos-15, macos-15-intel]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      # On Debian 12, as the programs.
      - if: runner.os == 'Linux'
        run: docker run --rm --volume "$PWD:/src" --workdir /src rust:1.100.1-bookworm .ci/native-libraries
      - if: runner.os == 'macOS'
        run: rustup toolchain install --profile minimal "$RUSTUP_TOOLCHAIN" && .ci/native-libraries
        env:
          RUSTUP_TOOLCHAIN: 1.100.1
      - uses: actions/upload-artifact@v4
        with:
          name: native-${{ matrix.runner }}
          path: dist/native

  packages:
    needs: native
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with:
          pattern: native-*
          merge-multiple: true
          path: dist/native
      - run: .ci/in-debian make dist ARGS='npm jar'
        env:
          RUSTUP_TOOLCHAIN: 1.100.1
      - uses: actions/upload-artifact@v4
        with:
          name: dist-packages
          path: dist/lockstep*

  dist:
    if: github.ref_type == 'tag'
    strategy:
      matrix:
        include:
          - { runner: ubuntu-24.04, parts: images wheel go charts }
          - { runner: ubuntu-24.04-arm, parts: images }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@v4
      - name: The tag names this version
        run: grep -qxF "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      # On Debian 12, so that the programs run wherever the C library is 2.36 or later.
      - name: Programs
        run: |
          docker run --rm --volume "$PWD:/src" --workdir /src --env "LOCKSTEP_COMMIT=$GITHUB_SHA" \
            rust:1.100.1-bookworm make dist ARGS=programs
          sudo chown -R "$(id -u)" dist
      - uses: actions/setup-python@v5
        with:
          python-version-file: .python-version
      # Registries take no upper case.
      - run: make dist ARGS='${{ matrix.parts }}' REGISTRY="ghcr.io/${GITHUB_REPOSITORY,,}"
        env:
          SOURCE_URL: ${{ github.server_url }}/${{ github.repository }}
      - uses: actions/upload-artifact@v4
        with:
          name: dist-${{ matrix.runner }}
          path: |
            dist
            !dist/SHA256SUMS

  publish:
    needs: [ci, ci-full, ci-release, dist, packages]
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: write
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with:
          pattern: dist-*
          merge-multiple: true
          path: dist
      - name: Images and charts
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          REGISTRY="ghcr.io/${GITHUB_REPOSITORY,,}" .ci/publish >"$RUNNER_TEMP/notes.md"
        env:
          DOWNLOAD_URL: ${{ github.server_url }}/${{ github.repository }}/releases/download/${{ github.ref_name }}
      - name: Release
        working-directory: dist
        run: |
          sha256sum -- lockstep* install.yaml application.yaml >SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --verify-tag --title "Lockstep ${GITHUB_REF_NAME#v}" \
            --notes-file "$RUNNER_TEMP/notes.md" ./*
