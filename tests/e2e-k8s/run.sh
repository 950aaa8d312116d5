#!/usr/bin/env bash
# Runs the Helm chart on a one-node Kubernetes with real pods, and injects faults under traffic. Prints the table of docs/internals/results.md.
# Needs root, Debian 12 with cgroup v1, Docker and micromamba. RAROG_BIN names a binary to use instead of a release build.
# K8S_PHASE selects the phases whose names contain it.
set -euo pipefail
cd "$(dirname "$0")/../.."
. tests/needs.sh

if [ -z "${RAROG_BIN-}" ]; then
    install_what_is_missing
    build_release
    export RAROG_BIN=$CARGO_TARGET_DIR/release/rarog
fi
command -v mosquitto_pub > /dev/null || install_with_apt mosquitto-clients
objcopy --strip-debug "$RAROG_BIN" docker/dist/rarog
docker pull --quiet debian:bookworm-slim > /dev/null 2>&1 && docker pull --quiet eclipse-mosquitto:2.0.22 > /dev/null 2>&1 || docker/stand-ins.sh
docker build --quiet -f docker/Dockerfile --target prebuilt -t localhost/rarog:e2e . > /dev/null

work=$(mktemp -d)
trap '[ ! -x "$work/down" ] || "$work/down"; rm -rf --one-file-system "$work"' EXIT
K8S_TOOLS=$RAROG_CACHE/tools/kubernetes tests/e2e-k8s/cluster.sh "$work" "${K8S_PORT:-16443}"
# shellcheck disable=SC1091 # written by cluster.sh
. "$work/env"
for image in localhost/rarog:e2e eclipse-mosquitto:2.0.22; do docker save "$image" | "$work/load" > /dev/null; done
"$work/inside" python3 tests/e2e-k8s/phases.py "$work"
