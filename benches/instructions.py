#!/usr/bin/env python3
"""instructions.py ENGINE RAROG: the instructions per event, counted by valgrind, compared with those in instructions.json.

ENGINE is a release build of throughput/engine.rs. RAROG, a release build too, runs the jobs that read or write files.
Fails if a job needs over 5 % more. BLESS=1 stores the counts, which also depend on the compiler and the architecture.
"""
import json
import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path

sys.dont_write_bytecode = True
import inputs

HERE = Path(__file__).resolve().parent
JOBS = {"w1": "sensors", "w2": "sensors", "w3": "sensors", "w4": "sensors", "w5": "ticks", "w6": "clicks", "w7": "auth",
        "w8": "auth", "w9": "ticks", "w10": "orders", "w11": "sensors", "w12": "sensors",
        "nested": "changes", "items": "changes", "optional": "sparse", "csv": "rows"}
JOBS |= dict.fromkeys(["velocity", "rise", "percentile", "per-key", "remember", "trailing", "alarm", "function", "texts", "windows"], "sensors")
JOBS |= dict.fromkeys(["relative", "lowest", "alternatives", "idle-keys", "two-files", "csv-output"], "sensors")
JOBS |= {"process": "changes", "lines": "requests", "live-alarm": "sensors"}
PROGRAMS = HERE / "throughput/programs"
# The arguments of `rarog run`, in the folder of the events.
RUNS = {
    "lines": [PROGRAMS / "lines.vpl", "--output", "none"],
    "two-files": [PROGRAMS / "two-files.vpl", "--output", "none"],
    "csv-output": [PROGRAMS / "w1.vpl", "--input", "events.jsonl", "--output", "csv"],
}
SMALL, LARGE, TOLERANCE = 20_000, 120_000, 1.05


def instructions(engine, rarog, job, events, folder):
    data = inputs.generate(Path(rarog), JOBS[job], events, Path(folder, f"{JOBS[job]}-{events}"))
    command = [rarog, "run", "--threads", "1", *RUNS[job]] if job in RUNS else [engine, PROGRAMS / f"{job}.vpl", data]
    if job == "live-alarm":
        command = [engine, PROGRAMS / "alarm.vpl", data, "--live"]
    valgrind = ["valgrind", "--tool=cachegrind", "--cache-sim=no", f"--cachegrind-out-file={folder}/out"]
    report = subprocess.run(valgrind + command, cwd=data.parent, check=True, capture_output=True, text=True).stderr
    return int(re.search(r"I +refs: +([\d,]+)", report)[1].replace(",", ""))


def main(engine, rarog):
    engine, rarog = Path(engine).resolve(), Path(rarog).resolve()
    path = HERE / "instructions.json"
    with tempfile.TemporaryDirectory() as folder:
        totals = {job: [instructions(engine, rarog, job, events, folder) for events in (LARGE, SMALL)] for job in JOBS}
    counts = {job: (large - small) // (LARGE - SMALL) for job, (large, small) in totals.items()}
    if os.environ.get("BLESS") == "1":
        path.write_text(json.dumps(counts, indent=2) + "\n")
    ratios = {job: counts[job] / stored for job, stored in json.loads(path.read_text()).items()}
    for job, ratio in ratios.items():
        print(f"{job:12} {counts[job]:6} instructions per event, {ratio:.3f} of the stored count")
    return int(max(ratios.values()) > TOLERANCE)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]) if len(sys.argv) == 3 else __doc__)
