#!/usr/bin/env python3
"""frames.py RAROG [ROWS]: measures the Python package against `rarog run` on Parquet, and against pandas."""

import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from datetime import datetime
from pathlib import Path

import numpy as np
import pandas as pd
import pyarrow as pa
import pyarrow.compute
import pyarrow.json
import pyarrow.parquet
import rarog

PROGRAMS = Path(__file__).absolute().parent / "throughput" / "programs"
ROUNDS = 3
CARDS = 100_000
PUSHES = 10_000
MEANS = "stream Means = Payment .partition_by(card) .remember(mean: avg(amount, over: 30d)) .emit(mean)"


def cpu_seconds(work: Callable[[], object]) -> float:
    before = time.process_time() + sum(os.times()[2:4])
    work()
    return time.process_time() + sum(os.times()[2:4]) - before


def compare(name: str, ours: Callable[[], object], other: str, theirs: Callable[[], object]) -> None:
    pairs = [(cpu_seconds(ours), cpu_seconds(theirs)) for _ in range(ROUNDS)]
    own, their = sorted(pairs, key=lambda pair: pair[0] / pair[1])[ROUNDS // 2]
    print(f"{name}: {own:.2f} CPU s, {other} {their:.2f}; {own / their:.2f}", flush=True)


def against_parquet(binary: str, job: str, data: str, rows: int) -> None:
    subprocess.run([binary, "generate", data, "--count", str(rows), "--output", f"{data}.jsonl"], check=True)
    table = pyarrow.json.read_json(f"{data}.jsonl")
    pyarrow.parquet.write_table(table, "events.parquet")
    program = rarog.compile(PROGRAMS / f"{job}.vpl")
    command = [binary, "run", str(PROGRAMS / f"{job}.vpl"), "--input", "events.parquet"]
    expected = subprocess.run(command, check=True, capture_output=True, text=True).stdout
    if program.run(table).to_json_lines() != expected:
        sys.exit(f"the results of {job} differ")

    def run(events: pa.Table | dict[str, pa.Table]) -> list[object]:
        results = program.run(events)
        return [results[name].to_arrow() for name in results.event_types]

    def run_command() -> None:
        subprocess.run([*command, "--output", "none"], check=True, capture_output=True)

    compare(job, lambda: run(table), "rarog run", run_command)
    if len(program.event_types) > 1:
        parts = {name: table.filter(pyarrow.compute.field("type") == name) for name in program.event_types}
        for name, part in parts.items():
            parts[name] = part.select([of for of in part.column_names if part[of].null_count == 0 and of != "type"])
        compare(f"{job} from a frame per event type", lambda: run(parts), "one frame", lambda: run(table))


def against_pandas(rows: int) -> None:
    random = np.random.default_rng(1)
    names = pa.array([f"card-{card}" for card in range(CARDS)])
    frame = pd.DataFrame(
        {
            "ts": pd.date_range("2026-01-01", periods=rows, freq="500ms"),
            "card": names.take(random.integers(CARDS, size=rows)).to_pandas(),
            "amount": random.lognormal(3, 1, rows).round(2),
        }
    )
    program = rarog.compile(MEANS)

    def ours() -> pd.Series:
        return program.run(frame)["Means"].to_pandas()["mean"]

    def theirs() -> pd.Series:
        return frame.groupby("card").rolling("30D", on="ts")["amount"].mean()

    if not np.allclose(ours(), theirs().droplevel("card").sort_index()):
        sys.exit("the means differ")
    compare("trailing mean", ours, "pandas", theirs)

    session = program.session()
    event = {"ts": datetime(2026, 1, 1), "card": "c", "amount": 1.0}
    began = time.perf_counter()
    for _ in range(PUSHES):
        session.push(event)
    print(f"a push of one dict: {(time.perf_counter() - began) / PUSHES * 1e6:.0f} µs")


def main(binary: str, rows: str = "10000000") -> None:
    binary = str(Path(binary).absolute())
    with tempfile.TemporaryDirectory() as folder:
        os.chdir(folder)
        against_parquet(binary, "w3", "sensors", int(rows))
        against_parquet(binary, "w8", "auth", int(rows))
        against_pandas(int(rows))


if __name__ == "__main__":
    main(*sys.argv[1:])
