# Sourced after functions.sh by the scripts that store servers together with their broker. Needs mosquitto's clients, curl and Python.

export RAROG_SECRET_BROKER=mqtt://127.0.0.1:21883 RAROG_SECRET_WEB=http://127.0.0.1:21880/
coordinator=http://127.0.0.1:21891

send() { mosquitto_pub -h 127.0.0.1 -p 21883 -q 1 -t "$@"; } # TOPIC OPTION…
start_persistent_broker() { # It keeps its sessions in ./mosquitto.db.
    printf '%s\n' "listener 21883 127.0.0.1" "allow_anonymous true" "user $(id -un)" "max_inflight_messages 0" "max_queued_messages 0" \
        "persistence true" "persistence_location $PWD/" > "$work/mosquitto.conf"
    begin broker mosquitto -c "$work/mosquitto.conf"
    broker=$!
    wait_for send ping -n 2> /dev/null
}
terminate() { # PROCESS…: stops them gracefully, one after the other
    local process
    for process; do
        kill "$process"
        wait "$process"
    done
}
start_web() { # STATUS: every request gets this status, and the floor of room a
    begin web python3 -c '
import http.server, sys
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.rfile.read(int(self.headers.get("content-length", 0)))
        self.send_response(int(sys.argv[1]))
        self.end_headers()
        self.wfile.write(b"""{"room":"a","floor":3}""")
    do_POST = do_GET
http.server.ThreadingHTTPServer(("127.0.0.1", 21880), Handler).serve_forever()' "$1"
    wait_for curl -s -o /dev/null "$RAROG_SECRET_WEB"
}
has_workers() { [ "$(ask workers --json 2> /dev/null | grep -c '"status": "ready"')" -eq "$1" ]; } # COUNT
start_servers() { # WORKERS: starts a cluster in the current folder, or with 0 a standalone worker
    local n
    servers=()
    if [ "$1" -eq 0 ]; then
        target=(--server http://127.0.0.1:21881)
        begin standalone "$rarog" server --bind 127.0.0.1 --port 21881 --state-dir standalone
        servers+=($!)
        wait_for ask ls > /dev/null 2>&1
        return
    fi
    target=(--coordinator "$coordinator")
    begin coordinator "$rarog" coordinator --bind 127.0.0.1 --port 21891 --raft-data-dir coordinator --ping-deadline 10m
    servers+=($!)
    for n in $(seq "$1"); do
        begin "worker-$n" "$rarog" server --bind 127.0.0.1 --port "2188$n" --worker-id "worker-$n" --coordinator "$coordinator" --state-dir "worker-$n"
        servers+=($!)
    done
    wait_for has_workers "$1"
}
ask() { "$rarog" "$@" "${target[@]}"; } # COMMAND…: runs it against the servers
listen() { # FILE OPTION…: writes the topics and payloads of the messages to the file
    mosquitto_sub -h 127.0.0.1 -p 21883 -q 1 -F '%t %p' -t ping "${@:2}" > "$1" &
    listener=$!
    processes+=($!)
    is_listening() { send ping -n && grep -q ^ping "$1"; }
    wait_for is_listening "$1"
}
enter() { mkdir "$work/$1" && cd "$work/$1"; } # FOLDER
