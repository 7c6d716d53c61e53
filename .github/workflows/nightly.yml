# Runs the parts of `make ci-full` every night.
name: Nightly
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  ci-full:
    uses: ./.github/workflows/parts.yml
    with:
      list: --list-full
