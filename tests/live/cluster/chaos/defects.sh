#!/usr/bin/env bash
# Checks that the chaos test finds each defect of defects.patch, within five schedules of two minutes.
#
# Usage: defects.sh [DEFECT…]
set -euo pipefail
cd "$(dirname "$0")/../../../.."
. tests/needs.sh

# What the test must say of each defect.
loss='rows are|no longer readable|gap in its input'
declare -A findings=(
    [missing-fsync]=$loss
    [early-acknowledgement]=$loss
    [absent-copy]=$loss
    [stale-read]='not linearizable|was not written'
)
defects=("$@")
[ $# -gt 0 ] || defects=("${!findings[@]}")
binary=$CARGO_TARGET_DIR/rarog-with-defects

# The patch is applied to the copy that CI works in, which its next run restores.
(
    flock 9
    python3 tests/runner/checkout.py mirror "$RAROG_CACHE/checkout"
    cd "$RAROG_CACHE/checkout"
    git apply tests/live/cluster/chaos/defects.patch
    # With a test, the dependencies have the features that they were already built with.
    cargo build --locked --workspace --bin rarog --test commands
    cp "$CARGO_TARGET_DIR/debug/rarog" "$binary"
) 9> "$RAROG_CACHE/checkout.lock"

for defect in "${defects[@]}"; do
    for seed in {1..5}; do
        if ! output=$(PLANTED_DEFECT=$defect RAROG_BIN=$binary RAROG_FIRST_SEED=$seed \
            run_tests --locked --test integration -- chaos::random 2>&1); then
            finding=$(grep -Em1 "${findings[$defect]}" <<< "$output") || { echo "$output" && exit 1; }
            echo "$defect, seed $seed: ${finding:0:200}"
            continue 2
        fi
    done
    echo "$defect was not found" >&2
    exit 1
done
