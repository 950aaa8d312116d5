#!/usr/bin/env python3
"""large_state.py RAROG [PART...]: memory, speed and recovery with many keys. Needs Linux and `ss`.

The parts are keys, users, distinct, aggregate, deadlines, hot, failover, pattern and members.
Files go to TMPDIR, which must be on a disk with 30 GB free.
"""

import json
import os
import re
import socket
import subprocess
import sys
import tempfile
import time
import uuid
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, closing
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import Any

MIB = 1 << 20
MILLION = 1_000_000
# Keys come in groups that share their first eight characters, so that a group's lines are made by one replacement.
GROUP_KEYS = 10_000
PLACEHOLDER = b"########"
EVENT = "event E:\n    ts: timestamp\n    id: str\n    v: int\nevent Paid:\n    ts: timestamp\n    id: str\n"
# Results are rare: an event with a negative `v` causes one, which shows that all earlier events are processed.
MARKED = ".where(v < 0) .emit(v)"
AGGREGATE = ".aggregate(n: count(), v: last(v))"
OPERATORS = {
    "none": "",
    "distinct": ".distinct(id, within: 30d)",
    "running aggregate": f".partition_by(id) {AGGREGATE}",
    "remember": ".partition_by(id) .remember(step: v - prev(v))",
    "count window": f".partition_by(id) .window(10) {AGGREGATE}",
    "sliding window": ".partition_by(id) .window(30d, sliding: 1d) .aggregate(n: count(), v: sum(v))",
    "absence": "as o -> not Paid .within(30d) .partition_by(id) .select(v: o.v)",
}
# Each has one result per key, 30 days after its last event.
DEADLINES = {
    "absence": "In " + OPERATORS["absence"],
    "sessions": "In .partition_by(id) .window(session: 30d) .aggregate(v: sum(v))",
    "join": "left_join(In, Paid) .on(In.id == Paid.id) .window(30d) .select(v: In.v)",
    "alarms": "In .partition_by(id) .alarm(silent: 30d)",
}
START_MS = 1_767_225_600_000
DAY_MS = 86_400_000


def line(key: str, value: int = 1, ms: int = START_MS) -> bytes:
    return b'{"event_type":"E","ts":%d,"id":"%s","v":%d}\n' % (ms, key.encode(), value)


def template(padding: int = 0) -> bytes:
    random = Random(1)
    tails = (str(uuid.UUID(int=random.getrandbits(128)))[8:] for _ in range(GROUP_KEYS))
    return b"".join(line(PLACEHOLDER.decode() + tail + "x" * padding) for tail in tails)


def groups(numbers: Iterable[int], padding: int = 0) -> Iterator[bytes]:
    lines = template(padding)
    return (lines.replace(PLACEHOLDER, b"%08x" % number) for number in numbers)


def in_turn(blocks: Iterable[bytes], first: int = 0) -> Iterator[bytes]:
    """Makes each block a second later than the one before."""
    start = b"%d" % START_MS
    return (block.replace(start, b"%d" % (START_MS + 1000 * turn)) for turn, block in enumerate(blocks, first))


def cpu_seconds(pid: int) -> float:
    return sum(map(int, Path(f"/proc/{pid}/stat").read_text().split()[13:15])) / os.sysconf("SC_CLK_TCK")


def memory(pid: int, field: str) -> int:
    found = re.search(field + r":\s*(\d+)", Path(f"/proc/{pid}/status").read_text())
    assert found
    return int(found[1]) * 1024


class Run:
    """`rarog run` on a pipe, or on a followed file in `folder` if it has checkpoints."""

    def __init__(self, rarog: str, folder: Path, steps: str, options: list[str], has_checkpoints: bool = False) -> None:
        source = f'connector f = file(path: "{folder}/in.jsonl", follow: true)\nstream In = E .from(f)\n'
        streams = steps if "stream " in steps else f"stream S = In {steps} .where(v < -1000000) .emit(v)\n"
        streams += f"stream Marks = In {MARKED}\n"
        (folder / "p.vpl").write_text(
            EVENT + (source if has_checkpoints else "stream In = E .where(v != 0)\n") + streams
        )
        stored = ["--checkpoint-dir", str(folder / "state"), "--checkpoint-interval", "10m"]
        command = [rarog, "run", str(folder / "p.vpl"), *options, *(stored if has_checkpoints else ["--input", "-"])]
        self.file = (folder / "in.jsonl").open("ab") if has_checkpoints else None
        self.log = folder / "log"
        with self.log.open("w") as log:
            self.child = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log)

    def feed(self, blocks: Iterable[bytes], ms: int = START_MS) -> float:
        """Returns the CPU seconds that the events take."""
        before = cpu_seconds(self.child.pid)
        sink = self.file or self.child.stdin
        assert sink and self.child.stdout
        sink.writelines(blocks)
        sink.write(line("mark", -1, ms))
        sink.flush()
        if not self.child.stdout.readline():
            sys.exit(self.log.read_text())
        return cpu_seconds(self.child.pid) - before

    def memory(self, field: str) -> int:
        return memory(self.child.pid, field)

    def settled_memory(self) -> int:
        """Returns the resident memory once the allocator has returned the pages that growing tables have freed."""
        for _ in range(25):
            time.sleep(0.1)
            self.feed(groups([0]))
        return self.memory("VmRSS")

    def stop(self) -> int:
        """Stops it with a final checkpoint, and returns its peak memory."""
        self.child.terminate()
        return os.wait4(self.child.pid, 0)[2].ru_maxrss * 1024

    def close(self) -> None:
        self.child.kill()
        self.child.wait()


def measure_keys(rarog: str, folder: Path) -> None:
    count = 990_000
    empty = 0
    print(f"{'':18} bytes per key  peak in a checkpoint  peak in a restore")
    for name, steps in OPERATORS.items():
        own = Path(tempfile.mkdtemp(dir=folder))
        with closing(Run(rarog, own, steps, [], has_checkpoints=True)) as run:
            run.feed(groups(range(count // GROUP_KEYS)))
            resident = run.settled_memory()
            storing = run.stop()
        with closing(Run(rarog, own, steps, [], has_checkpoints=True)) as run:
            run.feed([])
            restoring = run.memory("VmHWM")
        if not steps:
            empty = resident
            continue
        print(f"{name:18} {(resident - empty) / count:13.0f} {storing / resident:21.2f} {restoring / resident:18.2f}")


def measure_users(rarog: str, folder: Path) -> None:
    for name in ["running aggregate", "distinct", "remember", "count window"]:
        for options in [[], ["--state-memory=100"]]:
            with closing(Run(rarog, folder, OPERATORS[name], options)) as run:
                cpu = run.feed(groups(range(10 * MILLION // GROUP_KEYS)))
                print(
                    f"10 million keys, {name} {' '.join(options)}: {cpu:.1f} CPU s, {run.memory('VmHWM') / MIB:.0f} MiB"
                )


def measure_distinct(rarog: str, folder: Path) -> None:
    rates = []
    for millions, budget in [(10, 8000), (100, 500)]:
        with closing(Run(rarog, folder, OPERATORS["distinct"], [f"--state-memory={budget}"])) as run:
            rates.append(millions / run.feed(groups(range(millions * MILLION // GROUP_KEYS))))
            peak = run.memory("VmHWM") / MIB
            print(
                f"{millions} million ids, budget {budget} MiB: {rates[-1]:.2f} million per CPU s, peak {peak:.0f} MiB"
            )
    print(f"ratio {rates[1] / rates[0]:.2f}")


def measure_aggregate(rarog: str, folder: Path) -> None:
    """Of ten groups of events, nine are among the hottest 2 % of 10 million keys."""
    count = 10 * MILLION // GROUP_KEYS
    random = Random(2)
    mixed = [random.randrange(count if turn % 10 == 0 else count // 50) for turn in range(count)]
    budget = 8000
    rates = []
    for _ in range(2):
        with closing(Run(rarog, folder, OPERATORS["running aggregate"], [f"--state-memory={budget}"])) as run:
            run.feed([])
            empty = run.memory("VmRSS")
            run.feed(groups(range(count)))
            rates.append(10 / run.feed(groups(mixed)))
            peak = run.memory("VmHWM") / MIB
            print(f"budget {budget} MiB: {rates[-1]:.2f} million events per CPU s, peak {peak:.0f} MiB")
            budget = (run.memory("VmRSS") - empty) // 10 // MIB
    print(f"ratio {rates[1] / rates[0]:.2f}")


def counting(name: str, count: int) -> str:
    """Returns streams that have one result once `count` deadlines have fired."""
    return (
        f"stream Fired = {DEADLINES[name]} .where(v > 0)\n"
        f"stream All = Fired .aggregate(n: count()) .where(n == {count}) .emit(n)\n"
    )


def measure_deadlines(rarog: str, folder: Path) -> None:
    """Ten million keys wait, and then time passes all their deadlines at once."""
    count = 10 * MILLION
    blocks = count // GROUP_KEYS
    for name in DEADLINES:
        with closing(Run(rarog, folder, counting(name, count), ["--state-memory=200"])) as run:
            filling = run.feed(in_turn(groups(range(blocks))), START_MS + 1000 * blocks)
            open_peak = run.memory("VmHWM") / MIB
            before = cpu_seconds(run.child.pid)
            run.feed([line("later", 1, START_MS + 31 * DAY_MS)], START_MS + 31 * DAY_MS)
            assert run.child.stdout and run.child.stdout.readline()
            firing = cpu_seconds(run.child.pid) - before
            print(
                f"{name}: open in {filling:.1f} CPU s, peak {open_peak:.0f} MiB; "
                f"all fired in {firing:.1f} CPU s, peak {run.memory('VmHWM') / MIB:.0f} MiB"
            )


def measure_hot(rarog: str, folder: Path) -> None:
    """Of ten groups of events, nine are among the hottest 2 % of 5 million keys. Each closes or opens a run."""
    count = 5 * MILLION // GROUP_KEYS
    random = Random(2)
    mixed = [random.randrange(count if turn % 10 == 0 else count // 50) for turn in range(2 * count)]
    # The hot keys of a join would outgrow the budget, because it holds all their records.
    for name in ["absence", "sessions"]:
        steps = DEADLINES[name]
        budget = 8000
        rates = []
        for _ in range(2):
            streams = f"stream S = {steps} .where(v < -1000000) .emit(v)\n"
            with closing(Run(rarog, folder, streams, [f"--state-memory={budget}"])) as run:
                run.feed([])
                empty = run.memory("VmRSS")
                run.feed(in_turn(groups(range(count))), START_MS + 1000 * count)
                resident = run.memory("VmRSS") - empty
                blocks = in_turn(alternating(mixed, pays=name == "absence"), count)
                rates.append(10 / run.feed(blocks, START_MS + 3000 * count))
            print(f"{name}, budget {budget} MiB: {rates[-1]:.2f} million events per CPU s")
            budget = resident // 10 // MIB
        print(f"ratio {rates[1] / rates[0]:.2f}")


def alternating(numbers: list[int], pays: bool) -> Iterator[bytes]:
    """If it `pays`, every other visit of a group has payments."""
    paid: set[int] = set()
    for number, block in zip(numbers, groups(numbers), strict=True):
        paid ^= {number}
        yield block.replace(b'"E"', b'"Paid"') if pays and number in paid else block


USED_PORTS: set[int] = set()


def free_port() -> str:
    while True:
        with socket.create_server(("127.0.0.1", 0)) as listener:
            port = listener.getsockname()[1]
        if port not in USED_PORTS:
            USED_PORTS.add(port)
            return str(port)


def until(condition: Callable[[], object], seconds: float = 900) -> None:
    deadline = time.monotonic() + seconds
    while not condition():
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.01)


@dataclass
class Cluster:
    rarog: str
    folder: Path
    processes: ExitStack
    url: str = ""

    def start(self, name: str, arguments: list[str]) -> subprocess.Popen[bytes]:
        with (self.folder / f"{name}.log").open("w") as log:
            child = self.processes.enter_context(subprocess.Popen([self.rarog, *arguments], stdout=log, stderr=log))
        self.processes.callback(child.kill)
        return child

    def ask(self, *arguments: str) -> Any:
        command = [self.rarog, *arguments, "--json", "--coordinator", self.url]
        return json.loads(subprocess.run(command, capture_output=True, check=False).stdout or "{}")

    def start_coordinator(self) -> None:
        port = free_port()
        self.url = f"http://127.0.0.1:{port}"
        self.start("coordinator", ["coordinator", "--port", port, "--raft-data-dir", str(self.folder / "coordinator")])

    def start_workers(self, names: str, options: list[str], others: int = 0) -> dict[str, subprocess.Popen[bytes]]:
        joining = ["server", "--coordinator", self.url, *options]
        workers = {
            name: self.start(
                name, [*joining, "--worker-id", name, "--port", free_port(), "--state-dir", str(self.folder / name)]
            )
            for name in names
        }
        until(lambda: self.ask("status").get("workers", 0) >= others + len(workers))
        return workers

    def placement(self) -> Any:
        time.sleep(0.2)
        return self.ask("get", "group", "p")["placements"][0]

    def members(self) -> Any:
        return self.placement().get("spread", {}).get("workers", [])

    def wait_until_stored(self, write: Callable[[bytes], object]) -> None:
        """The second checkpoint that is committed from now on has begun after all earlier input."""
        committed = set()

        def is_stored() -> bool:
            write(line("idle"))
            committed.add(self.placement().get("checkpoint", {}).get("at"))
            return len(committed) > 2

        until(is_stored)


def fail_over(cluster: Cluster, gigabytes: float) -> None:
    folder = cluster.folder
    cluster.start_coordinator()
    workers = cluster.start_workers("abc", ["--state-memory=100"])
    source = folder / "in.jsonl"
    results = folder / "out.jsonl"
    source.touch()
    results.touch()
    (folder / "p.vpl").write_text(
        f'{EVENT}connector f = file(path: "{source}", follow: true)\nconnector out = file(path: "{results}")\n'
        f"stream S = E .from(f) {OPERATORS['running aggregate']} .where(v < 0) .emit(n, v) .to(out)\n"
    )
    subprocess.run([cluster.rarog, "apply", str(folder / "p.vpl"), "--wait", "--coordinator", cluster.url], check=True)
    padding = 960
    with source.open("ab", buffering=0) as file:
        file.write(line("mark", -1))
        file.writelines(groups(range(int(gigabytes * MILLION) // GROUP_KEYS), padding))
        file.write(line("mark", -2))
        until(lambda: '"v":-2' in results.read_text())
        cluster.wait_until_stored(file.write)
        spilled = max(
            of.get("spilled_bytes") or 0 for _ in range(3) for of in cluster.ask("graph", "--live", "p")["operators"]
        )
        owner = workers[cluster.placement()["worker_id"]]
        peak = peak_memory(owner.pid) / MIB
        owner.kill()
        killed = time.monotonic()
        file.write(line("mark", -3))
        until(lambda: '"n":3,"v":-3' in results.read_text())
    print(
        f"{spilled / 1e9:.1f} GB spilled, peak {peak:.0f} MiB: first output {time.monotonic() - killed:.2f} s after the kill"
    )


def measure_failover(rarog: str, folder: Path) -> None:
    for gigabytes in [0.4, 4.0]:
        with tempfile.TemporaryDirectory(dir=folder) as own, ExitStack() as processes:
            fail_over(Cluster(rarog, Path(own), processes), gigabytes)


def first_output(cluster: Cluster, steps: str, count: int) -> float:
    """Returns the seconds from a kill to the next output, while new keys arrive at 10,000 per second."""
    folder = cluster.folder
    cluster.start_coordinator()
    workers = cluster.start_workers("abc", ["--state-memory=200"])
    source = folder / "in.jsonl"
    results = folder / "out.jsonl"
    source.touch()
    results.touch()
    (folder / "p.vpl").write_text(
        f'{EVENT}connector f = file(path: "{source}", follow: true)\nconnector out = file(path: "{results}")\n'
        f"stream In = E .from(f) .watermark(idle: 1d)\nstream Payments = Paid .from(f) .watermark(idle: 1d)\n"
        f"stream S = In {steps} .where(v < -1000000) .emit(v) .to(out)\nstream Marks = In {MARKED} .to(out)\n"
    )
    subprocess.run([cluster.rarog, "apply", str(folder / "p.vpl"), "--wait", "--coordinator", cluster.url], check=True)
    pauses = []
    with source.open("ab", buffering=0) as file:
        file.writelines(groups(range(count // GROUP_KEYS)))
        file.write(line("mark", -1))
        until(lambda: '"v":-1' in results.read_text())
        load = (block for group in groups(range(count, 2 * count)) for block in in_blocks(group, 100))
        for mark in [-2, -3]:
            cluster.wait_until_stored(file.write)
            for _ in range(300):
                file.write(next(load))
                time.sleep(0.01)
            workers.pop(cluster.placement()["worker_id"]).kill()
            killed = time.monotonic()
            file.write(line("mark", mark))
            while f'"v":{mark}' not in results.read_text():
                file.write(next(load))
                time.sleep(0.01)
            pauses.append(time.monotonic() - killed)
            workers |= cluster.start_workers(str(-mark), ["--state-memory=200"], len(workers))
    return sum(pauses) / len(pauses)


def in_blocks(lines: bytes, size: int) -> Iterator[bytes]:
    each = lines.splitlines(keepends=True)
    return (b"".join(each[start : start + size]) for start in range(0, len(each), size))


def measure_pattern(rarog: str, folder: Path) -> None:
    pauses = []
    for name in ["running aggregate", "absence"]:
        with tempfile.TemporaryDirectory(dir=folder) as own, ExitStack() as processes:
            steps = OPERATORS[name].replace("not Paid", "not Payments")
            pauses.append(first_output(Cluster(rarog, Path(own), processes), steps, 10 * MILLION))
        print(f"{name} with 10 million keys: first output {pauses[-1]:.2f} s after a kill")
    print(f"ratio {pauses[1] / pauses[0]:.2f}")


def peak_memory(pid: int) -> int:
    return memory(pid, "VmHWM")


def traffic(pid: int) -> int:
    """Returns the bytes that the open connections of a process have carried."""
    sockets = subprocess.run(["ss", "-tinpHO"], capture_output=True, check=True, text=True).stdout.splitlines()
    own = (entry for entry in sockets if f"pid={pid}," in entry)
    return sum(int(count) for entry in own for count in re.findall(r"bytes_(?:sent|received):(\d+)", entry))


def measure_members(rarog: str, folder: Path) -> None:
    """Two million sessions on four workers, each of which reads a file. Then all workers are killed and restarted."""
    names = "abcd"
    count = 2 * MILLION
    results = folder / "out.jsonl"
    results.touch()
    for index, name in enumerate(names):
        (folder / f"in-{name}.jsonl").write_bytes(b"".join(groups(range(index, count // GROUP_KEYS, len(names)))))
    (folder / "p").mkdir()
    (folder / "p/group.toml").write_text(f"[pipelines.p]\nworkers = {len(names)}\n")
    (folder / "p/p.vpl").write_text(
        f'{EVENT}connector f = file(path: "{folder}/in-*.jsonl", follow: true)\n'
        f'connector out = file(path: "{results}")\n'
        "stream S = E .from(f) .watermark(idle: 1d) .partition_by(id) .window(session: 1d)\n"
        ".aggregate(n: count()) .emit(n) .to(out)\n"
    )
    with ExitStack() as processes, (folder / "in-a.jsonl").open("ab", buffering=0) as file:
        cluster = Cluster(rarog, folder, processes)
        cluster.start_coordinator()

        def report(phase: str, workers: dict[str, subprocess.Popen[bytes]]) -> None:
            until(lambda: len(cluster.members()) == len(names))
            cluster.wait_until_stored(file.write)
            primary = cluster.placement()["worker_id"]
            for what, measure in [("peak memory", peak_memory), ("traffic", traffic)]:
                others = {name: measure(worker.pid) / MIB for name, worker in workers.items()}
                own = others.pop(primary)
                mean = sum(others.values()) / len(others)
                print(f"{phase}, {what}: primary {own:.0f} MiB, others {mean:.0f} MiB; {own / mean:.2f}")

        workers = cluster.start_workers(names, [])
        subprocess.run([rarog, "apply", "-f", str(folder / "p"), "--wait", "--coordinator", cluster.url], check=True)
        until(lambda: sum(of["events_in"] for of in cluster.members()) >= count)
        report("run", workers)
        for worker in workers.values():
            worker.kill()
            worker.wait()
        until(lambda: cluster.placement()["status"] != "running")
        report("restore", cluster.start_workers(names, []))


PARTS = {
    "keys": measure_keys,
    "users": measure_users,
    "distinct": measure_distinct,
    "aggregate": measure_aggregate,
    "deadlines": measure_deadlines,
    "hot": measure_hot,
    "failover": measure_failover,
    "pattern": measure_pattern,
    "members": measure_members,
}

if __name__ == "__main__":
    if len(sys.argv) < 2 or not set(sys.argv[2:]) <= set(PARTS):
        sys.exit(__doc__)
    for part in sys.argv[2:] or PARTS:
        with tempfile.TemporaryDirectory() as scratch:
            PARTS[part](sys.argv[1], Path(scratch))
