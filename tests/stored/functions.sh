# Sourced by the scripts that generate stored data. Their arguments are the binary of a release and, optionally, the output folder.

set -euo pipefail
rarog=$(realpath "$1")
here=$(realpath "$(dirname "$0")")
output=$(realpath "${2:-$here}")
stored=$(realpath "$(dirname "${BASH_SOURCE[0]}")")
work=$(mktemp -d)
unset "${!RAROG_@}"
export PATH="$PATH:/usr/sbin" XDG_CONFIG_HOME="$work" RAROG_CONTEXTS="$work/contexts.json"
cd "$work"
cp "$stored"/*.vpl .

processes=()
stop() { # PROCESS…: kills them with SIGKILL
    kill -9 "$@" 2> /dev/null || true
    wait "$@" 2> /dev/null || true
}
trap 'stop "${processes[@]}"; rm -rf "$work"' EXIT
begin() { # LOG COMMAND…: starts it in the background
    "${@:2}" > "$work/$1.log" 2>&1 &
    processes+=($!)
}
wait_for() { # COMMAND…: retries until it succeeds, for up to 60 s
    for _ in {1..600}; do
        "$@" && return
        sleep 0.1
    done
    echo "in vain: $*" >&2
    tail -n 5 "$work"/*.log >&2
    exit 1
}
keep() { # FOLDER FILE…: replaces the contents of FOLDER with the files
    rm -rf "${output:?}/$1"
    mkdir "$output/$1"
    cp -r "${@:2}" "$output/$1"
    find "$output/$1" -name lock -delete
}
records() { # Prints records of three types, some late and some invalid
    local i at
    for ((i = 0; i < 200; i++)); do
        at=$((1767254400000 + i * 1000 - (i % 17 == 16 ? 9000 : 0)))
        case $((i % 8)) in
            3) echo "{\"type\":\"Order\",\"at\":$at,\"id\":$((i / 8))}" ;;
            6) [ $((i % 3)) -eq 0 ] || echo "{\"type\":\"Payment\",\"at\":$at,\"order\":$((i / 8))}" ;;
            *) echo "{\"type\":\"Reading\",\"at\":$at,\"sensor\":\"s$((i % 3))\",\"celsius\":$((20 + i * 7 % 31)).5}" ;;
        esac
        [ $((i % 60)) -ne 30 ] || echo "{\"type\":\"Reading\",\"at\":$at,\"sensor\":\"s1\",\"celsius\":\"warm\"}"
    done
}
interrupted() { # FOLDER PROGRAM OPTION…: kills a run mid-input; stores its checkpoint and the remaining expected output
    local folder=$1 code=0
    shift
    cp all.jsonl input.jsonl
    "$rarog" run "$@" > whole.jsonl 2> run.log
    # A live run reads all available input in one go, so its file is extended between the two runs.
    [ "$folder" != from-file ] || head -n 100 all.jsonl > input.jsonl
    "$rarog" run "$@" --checkpoint-dir "$folder" --checkpoint-cut --batch-rows 100 > first.jsonl 2> run.log || code=$?
    [ "$code" -eq 86 ] || { echo "the run has ended with $code" >&2; exit 1; }
    cp -r "$folder" before
    cp all.jsonl input.jsonl
    "$rarog" run "$@" --checkpoint-dir "$folder" > rest.jsonl 2> run.log
    # The first run may have printed results beyond its checkpoint.
    [ -s rest.jsonl ]
    tail -n "$(wc -l < rest.jsonl)" whole.jsonl | cmp - rest.jsonl
    keep "$folder" before/* rest.jsonl
    rm -r before "$folder"
}
start_broker() { # PORT
    port=$1
    printf '%s\n' "listener $port 127.0.0.1" "allow_anonymous true" "user $(id -un)" "max_inflight_messages 0" > mosquitto.conf
    begin broker mosquitto -c mosquitto.conf
}
publish() { # TOPIC: publishes the records of standard input
    cat > published.jsonl
    sed "s/TOPIC/$1/" > publish.vpl << 'VPL'
connector from = file(path: "published.jsonl")
stream All = Reading
    .from(from)
    .to(broker, topic: "TOPIC")
VPL
    "$rarog" run publish.vpl --connector "broker=mqtt://127.0.0.1:$port" > publish.log 2>&1
}
