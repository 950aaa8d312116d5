#!/usr/bin/env python3
"""growth.py ENGINE [JOB…]: runs every operator and recipe with ten times the events, keys, length and rules.

ENGINE is a release build of throughput/engine.rs. Fails if the instructions per event, which valgrind counts, or the
peak memory grow faster than "Growth" in docs/reference/limits.md states.
"""

import base64
import json
import re
import subprocess
import sys
import tempfile
import tomllib
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from itertools import count, islice
from pathlib import Path
from random import Random

ROOT = Path(__file__).resolve().parents[1]
JOBS = tomllib.loads((ROOT / "benches/growth.toml").read_text())
START_MS = 1_767_225_600_000
KEYS = 50
# The instructions up to this many events are subtracted, because the first chunk costs more.
WARM_UP_EVENTS = 4000
COUNTED_EVENTS = 10_000
# Memory needs more events, so that the buffers are full and a leak exceeds the allocator's granularity.
WEIGHED_EVENTS = 50_000
SLACK_KIB = 8192
# Large chunks fill the buffers only with the longer input.
BUFFERS = 1.25
CONSTANT = 1.5
LINEAR = 12.0
DURATION = re.compile(r"\b(\d+)(ms|s|m|h|d)\b")
UNIT_MS = {"ms": 1, "s": 1000, "m": 60_000, "h": 3_600_000, "d": 86_400_000}
ISO_TIME = re.compile(r"\d{4}-\d\d-\d\dT[\d:]+(Z|\+00:00)")


@dataclass(frozen=True)
class Job:
    name: str
    program: str
    longer: str
    """The program with ten times the length."""
    events: Callable[[int], Iterator[str]]
    """Returns endless events for a number of keys. The rate per key is fixed."""
    exception: str | None
    """Selects a row of the manual's table."""
    keys: int = KEYS
    divisor: int = 1
    """Reduces the events of a job that is too slow for Valgrind."""


def readings(keys: int) -> Iterator[str]:
    random = Random(1)
    for n in count():
        kind = "AB"[random.getrandbits(1)]
        time = START_MS + n * 1000 // keys
        fields = f'"k":"k{int(random.random() * keys)}","v":{int(random.random() * 1000)},"n":{n}'
        yield f'{{"event_type":"{kind}","timestamp":{time},{fields}}}'


def operators() -> Iterator[Job]:
    for name, job in JOBS["operators"].items():
        source = job["vpl"] if "stream " in job["vpl"] else f"stream S = {job['vpl']}"
        program = f"{JOBS['prelude']}\n{source}\n"
        yield Job(name, program.replace("$n", "20"), program.replace("$n", "200"), readings, job.get("exception"))


def milliseconds(duration: re.Match[str]) -> int:
    return int(duration[1]) * UNIT_MS[duration[2]]


def parse_event(line: str, default_type: str) -> tuple[int, dict[str, object]]:
    """Returns the time and the fields of a line of an example. Times within its fields become `$time`."""
    time = 0
    if written := ISO_TIME.search(line):
        time = int(datetime.fromisoformat(written[0]).timestamp() * 1000)
    elif offset := DURATION.match(line, 1):
        time = milliseconds(offset)
    head, body = ISO_TIME.sub("$time", line).split("{", 1)
    fields = json.loads("{" + re.sub(r"(^|,) (\w+):", r'\1"\2":', body))
    return time, {"event_type": (head.split() or [default_type])[-1], "timestamp": "$ms"} | fields


def repeated(name: str, program: str, example: str, keys: int) -> Iterator[str]:
    """Repeats the input of a recipe for each key, and over time."""
    event_type = re.findall(r"event (\w+)", program)[0]
    events = [parse_event(line, event_type) for line in example.splitlines()]
    key_fields = re.findall(r"partition_by\((\w+)\)", program)
    edits = JOBS["recipes"].get(name, {}).get("edits") or [[rf'("{key}": "\w+)', r"\1-$key"] for key in key_fields[:1]]
    lines = [json.dumps(fields) for _, fields in events]
    for pattern, replacement in edits:
        lines = [re.sub(pattern, replacement, line) for line in lines]
    lengths = [milliseconds(length) for length in DURATION.finditer(re.sub(r"(empty: |ttl\()\w+", "", program))]
    period = max((events[-1][0] - events[0][0]) * 5 // 4, max(lengths, default=10_000) // 10)
    for turn in count():
        for (offset, _), line in zip(events, lines, strict=True):
            time = START_MS + turn * period + offset - events[0][0]
            written = datetime.fromtimestamp(time / 1000, UTC).isoformat()
            template = line.replace('"$ms"', str(time)).replace("$time", written).replace("$turn", str(turn + 1))
            yield from (template.replace("$key", str(key)) for key in range(1000, 1000 + keys))


def recipes() -> Iterator[Job]:
    manual = (ROOT / "docs/guides/recipes.md").read_text()
    model = base64.b64encode((ROOT / "examples/fraud.onnx").read_bytes()).decode()
    found = re.findall(r"`rarog example ([\w-]+)`\s+```vpl\n(.*?)```\s+```evt\n(.*?)```", manual, re.DOTALL)
    assert len(found) == manual.count("\n## "), "a recipe has no program or no input"
    for name, program, example in found:
        longer = DURATION.sub(r"\g<1>0\2", program)
        events = partial(repeated, name, program, example)
        program, longer = (text.replace("fraud.onnx", f"data:;base64,{model}") for text in (program, longer))
        settings = JOBS["recipes"].get(name, {})
        keys = settings.get("keys", KEYS)
        yield Job(name, program, longer, events, settings.get("exception"), keys, settings.get("divisor", 1))


def with_ten_times_the_rules(program: str) -> str:
    declarations = re.split(r"^(?=\w)", program, flags=re.MULTILINE)
    rules = "".join(text for text in declarations if re.match(r"stream|table|view", text))
    names = "|".join(re.findall(r"^\w+ (\w+)", rules, re.MULTILINE))
    return program + "".join(re.sub(rf"\b({names})\b", rf"\1_{copy}", rules) for copy in range(9))


def stated_growth(job: Job) -> tuple[str, str]:
    """Returns the dimensions with which the instructions per event and the memory may grow."""
    cpu, memory = "", ""
    if job.exception:
        table = (ROOT / "docs/reference/limits.md").read_text().split("## Growth")[1]
        [row] = [line for line in table.splitlines() if line.startswith("|") and job.exception in line]
        cpu, memory = row.split("|")[2:4]
    return f"{cpu} rules", f"{memory} keys length rules"


@dataclass(frozen=True)
class Runner:
    engine: str
    job: Job
    folder: Path
    readings_folder: Path

    def run(self, prefix: list[str], program: str, keys: int, events: int) -> str:
        data = (self.readings_folder if self.job.events is readings else self.folder) / f"{keys}-{events}.jsonl"
        if not data.exists():
            written = self.folder / "events"
            written.write_text("".join(line + "\n" for line in islice(self.job.events(keys), events)))
            written.replace(data)
        (self.folder / "program.vpl").write_text(program)
        command = [*prefix, self.engine, str(self.folder / "program.vpl"), str(data)]
        result = subprocess.run(command, capture_output=True, text=True, check=False)
        is_idle = result.stdout.startswith("0 outputs") and program == self.job.program and events > COUNTED_EVENTS
        if result.returncode or is_idle:
            raise RuntimeError(f"{self.job.name}: {result.stdout}{result.stderr[-2000:]}")
        return result.stdout + result.stderr

    def instructions(self, program: str, keys: int, events: int) -> int:
        valgrind = ["valgrind", "--tool=cachegrind", "--cache-sim=no", "--cachegrind-out-file=/dev/null"]
        [total] = re.findall(r"I +refs: +([\d,]+)", self.run(valgrind, program, keys, events))
        return int(total.replace(",", ""))

    def kibibytes(self, program: str, keys: int, events: int) -> int:
        return int(re.findall(r"(\d+) KiB", self.run([], program, keys, events))[0])


def check(engine: str, readings_folder: Path, job: Job) -> tuple[str, bool]:
    """Returns a line with the ratios, and whether they are as stated."""
    # The program, the keys and the multiple of the events. A longer window needs the longer input to fill.
    variants = {
        "base": (job.program, job.keys, 1),
        "events": (job.program, job.keys, 10),
        "keys": (job.program, 10 * job.keys, 10),
        "length": (job.longer, job.keys, 10),
        "rules": (with_ten_times_the_rules(job.program), job.keys, 1),
    }
    total: dict[str, int] = {}
    cpu: dict[str, float] = {}
    memory: dict[str, int] = {}
    with tempfile.TemporaryDirectory() as folder:
        runner = Runner(engine, job, Path(folder), readings_folder)
        warm_up = runner.instructions(job.program, job.keys, WARM_UP_EVENTS // job.divisor)
        for name, (program, keys, multiple) in variants.items():
            if name == "length" and program == job.program:
                continue
            events = multiple * COUNTED_EVENTS // job.divisor
            total[name] = runner.instructions(program, keys, events)
            cpu[name] = (total[name] - warm_up) / (events - WARM_UP_EVENTS // job.divisor)
            memory[name] = runner.kibibytes(program, keys, multiple * WEIGHED_EVENTS // job.divisor)
    # More rules also take longer to compile and to warm up.
    cpu["rules"] = cpu["base"] * total["rules"] / total["base"]
    line = f"{job.name:20}{cpu['base']:7.0f} instructions {memory['base'] >> 10:3} MiB"
    cpu_grows, memory_grows = stated_growth(job)
    passed = True
    for name in list(cpu)[1:]:
        base = "events" if name == "length" else "base"
        is_cpu_stated = cpu[name] <= cpu[base] * (LINEAR if name in cpu_grows else CONSTANT)
        is_memory_stated = memory[name] - SLACK_KIB <= memory[base] * (LINEAR if name in memory_grows else BUFFERS)
        line += f"  {name} {cpu[name] / cpu[base]:4.1f}{' !'[not is_cpu_stated]}"
        line += f"{memory[name] / memory[base]:4.1f}{' !'[not is_memory_stated]}"
        passed &= is_cpu_stated and is_memory_stated
    return line, passed


def main(engine: str, *names: str) -> int:
    jobs = [job for job in [*operators(), *recipes()] if not names or job.name in names]
    if not jobs or len(jobs) < len(names):
        sys.exit("unknown job; see benches/growth.toml and `rarog example`")
    print("With ten times as many: the ratio of instructions per event, and of memory. ! exceeds the manual.")
    failures = 0
    with tempfile.TemporaryDirectory() as folder, ProcessPoolExecutor() as pool:
        for line, passed in pool.map(partial(check, engine, Path(folder)), jobs):
            print(line, flush=True)
            failures += not passed
    return int(failures > 0)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]) if len(sys.argv) > 1 else __doc__)
