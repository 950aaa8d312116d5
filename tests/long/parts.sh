# Sourced by tests/long.sh: the long parts, the paths that each depends on, and their commands.
#
# A part is sized for 30 minutes on two cores with a warm build cache, unless its purpose states otherwise. Its paths are
# its subject and its own code, not everything that it links.

LAST_RELEASE=(0.5.0 e8ed0d72)

MANIFESTS=(Cargo.lock '*Cargo.toml')
OPERATORS=(dataflow lang/plan)
ENGINE=("${OPERATORS[@]}" lang/src)
CHECKPOINTS=(runtime/src/checkpoint dataflow/src/state/snapshot)
CONTROL=(control/src control/{api,copies,model})
SIMULATION=("${CONTROL[@]}" control/tests/simulation)
CLUSTER=("${CONTROL[@]}" server/src tests/kit/src/cluster)
CHAOS=(tests/live/cluster/chaos tests/kit/src/machine)
MQTT=(connectors/src/mqtt connectors/kinds/src/mqtt.rs tests/kit/src/broker.rs)
OTHER_BROKERS=("${MQTT[@]}" tests/kit/other-brokers.sh tests/kit/src/other_broker.rs tests/live/other_brokers.rs)
CONTAINERS=(docker tests/e2e server/src src/cluster)
STORED_FORMATS=("${CHECKPOINTS[@]}" dataflow/src/operators dataflow/src/state control/{api,copies,model} control/src/raft
    runtime/src/pipeline/distributed)
# Most of what the fuzz targets parse.
PARSERS=(tests/fuzz lang/src dataflow/formats "${CHECKPOINTS[@]}" lang/plan/src/model runtime/src/reader/{dataset,unpack}
    runtime/src/output/dead_letters.rs connectors/src/websocket control/api/src control/src/raft)

part instructions "the instructions per event of 34 jobs, which may exceed the stored counts by 5 %" \
    "${ENGINE[@]}" Cargo.lock Cargo.toml benches/instructions.{py,json} benches/inputs.py benches/throughput
part growth "every operator and recipe with ten times the events, keys, length and rules" \
    "${ENGINE[@]}" benches/growth.{py,toml} benches/throughput/engine.rs docs/guides/recipes.md docs/reference/limits.md
random_part spellings 200 "N random programs, whose equivalent spellings need at most six times the instructions" \
    "${ENGINE[@]}" engine/tests/session/spellings.rs
random_part nexmark 200000 "N events in the 23 Nexmark queries against DuckDB, with one thread and with two" \
    "${ENGINE[@]}" tests/nexmark
random_part trailing 30000 "N events in trailing aggregates against a self-join in DuckDB" \
    dataflow/src/operators tests/trailing.py
random_part openapi 10 "N random requests per operation against running servers, checked against the OpenAPI documents" \
    control/api control/src/{coordinator,overview,worker} tests/openapi

random_part programs 1500 "N random programs per area against the reference implementation" \
    "${ENGINE[@]}" tests/definitions tests/kit/src/random.rs
random_part equivalence 2000 "N simulated cases for each kind of program and each property of per-key clocks" \
    "${OPERATORS[@]}" runtime tests/kit/src/equivalence
random_part states 30 "N random inputs per stateful operator, interrupted by checkpoints" \
    dataflow/src dataflow/tests/snapshot
random_part kernels 500000 "N random expressions per generator, in kernels against the interpreter" \
    dataflow/{columns,kernels} dataflow/tests/kernel lang/plan/src/eval
random_part properties 300000 "N random cases for the interpreter, the JSON decoder and the merge of backlogs" \
    lang/plan/src/eval dataflow/formats runtime/src/{order,wiring}
random_part mutations 5000 "N mutated inputs per fuzz target, without coverage" "${PARSERS[@]}"
random_part why 100 "N random inputs per program, whose results rarog why must explain" \
    dataflow/src/{operators,observe/trace} engine/src src/why.rs tests/cli/why_random.rs
random_part schedules 200000 "N random schedules of the checkpoint state machine, and of several workers" \
    runtime/src/{checkpoint,output/delivery,pipeline/distributed}

random_part clusters 20 "N simulated clusters with one fault of each kind, and as many Raft simulations" \
    "${SIMULATION[@]}" control/tests/raft_simulation
random_part faults 2500 "N simulated clusters with random faults" "${SIMULATION[@]}"
random_part faults-store 1000 "N simulated clusters with random faults and an object store" "${SIMULATION[@]}"
random_part faults-workers 1000 "N simulated clusters with random faults and pipelines on several workers" "${SIMULATION[@]}"
part defects "the simulation detects each planted defect within the seeds that are stated for it" "${SIMULATION[@]}"

random_part equivalence-live 100 "N generated cases on real processes and brokers" \
    connectors/src/{kafka,mqtt,nats,partitioned} connectors/kinds runtime/src tests/kit/src/equivalence tests/live/equivalence
random_part rotations 1000 "N random histories of log rotation, across stops and kills" runtime/src/source tests/live/positions
random_part edits 300 "N random edits of programs under traffic, on MQTT, JetStream, Kafka and files" \
    connectors/src/{kafka,mqtt,nats,partitioned} runtime/src/{checkpoint,pipeline,source} src/client/{apply.rs,diff} tests/live/edits
random_part chaos 1200 "N seconds of overlapping faults and actions on a cluster in three zones" \
    "${CLUSTER[@]}" "${CHECKPOINTS[@]}" "${CHAOS[@]}" connectors/src/{mqtt,nats,postgres} dataflow/src/state/spill
part chaos-defects "that test finds four planted defects" "${CHAOS[@]}"
random_part kills 60 "N faults in a row on a cluster with seven kinds of state" \
    "${CLUSTER[@]}" "${CHECKPOINTS[@]}" tests/live/cluster/kinds.rs
random_part exactly-once 80 "N kills of a run and of workers that deliver exactly once" \
    "${MQTT[@]}" connectors/src/{once,output_ledger}.rs runtime/src/{checkpoint,output/delivery} tests/live/{exactly_once,cluster/once}.rs
random_part inserts 1000000 "N rows reach ClickHouse in few inserts, through kills of both sides" \
    connectors/src/http tests/live/formats/stores.rs
random_part spills 100 "N kills of a run whose keys are all on disk" \
    "${CHECKPOINTS[@]}" dataflow/src/state/spill tests/cli/spill.rs
random_part workers 100 "N faults in a row on a pipeline with 3 workers, and a 16th of them each with 8 and 16" \
    "${CLUSTER[@]}" runtime/src/pipeline/distributed tests/live/cluster/parallel
random_part soak 25 "N minutes of upgrades, key rotations, backups, broker restarts and rescales under traffic" \
    "${CLUSTER[@]}" connectors/src/{mqtt,nats,postgres} tests/live/cluster/soak.rs
part upgrade "rolling upgrades from ${LAST_RELEASE[0]} under traffic" \
    "${STORED_FORMATS[@]}" tests/live/cluster/{kinds,upgrade}.rs
part upgrade-older "an upgrade from 0.3.0, with all servers stopped" \
    "${STORED_FORMATS[@]}" connectors/src/mqtt tests/live/cluster/{topics,upgrade}.rs
part autonomy "ten minutes without coordinators" control/copies control/src/{agent,worker} server/src/executor tests/live/cluster/deaths.rs
part measurements "the ignored tests that print figures" control/src/{agent,raft} control/tests/raft

for share in {1..6}; do
    random_part "fuzz-$share" 600 "N seconds of libFuzzer on every sixth target, from number $share" "${PARSERS[@]}"
done

part mosquitto-trixie "the live tests against the mosquitto of Debian trixie" "${MQTT[@]}" tests/kit/brokers.sh
part mosquitto-forky "the same for Debian forky" "${MQTT[@]}" tests/kit/brokers.sh
part rabbitmq-conda "cuts, kills and replicas against RabbitMQ 4 from conda-forge; needs micromamba" "${OTHER_BROKERS[@]}"
part rabbitmq-debian "the same over MQTT 3.1.1 against Debian's RabbitMQ" "${OTHER_BROKERS[@]}"
part nats "the same against Debian's NATS" "${OTHER_BROKERS[@]}"
part nats-forky "the tests of the NATS connector against the server of Debian testing" \
    connectors/src/{nats,partitioned} tests/kit/other-brokers.sh tests/live/logs/nats{,_upkeep}.rs
part containers-raft "all phases in containers, with Raft; needs Docker" "${CONTAINERS[@]}" control/src/raft tests/e2e-raft
part containers-scaling "the same with independent coordinators" "${CONTAINERS[@]}" tests/e2e-scaling
part kubernetes "the Helm chart with real pods, under faults; needs root, cgroup v1, Docker and micromamba" \
    packaging/helm control/src/kubernetes docker/Dockerfile tests/e2e-k8s

part features "Clippy on the binary without its default features, and on the library with each of its own" \
    "${MANIFESTS[@]}" connectors/{src,kinds} dataflow/formats engine/src runtime/src src
part embedding "the README's Rust example in a new project, without the lock file" \
    "${MANIFESTS[@]}" README.md engine/src tests/embedding.sh
part rust-version "the workspace compiles with the oldest Rust that it states; needs micromamba" "${MANIFESTS[@]}" '*.rs'
part macos "the binary and the Python module type-check for aarch64-apple-darwin, without Kafka; needs micromamba" \
    "${MANIFESTS[@]}" '*.rs' tests/macos.sh
part pip "the Python package installs from a git URL, and passes the golden cases" "${MANIFESTS[@]}" python
part packages "builds and tests the archives, Debian packages and wheels of both architectures; takes two hours" \
    Cargo.lock Cargo.toml packaging ':!packaging/helm' python/pyproject.toml

RAROG=$CARGO_TARGET_DIR/release/rarog
ENGINE_EXAMPLE=$CARGO_TARGET_DIR/release/examples/engine

# optimized TARGET FILTER…
# The CPU-bound parts are several times faster with optimization, and a loaded cluster of debug builds saturates two cores.
optimized() { run_tests --release --locked --test "$1" -- "${@:2}"; }

# The optimized unit tests of the crates that have random ones. rarog-features gives them the features of the workspace.
unit_tests() {
    run_selected_tests --release --locked --lib -p rarog-features -p rarog-formats -p rarog-plan -p rarog-runtime "$@"
}

# Builds an earlier release from the git history, without optimization, and keeps only its binary.
build_earlier_release() (
    commit=$1 binary=$2
    if ! git cat-file -e "$commit^{commit}" 2> /dev/null; then
        echo "commit $commit is missing; run git fetch --unshallow" >&2
        exit 1
    fi
    mkdir -p "${binary%/*}"
    sources=$(mktemp -d "$binary.XXXXXX")
    trap 'rm -rf "$sources"' EXIT
    git archive "$commit" | tar -x -C "$sources"
    CARGO_INCREMENTAL=0 cargo build --locked --manifest-path "$sources/Cargo.toml" --target-dir "$sources/target" --bin rarog \
        --config 'profile.dev.package."*".opt-level=0' --config profile.dev.debug=false --config profile.dev.strip=true
    mv "$sources/target/debug/rarog" "$binary"
)

# with_release VERSION COMMIT FILTER: runs the ignored tests that start with this release.
with_release() {
    local binary=$RAROG_CACHE/tools/releases/rarog-$1-$2
    [ -x "$binary" ] || build_earlier_release "$2" "$binary"
    RAROG_RELEASE=$binary optimized integration --ignored --nocapture "$3"
}

# Prints why a part cannot run on this host, if so.
obstacle_to() {
    case "$1" in
        containers-* | kubernetes) docker version > /dev/null 2>&1 || echo "no Docker engine is running" ;;&
        rabbitmq-conda | rust-version | macos | kubernetes) command -v micromamba > /dev/null || echo "micromamba is not installed" ;;
    esac
}

# run_part NAME [COUNT]: stops at the first error. A random part finds its seed in RAROG_FIRST_SEED.
run_part() {
    local count=${2-} obstacle feature targets threads workers
    obstacle=$(obstacle_to "$1")
    if [ -n "$obstacle" ]; then
        skipped "$1" "$obstacle"
        return
    fi
    case "$1" in
        build) build_steps ;;
        instructions)
            build_release --example engine
            benches/instructions.py "$ENGINE_EXAMPLE" "$RAROG"
            ;;
        growth)
            build_engine
            benches/growth.py "$ENGINE_EXAMPLE"
            ;;
        spellings)
            build_engine
            RAROG_ENGINE=$ENGINE_EXAMPLE RAROG_PROGRAMS=$count run_tests --locked --test session -- --ignored spellings::
            ;;
        nexmark)
            build_release
            for threads in 1 2; do
                WORKERS=$threads "$RAROG_DUCKDB/bin/python" tests/nexmark/check.py "$RAROG" "$count"
            done
            ;;
        trailing)
            build_release
            "$RAROG_DUCKDB/bin/python" tests/trailing.py "$RAROG" "$count"
            ;;
        openapi)
            build_release
            RAROG_BIN=$RAROG tests/openapi/run.sh --max-examples "$count"
            ;;
        programs) RAROG_PROGRAMS=$count optimized definitions definitions:: ;;
        equivalence) RAROG_CASES=$count optimized equivalence --nocapture equivalence_of_ ;;
        states) RAROG_PROGRAMS=$count RAROG_CASES=$((40 * count)) optimized dataflow snapshot:: ;;
        kernels) RAROG_KERNEL_CASES=$count optimized dataflow kernel:: ;;
        properties)
            # The decoder's test counts rounds of 12 chunks, and needs 20 of them.
            RAROG_CASES=$count RAROG_PROGRAMS=$((20 + count / 100)) \
                unit_tests -- matches_reference_evaluator decoder_matches_reference backlog_order_is_independent_of_fetches
            ;;
        mutations) RAROG_CASES=$count optimized any_input ;;
        why) RAROG_WHY_SEEDS=$count optimized integration cli::why_random:: ;;
        schedules) RAROG_SCHEDULES=$count unit_tests -- invariants_hold_for_random_schedules ;;
        clusters) RAROG_SEEDS=$count optimized control keep_one_live_owner same_seed_reproduces committed_writes_are_never_lost ;;
        faults) RAROG_FAULT_SEEDS=$count optimized control lost_whatever_fails ;;
        faults-store) RAROG_FAULT_SEEDS=$count optimized control lost_with_an_object_store ;;
        faults-workers) RAROG_FAULT_SEEDS=$count optimized control lost_on_several_workers ;;
        defects) RAROG_DEFECTS=100 optimized control simulation::planted ;;
        equivalence-live) RAROG_CASES=$count optimized integration --ignored --nocapture live::equivalence:: ;;
        rotations) RAROG_SEEDS=$count optimized integration random_rotations_lose_and_repeat_nothing_silently ;;
        edits)
            # A seed makes 25 edits on each of the four transports.
            RAROG_EDIT_SEEDS=$(((count + 99) / 100)) optimized integration random_edits_are_exact_or_refused
            ;;
        chaos) RAROG_CHAOS_SECONDS=$count optimized integration chaos::random ;;
        chaos-defects) tests/live/cluster/chaos/defects.sh ;;
        kills) RAROG_KILLS=$count optimized integration all_state_kinds_survive_faults ;;
        exactly-once) RAROG_KILLS=$count optimized integration live::exactly_once::exactly_once_across_kills exactly_once_across_failovers ;;
        inserts) RAROG_ROWS=$count optimized integration few_inserts_lose_no_row ;;
        spills) RAROG_KILLS=$count optimized integration cli::spill::kills ;;
        workers)
            RAROG_KILLS=$count optimized integration parallel::faults::results
            for workers in 8 16; do
                RAROG_KILLS=$(((count + 8) / 16)) RAROG_PIPELINE_WORKERS=$workers optimized integration parallel::faults::results
            done
            ;;
        soak) RAROG_SOAK_MINUTES=$count with_release "${LAST_RELEASE[@]}" soak:: ;;
        upgrade) with_release "${LAST_RELEASE[@]}" rolling_upgrade_keeps_ ;;
        upgrade-older) with_release 0.3.0 9aeafad0 upgrade_merges_split_sessions ;;
        autonomy) RAROG_AWAY=600 run_tests --test integration -- windows_continue_without_coordinators ;;
        measurements) run_tests --lib --test control -- --ignored --nocapture ;;
        fuzz-*)
            mapfile -t targets < <(tests/fuzz/run.sh --list | sed -n "${1#*-}~6p")
            tests/fuzz/run.sh "$count" "${targets[@]}"
            ;;
        mosquitto-*) tests/kit/brokers.sh "${1#*-}" ;;
        rabbitmq-* | nats*) tests/kit/other-brokers.sh "$1" ;;
        containers-*) "tests/e2e-${1#*-}/run.sh" ;;
        kubernetes) tests/e2e-k8s/run.sh ;;
        features)
            cargo clippy --workspace --exclude rarog-python --no-default-features --locked -- -D warnings
            for feature in "" avro protobuf; do
                cargo clippy -p rarog-engine --features "$feature" --locked -- -D warnings
            done
            ;;
        embedding) tests/embedding.sh ;;
        rust-version)
            local oldest prefix
            oldest=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
            prefix=$(conda_tool "rust-$oldest" --no-deps "rust=$oldest" "rust-std-$(uname -m)-unknown-linux-gnu=$oldest")
            PATH=$prefix/bin:$PATH cargo check --workspace --locked --target-dir "$CARGO_TARGET_DIR/rust-$oldest"
            ;;
        macos) tests/macos.sh ;;
        pip)
            local venv=$CARGO_TARGET_DIR/python/venv tests=$PWD/python/tests
            python3 -m venv --clear "$venv"
            "$venv/bin/pip" install pytest "git+file://$PWD@$(git rev-parse HEAD)#subdirectory=python"
            cd "$venv"
            PYTHONDONTWRITEBYTECODE=1 bin/pytest -q -p no:cacheprovider "$tests/test_golden.py"
            ;;
        packages)
            RAROG_PROFILE=${RAROG_PROFILE:-release} packaging/release
            packaging/check
            ;;
        *)
            echo "the part $1 has no command" >&2
            return 1
            ;;
    esac
}
