name: Long tests

on:
  schedule:
    - cron: "17 2 * * 6"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  list:
    runs-on: ubuntu-24.04
    outputs:
      parts: ${{ steps.list.outputs.parts }}
    steps:
      - uses: actions/checkout@v5
      - id: list
        run: echo "parts=$(./test --long list --json)" >> "$GITHUB_OUTPUT"

  part:
    needs: list
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.list.outputs.parts) }}
        exclude:
          # It needs root and cgroup v1.
          - part: kubernetes
    steps:
      - uses: actions/checkout@v5
        with:
          # Some parts build earlier releases.
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@v2
      - run: ./test --long "$PART"
        env:
          PART: ${{ matrix.part }}
