#!/usr/bin/env python3
"""backtest.py RAROG [DAYS]: measures a backtest on Parquet against DuckDB, and w3 from Parquet against JSON."""

import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

EVENTS = 10_000_000
CARDS = 100_000
ROUNDS = 2
RULE = """stream Fraud = Payment .partition_by(card)
    .remember(mean: avg(amount, over: 30d, current: false), n: count(over: 30d, current: false))
    .where(n >= 10 and amount > 6.0 * mean) .emit(id, card, amount, mean)"""
STATELESS = "stream None = Payment .where(amount < 0.0) .emit(id, card, amount)"
WINDOW = """SELECT id, card, amount, avg(amount) OVER month AS mean FROM 'payments.parquet'
    WINDOW month AS (PARTITION BY card ORDER BY ts
        RANGE BETWEEN INTERVAL '30 days' - INTERVAL 1 microsecond PRECEDING AND INTERVAL 1 microsecond PRECEDING)
    QUALIFY count() OVER month >= 10 AND amount > 6 * mean"""
PAYMENTS = """COPY (SELECT range AS id, make_timestamptz(1767225600000000 + id * {step}) AS ts,
    'card-' || hash(id) % {cards} AS card, round(5 / sqrt(1e-9 + random()), 2) AS amount
    FROM range({events})) TO 'payments.parquet'"""


@dataclass
class Usage:
    seconds: float
    peak_bytes: int
    output: str


def measure(command: list[str]) -> Usage:
    with tempfile.TemporaryFile("w+") as output:
        process = subprocess.Popen(command, stdout=output, stderr=subprocess.DEVNULL)
        _, status, usage = os.wait4(process.pid, 0)
        if status:
            raise SystemExit(f"{command} has failed")
        output.seek(0)
        return Usage(usage.ru_utime + usage.ru_stime, usage.ru_maxrss * 1024, output.read())


def duckdb(sql: str) -> list[str]:
    script = "import duckdb, sys; duckdb.execute('SET threads = 1; SET enable_progress_bar = false; ' + sys.argv[1])"
    return [sys.executable, "-c", script, sql]


def fastest(*commands: list[str]) -> list[Usage]:
    rounds = [[measure(command) for command in commands] for _ in range(ROUNDS)]
    return [min(runs, key=lambda run: run.seconds) for runs in zip(*rounds, strict=True)]


def clear_alerts(alerts: Iterable[dict[str, float]]) -> list[float]:
    """Leaves out the amounts of exactly six times the mean, which rounding decides."""
    return sorted(alert["id"] for alert in alerts if alert["amount"] - 6 * alert["mean"] > 1e-9)


def backtest(rarog: str, days: int) -> None:
    measure(duckdb(PAYMENTS.format(step=days * 86_400_000_000 // EVENTS, cards=CARDS, events=EVENTS)))
    Path("rule.vpl").write_text(RULE)
    Path("stateless.vpl").write_text(STATELESS)
    ours, stateless, theirs, start = fastest(
        [rarog, "run", "rule.vpl", "--input", "payments.parquet"],
        [rarog, "run", "stateless.vpl", "--input", "payments.parquet"],
        duckdb(f"COPY ({WINDOW}) TO 'alerts.json'"),
        duckdb("SELECT 1"),
    )
    alerts = clear_alerts(json.loads(line)["data"] for line in ours.output.splitlines())
    if alerts != clear_alerts(map(json.loads, Path("alerts.json").read_text().splitlines())):
        raise SystemExit("the alerts differ")
    retained = EVENTS * min(30, days) // days
    print(f"{len(alerts)} alerts: rarog {ours.seconds:.2f} s, DuckDB {theirs.seconds - start.seconds:.2f} s")
    print(f"peak memory: rarog {ours.peak_bytes >> 20} MiB, DuckDB {theirs.peak_bytes >> 20} MiB")
    print(f"{(ours.peak_bytes - stateless.peak_bytes) / retained:.1f} bytes for each of {retained} retained payments")


def windows(rarog: str, program: Path) -> None:
    measure([rarog, "generate", "sensors", "--count", str(EVENTS), "--output", "sensors.jsonl"])
    measure(duckdb("COPY (FROM 'sensors.jsonl') TO 'sensors.parquet'"))
    runs = [[rarog, "run", str(program), "--input", f"sensors.{extension}"] for extension in ("jsonl", "parquet")]
    if measure(runs[0]).output != measure(runs[1]).output:
        raise SystemExit("the results of w3 differ")
    text, columns = fastest(*([*run, "--output", "none"] for run in runs))
    print(f"w3: JSON {text.seconds:.2f} s, Parquet {columns.seconds:.2f} s, ratio {columns.seconds / text.seconds:.2f}")


def main(binary: str, days: str = "30") -> None:
    rarog = str(Path(binary).resolve())
    program = Path(__file__).resolve().parents[1] / "throughput/programs/w3.vpl"
    with tempfile.TemporaryDirectory() as folder:
        os.chdir(folder)
        backtest(rarog, int(days))
        windows(rarog, program)


if __name__ == "__main__":
    if len(sys.argv) not in (2, 3):
        raise SystemExit(__doc__)
    main(*sys.argv[1:])
