#!/usr/bin/env bash
# Writes docs/internals/results.md from the last runs of both suites, and keeps its section on Kubernetes.
set -euo pipefail
cd "$(dirname "$0")/../.."
document=$(docker run --rm -v "$PWD/tests:/tests:ro" -v /var/run/docker.sock:/var/run/docker.sock rarog-e2e-driver \
    publish /tests/e2e-scaling/results /tests/e2e-raft/results)
kubernetes=$(sed -n '/^## Kubernetes$/,$p' docs/internals/results.md)
printf '%s\n\n%s\n' "$document" "$kubernetes" > docs/internals/results.md
