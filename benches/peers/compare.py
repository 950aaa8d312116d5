#!/usr/bin/env python3
"""Prints the events per CPU second of rarog, the hand-written programs, DuckDB and the other engines that are installed.

Each job first runs on a small input, where its rows must equal DuckDB's. Its cost is then the CPU time on a large input minus that
on a tiny one, so start-up does not count.
"""
import argparse
import math
import os
import re
import statistics
import sys
import tempfile
from pathlib import Path

sys.dont_write_bytecode = True
sys.path += [str(Path(__file__).resolve().parents[2] / folder) for folder in ("benches", "tests/nexmark")]
import check
import engines
import inputs
import oracle

DATA = {"sensors": "w1 w2 w3 w4 w11".split(), "ticks": ["w5", "w9"], "clicks": ["w6"], "auth": ["w7", "w8"], "orders": ["w10"],
        "changes": ["nested", "items"], "sparse": ["optional"], "rows": ["csv"], "requests": ["lines"],
        "nexmark": list(oracle.SQL)}
HEADLINE = {
    "w1": "filter",
    "csv": "filter on CSV",
    "nested": "filter on nested JSON",
    "items": "sum over a nested array",
    "lines": "access log: parse, sum per path",
    "w3": "keyed 10 s windows",
    "w6": "session windows",
    "w8": "three-step sequence",
    "w9": "Kleene pattern",
    "w10": "interval join",
}
QUICK = [*HEADLINE, "optional", "q0", "q3", "q5", "q8", "q11", "q17", "q20"]
TINY, CHECKED = 100, 30_000
COLOURS = {"rarog": "#d55e00", "hand-written": "#999999", "DuckDB": "#009e73", "Flink": "#0072b2", "Siddhi": "#cc79a7", "Bytewax": "#e69f00",
           "Varpulis": "#56b4e9"}


def generate(rarog, data, count, folder):
    folder.mkdir(parents=True)
    if data == "nexmark":
        check.write_inputs(folder, count)
    else:
        inputs.generate(rarog, data, count, folder)
    return folder


def rates(peers, job, data, folders, options):
    """Returns the events per CPU second of each engine that has a program for the job."""
    (tiny, checked, large), peers = folders, [engine for engine in peers if engine.has(job)]
    expected = engines.DuckDB().run(job, data, checked, True)[1]
    for engine in peers:
        rows = engine.run(job, data, checked, True)[1]
        if rows is not None:
            got, want = check.bag({name: row.get(name) for name in expected[0]} for row in rows), check.bag(expected)
            if got != want:
                raise SystemExit(f"{job}: {engine.name} has {list(got - want)[:1]}, DuckDB {list(want - got)[:1]}")
    costs = {engine.name: [] for engine in peers}
    for _ in range(options.rounds):
        for engine in peers:
            costs[engine.name].append([engine.run(job, data, folder, False)[0] for folder in (large, tiny)])
    return {name: (options.events - TINY) / (min(of[0] for of in times) - min(of[1] for of in times)) for name, times in costs.items()}


def chart(results, names):
    def x(rate):
        return round(60 + 200 * (math.log10(rate) - 4.5), 1)

    height = 60 + 16 * len(results)
    parts = [f'<text x="{10 + 98 * index}" y="16" fill="{COLOURS[name]}">● {name}</text>' for index, name in enumerate(names)]
    for rate, label in [(1e5, "100,000"), (1e6, "1 million"), (1e7, "10 million events per CPU second")]:
        parts.append(f'<path d="M{x(rate)} 26V{height - 22}" stroke="#ccc"/><text x="{x(rate)}" y="{height - 8}" text-anchor="middle">{label}</text>')
    for row, (job, of_job) in enumerate(results.items()):
        parts.append(f'<text x="10" y="{42 + 16 * row}">{job}</text><path d="M60 {38 + 16 * row}H690" stroke="#eee"/>')
        parts += [f'<circle cx="{x(rate)}" cy="{38 + 16 * row}" r="5" fill="{COLOURS[name]}"/>' for name, rate in reversed(of_job.items())]
    head = f'<svg xmlns="http://www.w3.org/2000/svg" width="700" height="{height}" font-family="sans-serif" font-size="12">'
    return "\n".join([head, '<rect width="100%" height="100%" fill="white"/>', *parts, "</svg>\n"])


def headline(results: dict[str, dict[str, float]], versions: dict[str, str]) -> str:
    """Returns the table of the README, with the fastest engine of each job in bold."""
    rows = [["million events per CPU second", *(f"{name} {version}" for name, version in versions.items())]]
    rows.append(["---"] * len(rows[0]))
    for job, title in HEADLINE.items():
        cells = {name: f"{rate / 1e6:.2f}" for name, rate in results[job].items() if name in versions}
        fastest = max(cells, key=results[job].__getitem__)
        cells[fastest] = f"**{cells[fastest]}**"
        rows.append([title, *(cells.get(name, "–") for name in versions)])
    return "\n".join(f"| {' | '.join(row)} |" for row in rows)


def installed(binary):
    baselines = binary.parent / "examples/rarog-bench"
    peers = [engines.Rarog(binary), engines.DuckDB(), *([engines.HandWritten(baselines)] if baselines.exists() else [])]
    for engine in [engines.Flink, engines.Siddhi, engines.Bytewax, engines.Varpulis]:
        try:
            peers.append(engine())
        except (ImportError, FileNotFoundError):
            print(f"{engine.name} is left out: it needs {engine.NEEDS}.\n")
    return peers


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("rarog", type=Path, help="the binary; the hand-written programs run if rarog-bench is in `examples` beside it")
    parser.add_argument("jobs", nargs="*", help="such as w3 or q5; by default all")
    parser.add_argument("--quick", action="store_true", help=f"only {' '.join(QUICK)}")
    parser.add_argument("--events", type=int, default=1_000_000)
    parser.add_argument("--rounds", type=int, default=1, help="the fastest counts")
    parser.add_argument("--svg", type=Path, help="write a chart to this file")
    options = parser.parse_args()
    known = [job for jobs in DATA.values() for job in jobs]
    wanted = options.jobs or (QUICK if options.quick else known)
    if not set(wanted) <= set(known) or options.events < CHECKED or options.rounds < 1:
        parser.error(f"the jobs are {' '.join(known)}, with at least {CHECKED} events and one round")
    peers, results = installed(options.rarog.resolve()), {}
    names, processor = [engine.name for engine in peers], re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    print(", ".join(f"{engine.name} {engine.version}" for engine in peers), f"on {os.cpu_count()} cores of", processor[1] if processor else os.uname().machine)
    print(f"\n| million events per CPU second | {' | '.join(names)} |\n" + "|---" * (len(names) + 1) + "|")
    for data, jobs in DATA.items():
        if jobs := [job for job in jobs if job in wanted]:
            with tempfile.TemporaryDirectory() as root:
                sizes = enumerate([TINY, CHECKED, options.events])
                folders = [generate(options.rarog, data, count, Path(root) / str(index)) for index, count in sizes]
                if not results:
                    # Warms up the JIT compilers.
                    rates(peers, jobs[0], data, folders, options)
                for job in jobs:
                    results[job] = of_job = rates(peers, job, data, folders, options)
                    print(f"| {job} |", " | ".join(f"{of_job[name] / 1e6:.2f}" if name in of_job else "–" for name in names), "|", flush=True)
    for name in names[1:]:
        for title, prefix in [("w1 to w11", "w"), ("Nexmark", "q")]:
            if ratios := [of["rarog"] / of[name] for job, of in results.items() if job[0] == prefix and name in of]:
                print(f"\n{title}: rarog has {statistics.geometric_mean(ratios):.1f} times the rate of {name} (geometric mean), at least {min(ratios):.1f}", end="")
    print()
    if HEADLINE.keys() <= results.keys():
        print("\n" + headline(results, {engine.name: engine.version for engine in peers if not isinstance(engine, engines.HandWritten)}))
    if options.svg:
        options.svg.write_text(chart(results, names))


if __name__ == "__main__":
    main()
