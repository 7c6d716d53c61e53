# A tag such as v0.3.0 runs CI, makes the files of `make dist` for amd64 and arm64, and drafts a release with them.
name: Release
on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  ci:
    uses: ./.github/workflows/ci.yml

  dist:
    strategy:
      matrix:
        include:
          - { runner: ubuntu-24.04, parts: images wheel go charts }
          - { runner: ubuntu-24.04-arm, parts: images }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v4
      - name: The tag names this version
        run: grep -qxF "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      # On Debian 12, so that the programs run wherever the C library is 2.36 or later.
      - name: Programs
        run: |
          docker run --rm --volume "$PWD:/src" --workdir /src --env "LOCKSTEP_COMMIT=$GITHUB_SHA" \
            rust:1.95.0-bookworm make dist ARGS=programs
          sudo chown -R "$(id -u)" dist
      - run: make dist ARGS='${{ matrix.parts }}'
      - uses: actions/upload-artifact@v4
        with:
          name: dist-${{ matrix.runner }}
          path: |
            dist
            !dist/SHA256SUMS

  draft:
    needs: [ci, dist]
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          pattern: dist-*
          merge-multiple: true
      - run: |
          sha256sum -- lockstep* >SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "Lockstep ${GITHUB_REF_NAME#v}" \
            --notes 'CHANGELOG.md lists the changes.' SHA256SUMS lockstep*
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
