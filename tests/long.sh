#!/usr/bin/env bash
# The parts of ./test --long. Each is sized for 30 minutes on two cores, with a warm build cache.
set -euo pipefail
cd "$(dirname "$0")/.."
. tests/needs.sh
export NEXTEST_PROFILE=long

PARTS=$(cat << 'END'
programs        1,500 random programs per area against the reference implementation
equivalence     20,000 simulated ways to run a pipeline against one undisturbed thread, from a fresh seed
nexmark         the 23 Nexmark queries against DuckDB, on 50,000 events and on 200,000 with two threads
trailing        trailing aggregates against a self-join in DuckDB
instructions    the instructions per event of 26 jobs, which may exceed the stored counts by 5 %
growth          every operator and recipe with ten times the events, keys, length and rules
features        Clippy on the binary without its default features, and on the library with each of its own
embedding       the README's Rust example in a new project, without the lock file
rust-version    the workspace compiles with the oldest Rust that it states; needs micromamba
pip             the Python package installs from a git URL, and passes the golden cases
packages        builds and tests the archives, Debian packages and wheels of both architectures; takes two hours
openapi         random requests against running servers, checked against the OpenAPI documents
states          30 random inputs per stateful operator, interrupted by checkpoints
schedules       200,000 random schedules of the checkpoint state machine, and of several workers
clusters        20 simulated clusters with one fault of each kind, and 12 Raft simulations
faults-1        simulated clusters with random faults, seeds 1 to 2,500
faults-2        seeds 2,501 to 5,000
faults-3        seeds 5,001 to 7,500
faults-4        seeds 7,501 to 10,000
defects         defects planted in the simulation, and 1,000 seeds each with an object store and on several workers
equivalence-live 100 generated cases on real processes and brokers, from a fresh seed
kills           60 faults in a row on a cluster of real processes
spills          100 kills of a run whose keys are all on disk
workers         100 faults in a row on a pipeline with 3 workers, and 6 each with 8 and 16
soak            25 minutes of upgrades, key rotations, backups, broker restarts and rescales under traffic
upgrade         upgrades from 0.2.0 and 0.3.0, which it builds from the git history
autonomy        ten minutes without coordinators
measurements    the ignored tests that print figures
fuzz-1          libFuzzer, ten minutes per target: every sixth target, from the first
fuzz-2          the same from the second
fuzz-3          the same from the third
fuzz-4          the same from the fourth
fuzz-5          the same from the fifth
fuzz-6          the same from the sixth
mosquitto-trixie the live tests against the mosquitto of Debian trixie
mosquitto-forky the same for Debian forky
rabbitmq-conda  cuts, kills and replicas against RabbitMQ 4 from conda-forge; needs micromamba
rabbitmq-debian the same over MQTT 3.1.1 against Debian's RabbitMQ
nats            the same against Debian's NATS
nats-forky      the tests of the NATS connector against the server of Debian testing
containers-raft all phases in containers, with Raft
containers-scaling the same with independent coordinators
kubernetes      the Helm chart with real pods, under faults; needs root, cgroup v1, Docker and micromamba
END
)

# The CPU-bound parts are several times faster with optimization, and a loaded cluster of debug builds saturates two cores.
optimized() { run_tests --release --locked --test integration --test dataflow --test control -- "$@"; }

# with_release VERSION COMMIT TEST
with_release() {
    local release=$RAROG_CACHE/tools/rarog-$1
    mkdir -p "$release" && git archive "$2" | tar -x -C "$release" &&
        cargo build --locked --manifest-path "$release/Cargo.toml" --target-dir "$release/target" --bin rarog \
            --config 'profile.dev.package."*".opt-level=0' --config profile.dev.debug=false &&
        RAROG_RELEASE=$release/target/debug/rarog run_tests --test integration -- --ignored --nocapture "$3"
}

run_part() {
    local targets feature
    case "$1" in
        programs) RAROG_PROGRAMS=1500 optimized definitions:: ;;
        equivalence)
            local seed=${RAROG_FIRST_SEED:-$SRANDOM}
            echo "RAROG_FIRST_SEED=$seed"
            RAROG_FIRST_SEED=$seed RAROG_CASES=${RAROG_CASES:-20000} run_tests --release --locked --test equivalence -- --nocapture
            ;;
        nexmark)
            install_python_venv && install_duckdb && build_release &&
                "$RAROG_DUCKDB/bin/python" tests/nexmark/check.py "$CARGO_TARGET_DIR/release/rarog" 50000 &&
                WORKERS=2 "$RAROG_DUCKDB/bin/python" tests/nexmark/check.py "$CARGO_TARGET_DIR/release/rarog" 200000
            ;;
        trailing)
            install_python_venv && install_duckdb && cargo test --workspace --locked --test integration --no-run &&
                "$RAROG_DUCKDB/bin/python" tests/trailing.py "$CARGO_TARGET_DIR/debug/rarog"
            ;;
        instructions)
            install_programs valgrind && build_engine && cargo test --workspace --locked --test integration --no-run &&
                benches/instructions.py "$CARGO_TARGET_DIR/release/examples/engine" "$CARGO_TARGET_DIR/debug/rarog"
            ;;
        growth) install_programs valgrind && build_engine && benches/growth.py "$CARGO_TARGET_DIR/release/examples/engine" ;;
        features)
            cargo clippy --workspace --exclude rarog-python --no-default-features --locked -- -D warnings || return
            for feature in "" avro protobuf; do
                cargo clippy -p rarog-engine --features "$feature" --locked -- -D warnings || return
            done
            ;;
        embedding) tests/embedding.sh ;;
        rust-version)
            local oldest prefix
            oldest=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
            prefix=$(conda_tool "rust-$oldest" --no-deps "rust=$oldest" "rust-std-$(uname -m)-unknown-linux-gnu=$oldest") &&
                PATH=$prefix/bin:$PATH cargo check --workspace --locked --target-dir "$CARGO_TARGET_DIR/rust-$oldest"
            ;;
        pip)
            local venv=$CARGO_TARGET_DIR/python/venv tests=$PWD/python/tests
            python3 -m venv --clear "$venv" && "$venv/bin/pip" install pytest "git+file://$PWD@$(git rev-parse HEAD)#subdirectory=python" &&
                (cd "$venv" && PYTHONDONTWRITEBYTECODE=1 bin/pytest -q -p no:cacheprovider "$tests/test_golden.py")
            ;;
        packages) RAROG_PROFILE=${RAROG_PROFILE:-release} packaging/release && packaging/check ;;
        openapi) tests/openapi/run.sh ;;
        states) RAROG_PROGRAMS=30 optimized snapshot:: ;;
        schedules) RAROG_SCHEDULES=200000 run_tests --lib -- checkpoint:: distributed:: ;;
        clusters) RAROG_SEEDS=20 RAFT_SEEDS=3..15 optimized simulation:: ;;
        faults-*) RAROG_FIRST_SEED=$(((${1#*-} - 1) * 2500 + 1)) RAROG_FAULT_SEEDS=2500 optimized whatever_fails ;;
        defects) RAROG_DEFECTS=100 RAROG_FAULT_SEEDS=1000 optimized simulation::planted with_an_object_store on_several_workers ;;
        equivalence-live)
            RAROG_FIRST_SEED=${RAROG_FIRST_SEED:-$((RANDOM * 32768 + RANDOM))} run_tests --test integration -- --ignored --nocapture live::equivalence
            ;;
        kills) RAROG_KILLS=60 optimized live::cluster::kinds:: ;;
        spills) RAROG_KILLS=100 optimized spill::kills ;;
        workers)
            RAROG_KILLS=100 optimized parallel::faults::results &&
                RAROG_PIPELINE_WORKERS=8 optimized parallel::faults::results &&
                RAROG_PIPELINE_WORKERS=16 optimized parallel::faults::results
            ;;
        upgrade) with_release 0.2.0 1d8ec8a rolling_upgrade_keeps_counts_exact && with_release 0.3.0 9aeafad0 upgrade_merges_split_sessions ;;
        soak) with_release 0.3.0 9aeafad0 soak:: ;;
        autonomy) RAROG_AWAY=600 run_tests --test integration -- windows_continue_without_coordinators ;;
        measurements) run_tests --lib --test control -- --ignored --nocapture ;;
        fuzz-*)
            mapfile -t targets < <(tests/fuzz/run.sh --list | sed -n "${1#*-}~6p")
            tests/fuzz/run.sh 600 "${targets[@]}"
            ;;
        mosquitto-*) tests/kit/brokers.sh "${1#*-}" ;;
        rabbitmq-* | nats*) tests/kit/other-brokers.sh "$1" ;;
        kubernetes) tests/e2e-k8s/run.sh ;;
        containers-*) "tests/e2e-${1#*-}/run.sh" ;;
    esac
}

if [ "$*" = "list --json" ]; then
    echo "[$(sed 's/ .*//; s/.*/"&"/' <<< "$PARTS" | paste -sd,)]"
    exit
elif [ "${1-}" = list ]; then
    while read -r name purpose; do printf '%-20s%s\n' "$name" "$purpose"; done <<< "$PARTS"
    exit
fi
mapfile -t names < <(cut -d' ' -f1 <<< "$PARTS")
[ $# -gt 0 ] || set -- "${names[@]}"
for part in "$@"; do
    if ! grep -qxF -e "$part" <(printf '%s\n' "${names[@]}"); then
        echo "unknown part '$part'; ./test --long list names them" >&2
        exit 2
    fi
done

install_what_is_missing
results=() status=0
for part in "$@"; do
    printf '\n== %s\n' "$part"
    start=$SECONDS result=passed
    if [[ $part = containers-* ]] && ! docker version > /dev/null 2>&1; then
        result="skipped: no Docker engine is running"
    elif [ "$part" = rabbitmq-conda ] && ! command -v micromamba > /dev/null; then
        result="skipped: micromamba is not installed"
    else
        run_part "$part" || result=FAILED status=1
    fi
    results+=("$(printf '%-20s%5d s  %s' "$part" $((SECONDS - start)) "$result")")
done
printf '\n'
printf '%s\n' "${results[@]}"
exit "$status"
