#!/usr/bin/env bash
# Writes docs/internals/results.md from the last runs of both suites.
set -euo pipefail
cd "$(dirname "$0")/../.."
document=$(docker run --rm -v "$PWD/tests:/tests:ro" -v /var/run/docker.sock:/var/run/docker.sock rarog-e2e-driver \
    publish /tests/e2e-scaling/results /tests/e2e-raft/results)
printf '%s\n' "$document" > docs/internals/results.md
