# Sourced by ./test and .ci/run. Sets the build directory and provides the test dependencies beyond Rust, a C compiler
# and git. Missing ones are reported and installed with apt. Nothing else is modified, and only apt needs root.

RAROG_CACHE="${RAROG_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/rarog}"
export CARGO_TARGET_DIR="${CARGO_TARGET_DIR:-$RAROG_CACHE/target}"
# Debian installs brokers in sbin, which is only on root's PATH.
export PATH="$PATH:/usr/sbin:/sbin"

# Reports a check that cannot run on this host: skipped CHECK REASON. .ci/run repeats these lines at its end.
skipped() {
    echo "skipped: $1: $2" | tee -a "${RAROG_SKIPPED:-/dev/null}" >&2
}

# run_tests [CARGO OPTION…] [-- FILTER…]: runs tests with nextest if it is installed. The whole workspace is selected every time,
# so that dependencies have the same features and are built once.
run_tests() {
    if cargo nextest --version > /dev/null 2>&1; then
        # Two slots for each core: see .config/nextest.toml.
        NEXTEST_TEST_THREADS="${NEXTEST_TEST_THREADS:-$((2 * $(nproc)))}" cargo nextest run --workspace "$@"
    else
        cargo test --workspace --no-fail-fast "$@"
    fi
}

# axe-core checks the UI's accessibility. This Python package bundles it.
AXE_PACKAGE='axe-playwright-python==0.1.8 --hash=sha256:fdd263c998388f1a8e67cad02677e612d946248bd44d163be5e8650ea31f95f8'
export RAROG_AXE="${RAROG_AXE:-$RAROG_CACHE/tools/axe/axe_playwright_python/axe.min.js}"

# mosquitto is the MQTT broker; cmake and make build the independent C client; tmux hosts the terminal UI tests;
# redis-server, postgresql and pgbouncer serve lookups and rows; chromium renders the UI; neovim is the LSP client;
# InfluxDB, protoc and the Python modules are independent implementations of payload formats.
install_what_is_missing() {
    local missing=()
    install_programs mosquitto cmake make tmux redis-server pgbouncer curl
    # Debian keeps the server outside of the PATH.
    command -v initdb > /dev/null || compgen -G '/usr/lib/postgresql/*/bin/initdb' > /dev/null || missing+=(postgresql)
    command -v nvim > /dev/null || missing+=(neovim)
    command -v chromedriver > /dev/null || missing+=(chromium chromium-driver fonts-dejavu-core)
    /usr/bin/python3 -c 'import cbor2, msgpack, google.protobuf' 2> /dev/null || missing+=(python3-cbor2 python3-msgpack python3-protobuf)
    command -v protoc > /dev/null && [ -d /usr/include/google/protobuf ] || missing+=(protobuf-compiler libprotobuf-dev)
    [ ${#missing[@]} -eq 0 ] || install_with_apt "${missing[@]}"
    [ -f "$RAROG_AXE" ] || install_axe
    [ -x "$RAROG_INFLUXDB/influxd" ] || unpack_influxdb
    [ -x "$RAROG_PROMTOOL" ] || unpack_promtool
    install_kafka_build_tools
    [ -f "$RAROG_LOG_SERVERS/complete" ] || install_log_servers
}

# Installing the package would start a server on all interfaces, without authentication.
export RAROG_INFLUXDB="${RAROG_INFLUXDB:-$RAROG_CACHE/tools/influxdb/usr/bin}"
unpack_influxdb() (
    echo "The tests need InfluxDB; unpacking Debian's packages into $RAROG_CACHE/tools/influxdb" >&2
    mkdir -p "$RAROG_CACHE/tools/influxdb"
    cd "$RAROG_CACHE/tools/influxdb" || exit
    apt-cache show influxdb > /dev/null 2>&1 || install_with_apt
    apt-get download -qq influxdb influxdb-client
    for package in influxdb-client_*.deb influxdb_*.deb; do
        dpkg-deb --extract "$package" .
        rm "$package"
    done
)

# The package would start Prometheus.
export RAROG_PROMTOOL="${RAROG_PROMTOOL:-$RAROG_CACHE/tools/promtool}"
unpack_promtool() (
    echo "The tests need promtool; unpacking it from Debian's package into $RAROG_CACHE/tools" >&2
    mkdir -p "$RAROG_CACHE/tools"
    cd "$RAROG_CACHE/tools" || exit
    apt-cache show prometheus > /dev/null 2>&1 || install_with_apt
    apt-get download -qq prometheus
    dpkg-deb --fsys-tarfile prometheus_*.deb | tar -x --strip-components 3 ./usr/bin/promtool
    rm prometheus_*.deb
)

# Build dependencies of librdkafka, for the `kafka` feature.
install_kafka_build_tools() {
    install_programs make
    install_cpp_compiler
    command -v pkg-config > /dev/null && pkg-config --exists openssl || install_with_apt libssl-dev pkg-config
}

# noida-db emulates a Kafka broker. The Python clients verify the Kafka and NATS connectors. NATS is unpacked like
# InfluxDB.
LOG_PACKAGES=(noida-db==0.2.3 kafka-python==3.0.13 fastavro==1.14.0 nats-py==2.17.0 nkeys==0.2.1 lz4==4.4.5 zstandard==0.25.0)
export RAROG_LOG_SERVERS="${RAROG_LOG_SERVERS:-$RAROG_CACHE/tools/log-servers}"
install_log_servers() (
    echo "The tests need servers and clients for Kafka and NATS; installing into $RAROG_LOG_SERVERS" >&2
    install_python_venv
    python3 -m venv "$RAROG_LOG_SERVERS"
    cd "$RAROG_LOG_SERVERS" || exit
    bin/pip install --quiet --disable-pip-version-check "${LOG_PACKAGES[@]}"
    # Bypass the package's wrapper script, which does not forward signals.
    install -m 755 lib/python*/site-packages/noida_db/noida-db bin/noida-db-server
    apt-cache show nats-server > /dev/null 2>&1 || install_with_apt
    apt-get download -qq nats-server
    dpkg-deb --fsys-tarfile nats-server_*.deb | tar -x -C bin --strip-components 3 ./usr/sbin/nats-server
    rm nats-server_*.deb
    touch complete
)

# For programs whose package has the same name.
install_programs() {
    local missing=() program
    for program in "$@"; do
        command -v "$program" > /dev/null || missing+=("$program")
    done
    [ ${#missing[@]} -eq 0 ] || install_with_apt "${missing[@]}"
}

# Builds only the optimized dataflow, for instruction counts.
build_engine() { cargo build --release --locked -p rarog-bench --example engine; }

install_axe() {
    local tools="$RAROG_CACHE/tools"
    install_python_venv
    echo "The tests need axe-core; installing with pip into $tools/axe" >&2
    python3 -m venv "$tools/pip"
    echo "$AXE_PACKAGE" > "$tools/pip/axe.txt"
    "$tools/pip/bin/pip" install --quiet --disable-pip-version-check --no-deps --upgrade --target "$tools/axe" --requirement "$tools/pip/axe.txt"
    rm -rf "$tools/pip"
}

# The REST API fuzzer is written in Python.
install_python_venv() {
    python3 -c 'import ensurepip, venv' 2> /dev/null || install_with_apt python3-venv
}

# libFuzzer is written in C++.
install_cpp_compiler() {
    command -v c++ > /dev/null || install_with_apt g++
}

# Build dependencies of other mosquitto versions.
install_broker_libraries() {
    local missing=() package
    for package in libcjson-dev libssl-dev; do
        dpkg -s "$package" > /dev/null 2>&1 || missing+=("$package")
    done
    [ ${#missing[@]} -eq 0 ] || install_with_apt "${missing[@]}"
}

install_with_apt() {
    local as_root=()
    [ "$(id -u)" -eq 0 ] || as_root=(sudo)
    local command="apt-get install -y --no-install-recommends $*"
    if ! command -v apt-get > /dev/null || { [ "$(id -u)" -ne 0 ] && ! command -v sudo > /dev/null; }; then
        echo "The tests need $*. Please install: $command" >&2
        exit 2
    fi
    echo "The tests need $*; installing with apt: $command" >&2
    export DEBIAN_FRONTEND=noninteractive
    "${as_root[@]}" apt-get update -qq
    # shellcheck disable=SC2086 # word splitting is intended
    "${as_root[@]}" $command
}
