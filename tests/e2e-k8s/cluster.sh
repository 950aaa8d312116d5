#!/bin/bash
# A real Kubernetes for tests, without any image registry. Needs root, Debian 12 and micromamba.
#
#   cluster.sh DIR PORT     control plane, kubelet, containerd, kube-proxy and CoreDNS; needs cgroup v1
#
# The API is at https://127.0.0.1:PORT; PORT+1 to PORT+3 are used too. DIR must be new or empty. It gets:
#   env     source it: KUBECONFIG, PATH, helm's folders     load    `load < image.tar`, as `docker save` writes it
#   down    stops everything and removes the cgroups        inside  `inside CMD…` runs where pods can be reached
#   log/    one file for each component
# K8S_TOOLS names a folder in which the programs are kept between runs (default: DIR/tools).
#
# Everything lives in its own PID, mount, network, host name and cgroup namespaces.
# That network has no link to the outside. The host's Docker, containerd, firewall and sysctls are not touched.
set -euo pipefail

NODE_IP=10.244.0.1 PODS=10.244.0.0/24 SERVICES=10.96.0.0/16 API_SERVICE_IP=10.96.0.1

die() { echo "cluster.sh: $*" >&2; exit 1; }

# wait_for WHAT CMD…
wait_for() {
    local what=$1 end=$((SECONDS + 180)); shift
    until "$@" >/dev/null 2>&1; do
        [ ! -s "$DIR/failed" ] || die "$(head -1 "$DIR/failed") has ended; see $DIR/log"
        ((SECONDS < end)) || die "no $what after 180 s; see $DIR/log"
        sleep 0.3
    done
}

# start NAME CMD…
start() {
    local name=$1; shift
    { "$@" >"$DIR/log/$name" 2>&1 || echo "$name" >>"$DIR/failed"; } &
}

install_tools() {
    local pair missing=()
    for pair in openssl:openssl tini:tini ip:iproute2 nft:nftables containerd:containerd runc:runc; do
        command -v "${pair%:*}" >/dev/null || missing+=("${pair#*:}")
    done
    if ((${#missing[@]})) || [ ! -e "$TOOLS/complete" ]; then apt-get -qq update || true; fi
    if ((${#missing[@]})); then apt-get -qq install -y --no-install-recommends "${missing[@]}" >/dev/null; fi
    [ ! -e "$TOOLS/complete" ] || return 0
    mkdir -p "$TOOLS/debs"
    micromamba create -q -y -p "$TOOLS/conda" -c conda-forge \
        kubernetes-server=1.34 kubernetes-client=1.34 kubernetes-helm etcd coredns >/dev/null
    # Unpacked, not installed: busybox-static would replace the host's busybox.
    (cd "$TOOLS/debs" && apt-get -qq -o APT::Sandbox::User=root download containernetworking-plugins busybox-static socat libwrap0)
    for deb in "$TOOLS"/debs/*.deb; do dpkg-deb -x "$deb" "$TOOLS/debian"; done
    touch "$TOOLS/complete"
}

# certificate NAME SUBJECT OPTION…
certificate() {
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 30 \
        -keyout "$PKI/$1.key" -out "$PKI/$1.crt" -subj "$2" "${@:3}" 2>/dev/null
}

# account FILE USER GROUP
account() {
    local token; token=$(openssl rand -hex 16)
    echo "$token,$2,$2,$3" >>"$PKI/tokens.csv"
    cat >"$DIR/$1" <<END
apiVersion: v1
kind: Config
current-context: test
contexts: [{name: test, context: {cluster: test, user: test}}]
clusters: [{name: test, cluster: {server: "https://127.0.0.1:$PORT", certificate-authority: "$PKI/ca.crt"}}]
users: [{name: test, user: {token: "$token"}}]
END
    chmod 600 "$DIR/$1"
}

make_accounts() {
    local signed=(-CA "$PKI/ca.crt" -CAkey "$PKI/ca.key" -addext basicConstraints=CA:FALSE)
    certificate ca /CN=test-ca
    certificate server /CN=server "${signed[@]}" \
        -addext "subjectAltName=IP:127.0.0.1,IP:$NODE_IP,IP:$API_SERVICE_IP,DNS:kubernetes.default.svc,DNS:kubernetes.default.svc.cluster.local"
    certificate to-kubelet /CN=api-server/O=system:masters "${signed[@]}"
    openssl genrsa -out "$PKI/accounts.key" 2048 2>/dev/null
    account kubeconfig admin system:masters
    account kubeconfig-node system:node:node-1 system:nodes
}

# Debian's busybox is the sandbox image, and a handy one for tests. The layout is that of `docker save`.
make_image() {
    local i=$DIR/image applet
    mkdir -p "$i/root/bin" "$i/root/tmp" && chmod 1777 "$i/root/tmp"
    cp "$TOOLS/debian/bin/busybox" "$i/root/bin/"
    for applet in $("$i/root/bin/busybox" --list); do [ "$applet" = busybox ] || ln -s busybox "$i/root/bin/$applet"; done
    tar -C "$i/root" -cf "$i/layer.tar" .
    printf '{"architecture":"%s","os":"linux","config":{"Env":["PATH=/bin"],"Cmd":["sleep","inf"]},"rootfs":{"type":"layers","diff_ids":["sha256:%s"]}}' \
        "$(dpkg --print-architecture)" "$(sha256sum <"$i/layer.tar" | cut -d' ' -f1)" >"$i/config.json"
    echo '[{"Config":"config.json","RepoTags":["localhost/pause:1","localhost/busybox:1"],"Layers":["layer.tar"]}]' >"$i/manifest.json"
    tar -C "$i" -cf "$DIR/busybox.tar" manifest.json config.json layer.tar
    rm -r "$i"
}

configure_node() {
    mkdir -p "$DIR"/{cni,var/lib,var/log,sysctl}
    cat >"$DIR/cni/10-pods.conflist" <<END
{"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "bridge", "bridge": "cni0", "isDefaultGateway": true,
 "hairpinMode": true, "ipam": {"type": "host-local", "ranges": [[{"subnet": "$PODS"}]]}}]}
END
    # /run and /var/lib are private to this cluster, so the default paths under them are too.
    cat >"$DIR/containerd.toml" <<END
version = 2
[plugins."io.containerd.internal.v1.opt"]
path = "/var/lib/containerd/opt"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/pause:1"
restrict_oom_score_adj = true # root may lack CAP_SYS_RESOURCE
disable_apparmor = true
[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = "$TOOLS/debian/usr/lib/cni"
conf_dir = "$DIR/cni"
END
    cat >"$DIR/kubelet.yaml" <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
address: $NODE_IP
port: $((PORT + 3))
healthzPort: 0
tlsCertFile: $PKI/server.crt
tlsPrivateKeyFile: $PKI/server.key
authentication: {x509: {clientCAFile: $PKI/ca.crt}}
cgroupDriver: cgroupfs
protectKernelDefaults: true
oomScoreAdj: 0
failSwapOn: false
makeIPTablesUtilChains: false
clusterDNS: [$NODE_IP]
clusterDomain: cluster.local
resolvConf: ""
volumePluginDir: /var/lib/kubelet/volume-plugins
imageGCHighThresholdPercent: 100 # a collected image cannot be pulled again
evictionHard: {memory.available: 100Mi}
END
    cat >"$DIR/Corefile" <<END
cluster.local in-addr.arpa {
    bind $NODE_IP
    errors
    kubernetes cluster.local in-addr.arpa {
        kubeconfig $DIR/kubeconfig test
    }
}
. {
    bind $NODE_IP
    template ANY ANY {
        rcode NXDOMAIN
    }
}
END
}

write_commands() {
    cat >"$DIR/env" <<END
export KUBECONFIG='$DIR/kubeconfig' KUBECACHEDIR='$DIR/cache' PATH='$TOOLS/conda/bin':\$PATH
export HELM_CACHE_HOME='$DIR/helm' HELM_CONFIG_HOME='$DIR/helm' HELM_DATA_HOME='$DIR/helm'
END
    cat >"$DIR/down" <<END
#!/bin/bash
# When the first process of a PID namespace ends, all others do, and its mounts and links go with them.
pid=\$(cat '$DIR/pid')
ours() { grep -qzxF '$DIR' /proc/\$pid/cmdline 2>/dev/null; }
if ours; then kill -KILL \$(cat /proc/\$pid/task/\$pid/children); fi
while ours; do sleep 0.1; done
while read -r group; do [ ! -d "\$group" ] || find "\$group" -depth -type d -delete; done <'$DIR/cgroups'
END
    cat >"$DIR/inside" <<END
#!/bin/bash
exec nsenter --target "\$(cat '$DIR/node-pid')" --net "\$@"
END
    cat >"$DIR/load" <<END
#!/bin/bash
exec ctr --address '$DIR/run/containerd/containerd.sock' --namespace k8s.io images import -
END
    chmod +x "$DIR"/{down,inside,load}
}

# Runs inside the private network.
control_plane() {
    local client=http://127.0.0.1:$((PORT + 1)) peer=http://127.0.0.1:$((PORT + 2))
    start etcd etcd --data-dir "$DIR/etcd" --unsafe-no-fsync --listen-client-urls "$client" --advertise-client-urls "$client" \
        --listen-peer-urls "$peer" --initial-advertise-peer-urls "$peer" --initial-cluster "default=$peer"
    start kube-apiserver kube-apiserver --etcd-servers "$client" --secure-port "$PORT" --bind-address 0.0.0.0 --advertise-address "$NODE_IP" \
        --tls-cert-file "$PKI/server.crt" --tls-private-key-file "$PKI/server.key" --client-ca-file "$PKI/ca.crt" \
        --token-auth-file "$PKI/tokens.csv" --authorization-mode Node,RBAC --service-cluster-ip-range "$SERVICES" \
        --service-account-issuer https://kubernetes.default.svc --service-account-key-file "$PKI/accounts.key" \
        --service-account-signing-key-file "$PKI/accounts.key" --kubelet-preferred-address-types InternalIP \
        --kubelet-client-certificate "$PKI/to-kubelet.crt" --kubelet-client-key "$PKI/to-kubelet.key"
    wait_for "API server" kubectl get --raw /readyz
    start kube-controller-manager kube-controller-manager --kubeconfig "$KUBECONFIG" --secure-port 0 --leader-elect=false \
        --root-ca-file "$PKI/ca.crt" --service-account-private-key-file "$PKI/accounts.key" --flex-volume-plugin-dir "$DIR/flex"
    start kube-scheduler kube-scheduler --kubeconfig "$KUBECONFIG" --secure-port 0 --leader-elect=false
}

relay() { LD_LIBRARY_PATH=$(echo "$TOOLS"/debian/usr/lib/*-linux-gnu) "$TOOLS/debian/usr/bin/socat" "$@"; }

# Cgroups are created under the caller's, so its limits still apply to the pods.
enter_cgroups() {
    local controller path group
    while IFS=: read -r _ controller path; do
        group=/sys/fs/cgroup/${controller#name=}${path%/}/k8s-$PORT
        [ -n "$controller" ] || continue
        mkdir -p "$group" && echo "$group" >>"$DIR/cgroups"
        if [ "$controller" = cpuset ]; then
            cat "$group/../cpuset.cpus" >"$group/cpuset.cpus"
            cat "$group/../cpuset.mems" >"$group/cpuset.mems"
        fi
        echo $$ >"$group/cgroup.procs"
    done <<<"$(cat /proc/self/cgroup)"
}

private_mounts() {
    local controller setting file
    umount --recursive /sys/fs/cgroup
    mount -t sysfs -o ro sysfs /sys # shows the links of this network
    mount -t tmpfs tmpfs /sys/fs/cgroup
    for controller in $(cut -d: -f2 /proc/self/cgroup); do
        mkdir "/sys/fs/cgroup/${controller#name=}"
        mount -t cgroup -o "${controller/#name=/none,name=}" cgroup "/sys/fs/cgroup/${controller#name=}"
    done
    # These mounts hide the host's sockets and state.
    mount --bind "$DIR/run" /run
    mount --bind "$DIR/var/lib" /var/lib
    mount --bind "$DIR/var/log" /var/log
    # The kubelet requires these host-wide sysctls and would write them. Bind-mount plain files over them so the kernel
    # keeps its own values.
    for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
        kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
        file=$DIR/sysctl/$(basename "${setting%=*}")
        echo "${setting#*=}" >"$file"
        mount --bind "$file" "/proc/sys/${setting%=*}"
    done
    mount --make-rshared / # only within this cluster: unshare has detached it from the host
}

run_node() {
    private_mounts
    hostname node-1
    ip link set lo up
    ip link add cni0 address 02:00:00:00:00:01 type bridge
    ip address add "$NODE_IP/24" dev cni0
    ip link set cni0 up
    ip route add "$SERVICES" dev cni0
    start relay-inside relay "UNIX-LISTEN:$DIR/api.sock,fork,backlog=128" "TCP:127.0.0.1:$PORT,nodelay"
    start containerd containerd --config "$DIR/containerd.toml"
    control_plane
    wait_for "sandbox image" ctr --namespace k8s.io images import "$DIR/busybox.tar"
    start kubelet kubelet --config "$DIR/kubelet.yaml" --kubeconfig "$DIR/kubeconfig-node" --node-ip "$NODE_IP"
    # The zeros keep kube-proxy from changing the host's connection tracking.
    start kube-proxy kube-proxy --kubeconfig "$KUBECONFIG" --proxy-mode nftables --cluster-cidr "$PODS" --oom-score-adj 0 \
        --conntrack-max-per-core 0 --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0
    start coredns coredns -conf "$DIR/Corefile"
    wait
}

# Volumes for claims to bind to. A released one is not used again.
make_volumes() {
    echo '{apiVersion: storage.k8s.io/v1, kind: StorageClass, provisioner: kubernetes.io/no-provisioner, volumeBindingMode: WaitForFirstConsumer,
      metadata: {name: standard, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}}' | sed '1i ---'
    for n in $(seq 24); do
        mkdir -p "$DIR/volumes/$n"
        echo "---
{apiVersion: v1, kind: PersistentVolume, metadata: {name: volume-$n}, spec: {storageClassName: standard,
 capacity: {storage: 100Gi}, accessModes: [ReadWriteOnce], local: {path: '$DIR/volumes/$n'},
 nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [node-1]}]}]}}}}"
    done
}

bring_up() {
    case $DIR in /run/* | /var/lib/* | /var/log/*) die "DIR must not be below /run, /var/lib or /var/log" ;; esac
    [ -z "$(ls -A "$DIR" 2>/dev/null)" ] || die "$DIR is not empty"
    [ -d /sys/fs/cgroup/memory ] || die "cgroup v1 is required"
    mkdir -p "$DIR"/{log,run} && mkdir -m 700 "$PKI" && touch "$DIR/cgroups"
    install_tools
    make_accounts
    write_commands
    make_image
    configure_node
    . "$DIR/env"
    env -i PATH="$PATH" HOME="$DIR" KUBECONFIG="$KUBECONFIG" K8S_TOOLS="$TOOLS" \
        setsid unshare --pid --fork --kill-child --mount-proc tini -- bash "$SELF" "$DIR" "$PORT" in-node </dev/null >"$DIR/log/up" 2>&1 &
    echo $! >"$DIR/pid"
    trap '"$DIR/down"' EXIT
    wait_for "default service account" kubectl get serviceaccount default
    wait_for "ready node" kubectl wait --for=condition=Ready --timeout=20s node/node-1
    local pid; pid=$(cat "$DIR/pid")
    for _ in tini bash; do read -r pid _ <"/proc/$pid/task/$pid/children" || true; done
    echo "$pid" >"$DIR/node-pid"
    make_volumes | kubectl create -f - >/dev/null
    trap - EXIT
    echo "Kubernetes is up after $SECONDS s. Use it with: . $DIR/env    End it with: $DIR/down"
}

[ $# -ge 2 ] || die "usage: cluster.sh DIR PORT"
SELF=$(realpath "$0") DIR=$(realpath -m "$1") PORT=$2 MODE=${3:-node}
TOOLS=$(realpath -m "${K8S_TOOLS:-$DIR/tools}") PKI=$DIR/pki
case $MODE in
    node) bring_up ;;
    # The rest is this script calling itself in its namespaces.
    in-node)
        trap 'echo up >>"$DIR/failed"' EXIT
        start relay-outside relay "TCP-LISTEN:$PORT,bind=127.0.0.1,fork,reuseaddr,nodelay,backlog=128" "UNIX-CONNECT:$DIR/api.sock"
        enter_cgroups
        exec unshare --net --uts --ipc --cgroup bash "$SELF" "$DIR" "$PORT" in-network
        ;;
    in-network)
        trap 'echo up >>"$DIR/failed"' EXIT
        run_node
        ;;
    *) die "usage: cluster.sh DIR PORT" ;;
esac
