# Runs what has to pass before a change lands: the parts of `make ci`.
name: CI
on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  ci:
    uses: ./.github/workflows/parts.yml
    with:
      list: --list
