#!/usr/bin/env bash
# Lints and renders the Helm chart. Installs Helm with micromamba.
set -euo pipefail
cd "$(dirname "$0")/../.."
. tests/needs.sh

chart=packaging/helm/rarog tools=$RAROG_CACHE/tools/helm
[ -x "$tools/bin/helm" ] || micromamba create --quiet --yes --prefix "$tools" --channel conda-forge kubernetes-helm=4
render() { "$tools/bin/helm" template test "$chart" --set "$1"; }
fail() { echo "the chart $*" >&2 && exit 1; }

everything=uninstallHook=false,mqtt.enabled=true,tls.enabled=true,monitoring.enabled=true,networkPolicy.enabled=true,workers.enableMetrics=true
everything+=,ingress.enabled=true,ingress.host=rarog.example,ingress.tlsSecret=web,auth.existingSecret=keys,auth.keysFile=true
for pod in coordinator workers mqtt; do
    everything+=",$pod.tolerations[0].key=marker,$pod.nodeSelector.marker=a,$pod.serviceAccountName=marker,$pod.extraEnv[0].name=marker"
    everything+=",$pod.podLabels.marker=b,$pod.priorityClassName=marker,$pod.topologySpreadConstraints[0].topologyKey=marker"
done
"$tools/bin/helm" lint --strict --quiet "$chart"
"$tools/bin/helm" lint --strict --quiet "$chart" --set "$everything"
for setting in 'tolerations: .*marker' 'nodeSelector: .*marker' 'serviceAccountName: "marker"' '"name":"marker"' \
    '"marker":"b"' 'priorityClassName: "marker"' '"topologyKey":"marker"'; do
    [ "$(render "$everything" | grep -c "$setting")" -eq 3 ] || fail "does not give all pods $setting"
done
while read -r values expected; do
    [[ $(render "$values") == *"$expected"* ]] || fail "does not render $expected for $values"
done << 'CASES'
image.tag=12 image: "rarog:12"
image.digest=sha256:0a image: "rarog@sha256:0a"
fullnameOverride=cep,enabled=true name: cep-coordinator
bind=[::] --bind=[::]
podSecurityContext.runAsNonRoot=true securityContext: {"runAsNonRoot":true}
workers.extraVolumes[0].name=ca,workers.extraVolumeMounts[0].mountPath=/ca {"mountPath":"/ca"}
coordinator.service.annotations.a=b annotations: {"a":"b"}
workers.listeners[0].name=in,workers.listeners[0].pipeline=g/p,workers.listeners[0].port=8080 "listener.rarog.dev/in":"true"
networkPolicy.enabled=true,workers.listeners[0].name=in,workers.listeners[0].pipeline=g/p,workers.listeners[0].port=81,workers.listeners[0].from[0].ipBlock.cidr=10.0.0.0/8 ports: [{port: 81}]
mqtt.enabled=true,mqtt.image.repository=broker,mqtt.image.tag=2 image: "broker:2"
workers.service.port=9000,workers.apiKey=k name: test-rarog-workers
monitoring.enabled=true,monitoring.prometheus.scrapeInterval=5s interval: "5s"
CASES
[ "$(render autoscaling.enabled=true | grep -c '^  replicas:')" -eq 1 ] || fail "fixes the number of autoscaled workers"
for wrong in workers.replica=2 coordinator.replicas=2 ingress.enabled=true auth.keysFile=true; do
    ! render "$wrong" > /dev/null 2>&1 || fail "accepts $wrong"
done
grep -qxF "appVersion: $(sed -n 's/^version = //p' Cargo.toml | head -1)" "$chart/Chart.yaml" || fail "has another appVersion than Cargo.toml"
