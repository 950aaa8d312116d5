#!/usr/bin/env bash
# Looks for inputs that break a target: tests/fuzz/run.sh [SECONDS [TARGET…]], or --list to name the targets
#
# Runs each target (all of tests/fuzz/src/targets, if none is named) for so many seconds, 600 if nothing is said, as many at a time as
# there are processors. libFuzzer keeps inputs that reach new code in the cache and begins with them the next time.
set -euo pipefail
cd "$(dirname "$0")/../.."
. tests/needs.sh

all_targets() { sed -n 's/^ *name: "\(.*\)",$/\1/p' tests/fuzz/src/targets/*.rs; }
if [ "${1-}" = --list ]; then
    all_targets
    exit
fi
install_cpp_compiler

seconds=${1:-600}
targets=("${@:2}")
if [ ${#targets[@]} -eq 0 ]; then
    mapfile -t targets < <(all_targets)
fi
folder="$RAROG_CACHE/fuzz"
host=$(rustc -vV | sed -n 's/^host: //p')

# What cargo-fuzz sets as well; a stable compiler has all of it. With --target, scripts and macros that run while it builds are left
# as they are.
export RUSTFLAGS="-Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=4 \
    -Cllvm-args=-sanitizer-coverage-inline-8bit-counters -Cllvm-args=-sanitizer-coverage-pc-table \
    -Cllvm-args=-sanitizer-coverage-trace-compares"
export CARGO_TARGET_DIR="$RAROG_CACHE/target-coverage"
cargo build --locked --profile fuzz --target "$host" -p rarog-fuzz --features libfuzzer --example rarog-fuzz
program="$CARGO_TARGET_DIR/$host/fuzz/examples/rarog-fuzz"

look() { # TARGET
    local found="$folder/$1"
    mkdir -p "$found/inputs" "$found/failures"
    # A new input may take a minute and 4 GiB; the target itself says how much memory it may really have.
    RAROG_TARGET=$1 RAROG_SEED_FOLDER="$found/seeds" "$program" "$found/inputs" "$found/seeds" -dict="$found/seeds.words" \
        -artifact_prefix="$found/failures/" -max_total_time="$seconds" -max_len=65536 -timeout=60 -rss_limit_mb=4096 \
        > "$found/log" 2>&1 && return
    printf '%s: failed; %s ends with\n' "$1" "$found/log"
    tail -n 30 "$found/log"
    printf 'to read the input again:\nRAROG_INPUT=%s cargo test -p rarog-fuzz --test any_input %s\n' \
        "$(ls -t "$found"/failures/* | head -n 1)" "${1//-/_}"
    return 1
}
export -f look
export folder program seconds
printf '%s\n' "${targets[@]}" | xargs -P "$(nproc)" -I{} bash -c 'look {}'
