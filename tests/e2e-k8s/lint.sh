#!/usr/bin/env bash
# Lints and renders the Helm chart. Installs Helm with micromamba.
set -euo pipefail
cd "$(dirname "$0")/../.."
. tests/needs.sh

chart=packaging/helm/rarog tools=$RAROG_CACHE/tools/helm
[ -x "$tools/bin/helm" ] || micromamba create --quiet --yes --prefix "$tools" --channel conda-forge kubernetes-helm=4
render() { "$tools/bin/helm" template test "$chart" --set "$1"; }
fail() { echo "the chart $*" >&2 && exit 1; }

everything=mqtt.enabled=true,tls.enabled=true,monitoring.enabled=true,networkPolicy.enabled=true,workers.enableMetrics=true
everything+=,ingress.enabled=true,ingress.host=rarog.example,ingress.tlsSecret=web,auth.existingSecret=keys,auth.keysFile=true
for pod in coordinator workers mqtt; do
    everything+=",$pod.tolerations[0].key=marker,$pod.nodeSelector.marker=a,$pod.serviceAccountName=marker,$pod.extraEnv[0].name=marker"
done
"$tools/bin/helm" lint --strict --quiet "$chart"
"$tools/bin/helm" lint --strict --quiet "$chart" --set "$everything"
for setting in 'tolerations: .*marker' 'nodeSelector: .*marker' 'serviceAccountName: "marker"' '"name":"marker"'; do
    [ "$(render "$everything" | grep -c "$setting")" -eq 3 ] || fail "does not give all pods $setting"
done
for wrong in workers.replica=2 coordinator.replicas=2 ingress.enabled=true auth.keysFile=true; do
    ! render "$wrong" > /dev/null 2>&1 || fail "accepts $wrong"
done
grep -qxF "appVersion: $(sed -n 's/^version = //p' Cargo.toml | head -1)" "$chart/Chart.yaml" || fail "has another appVersion than Cargo.toml"
