"""Compares batched output to ClickHouse with curl, which posts the same rows from a file.

Usage: clickhouse.py RAROG [ROWS]. Needs the servers of `./test --setup`.
"""

import json
import os
import socket
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request
from pathlib import Path

ROUNDS = 5
CACHE = Path(os.environ.get("RAROG_CACHE", Path.home() / ".cache/rarog"))
INSERT = "?query=INSERT+INTO+rows+FORMAT+JSONEachRow&date_time_input_format=best_effort"
TABLE = (
    "CREATE TABLE rows (event_type String, timestamp DateTime, device String, seq UInt64, celsius Float64) "
    "ENGINE = MergeTree ORDER BY (device, timestamp)"
)


def sql(url: str, query: str) -> str:
    with urllib.request.urlopen(url, query.encode()) as response:
        return str(response.read().decode().strip())


def start_server(directory: Path) -> tuple[subprocess.Popen[bytes], str]:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    template = (Path(__file__).parent.parent / "tests/live/formats/clickhouse.xml").read_text()
    config = directory / "config.xml"
    config.write_text(template.replace("PORT", str(port)).replace("DIR", str(directory)))
    usr = CACHE / "tools/stores/usr"
    server = subprocess.Popen(
        [usr / "sbin/clickhouse-server", f"--config-file={config}"],
        env={"LD_LIBRARY_PATH": str(usr / "lib/libraries")},
        cwd=directory,
    )
    url = f"http://127.0.0.1:{port}/"
    while server.poll() is None:
        try:
            sql(url, "SELECT 1")
            return server, url
        except OSError:
            time.sleep(0.1)
    sys.exit("ClickHouse has not started")


def write_rows(path: Path, rows: int) -> None:
    with path.open("w") as file:
        for seq in range(rows):
            at = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(1_769_846_400 + seq // 1000))
            row = {"event_type": "Reading", "timestamp": at, "device": f"device-{seq % 1000}", "seq": seq}
            print(json.dumps({**row, "celsius": seq % 997 / 10}, separators=(",", ":")), file=file)


def compare(rarog: str, rows: int, directory: Path, url: str) -> None:
    data = directory / "rows.jsonl"
    write_rows(data, rows)
    program = directory / "rows.vpl"
    program.write_text(
        f'connector rows = file(path: "{data}")\nconnector store = http(url: "{url}{INSERT}")\n'
        "event Reading: device: str, seq: int, celsius: float\n"
        'stream Rows = Reading .from(rows) .select(device, seq, celsius) .to(store, batch: "lines")\n'
    )
    commands = {
        "curl": ["curl", "--silent", "--fail", "--data-binary", f"@{data}", url + INSERT],
        "rarog": [rarog, "run", str(program), "--output", "none"],
    }
    rates: dict[str, list[float]] = {name: [] for name in commands}
    for _ in range(ROUNDS):
        for name, command in commands.items():
            sql(url, TABLE)
            began = time.perf_counter()
            subprocess.run(command, check=True, capture_output=True)
            rates[name].append(rows / (time.perf_counter() - began))
            if sql(url, "SELECT count(), uniqExact(seq) FROM rows") != f"{rows}\t{rows}":
                sys.exit(f"{name} has not stored each row once")
            inserts = sql(url, "SELECT max(max_block_number) FROM system.parts WHERE table = 'rows'")
            sql(url, "DROP TABLE rows")
            print(f"{name:6} {rates[name][-1]:9.0f} rows/s in {inserts} inserts")
    print(f"rarog / curl: {statistics.median(rates['rarog']) / statistics.median(rates['curl']):.2f}")


def main() -> None:
    with tempfile.TemporaryDirectory() as name:
        server, url = start_server(Path(name))
        try:
            compare(sys.argv[1], int(sys.argv[2]) if len(sys.argv) > 2 else 1_000_000, Path(name), url)
        finally:
            server.kill()
            server.wait()


if __name__ == "__main__":
    main()
