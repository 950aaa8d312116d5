#!/usr/bin/env bash
# Builds the manual as a site, and prints the path of its first page. Installs mdBook with micromamba.
set -euo pipefail
cd "$(dirname "$0")/.."
. tests/needs.sh

tools=$(conda_tool mdbook-0.5.2 mdbook=0.5.2)
site=$CARGO_TARGET_DIR/book
# mdBook exits with 0 after warnings, such as for an unclosed HTML tag that hides text.
if ! log=$(MDBOOK_LOG=warn "$tools/bin/mdbook" build --dest-dir "$site" 2>&1) || [ -n "$log" ]; then
    echo "$log" >&2
    exit 1
fi
cmp docs/reference/language.md "$site/llms.txt"
echo "$site/index.html"
