#!/usr/bin/env bash
# Runs the README's Rust example in a new project whose only dependency is rarog-engine, from the checkout's last commit and
# without its lock file. Prints the CPU time of the cold release build. Usage: tests/embedding.sh [DIRECTORY TO KEEP]
set -euo pipefail

checkout=$(cd "$(dirname "$0")/.." && pwd)
project=${1:-$(mktemp -d)}
[ $# -gt 0 ] || trap 'rm -rf "$project"' EXIT
mkdir -p "$project/src"
cd "$project"
export CARGO_TARGET_DIR=$PWD/target

block() (cd "$checkout" && awk -v fence="\`\`\`$1" '/^```/ { inside = $0 == fence; next } inside' README.md)

block rust > src/main.rs
printf '[package]\nname = "embedding"\nedition = "2024"\n\n[workspace]\n\n' > Cargo.toml
block toml | sed "s|/path/to/rarog\"|$checkout\", rev = \"$(git -C "$checkout" rev-parse HEAD)\"|" >> Cargo.toml

cargo tree --edges normal,build --prefix none > tree.txt
grep -q '^rarog-engine ' tree.txt
heavy='rarog-(control|api|copies|model|runtime|connectors|server|ui)|openraft|tokio|hyper|rumqttc|async-nats|(rdkafka|openssl|postgres)[a-z-]*|cc|cmake'
if grep -E "^($heavy) " tree.txt; then
    echo "rarog-engine must not depend on these crates by default" >&2
    exit 1
fi

TIMEFORMAT='cold release build: %U s user, %S s system'
time cargo build --release --quiet
target/release/embedding | tee results.jsonl
grep -q '"event_type":"Hot"' results.jsonl
