#!/usr/bin/env bash
# Type-checks what packaging/macos builds, except for Kafka, whose C library cannot be configured without a Mac.
set -euo pipefail
cd "$(dirname "$0")/.."
. packaging/toolchain.sh
. packaging/stage.sh

use_cross_rust aarch64-apple-darwin
# zig has the headers that the C sources of the dependencies need.
cargo-zigbuild check --locked --target aarch64-apple-darwin --target-dir "$CARGO_TARGET_DIR/macos" --no-default-features \
    --package rarog --package rarog-python --package rarog-golden --package rarog-testkit \
    --features rarog/demo,rarog/parquet,rarog-python/mimalloc,rarog-testkit/live
