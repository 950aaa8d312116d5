# Builds the archive and the wheel on Apple silicon, and runs the demo and the golden cases with them.
name: macOS

on:
  push:
    branches: [main]
  workflow_dispatch:
  workflow_call:
    inputs:
      profile:
        type: string
        required: true

permissions:
  contents: read

jobs:
  macos:
    runs-on: macos-15
    timeout-minutes: 180
    env:
      RUSTUP_TOOLCHAIN: 1.100.1
      RAROG_PROFILE: ${{ inputs.profile || 'release' }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --no-self-update
      - run: brew install bash coreutils gnu-tar
      - run: packaging/macos
      - uses: actions/upload-artifact@v4
        with:
          name: macos
          path: ~/.cache/rarog/target/packages/rarog*
          if-no-files-found: error
