# Uses no cache, so that what is published depends only on the tag.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  release-check:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v5
        with:
          # The upgrade builds the last release.
          fetch-depth: 0
      - uses: ./.github/actions/setup
      - run: ./test --release

  macos:
    uses: ./.github/workflows/macos.yml
    with:
      profile: dist

  release:
    needs: [release-check, macos]
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: packaging/release
      - run: packaging/check
      - uses: actions/download-artifact@v5
        with:
          name: macos
          path: ~/.cache/rarog/target/packages
      - run: packaging/publish "$GITHUB_REF_NAME"
        env:
          GH_TOKEN: ${{ github.token }}
