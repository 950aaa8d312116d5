"""The engines of the comparison. `run` returns the CPU seconds of a job, and its final rows if they are collected."""
import json
import re
import resource
import shutil
import subprocess
import time
from collections import Counter
from importlib import import_module, metadata
from pathlib import Path
from string import Template

import check
import duckdb
import inputs
import oracle

HERE = Path(__file__).resolve().parent


def sections(name):
    parts = re.split(r"^-- (\w+)\n", (HERE / name).read_text(), flags=re.M)
    return dict(zip(parts[1::2], parts[2::2]))


def timed(command, folder):
    def cpu():
        return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])

    before, run = cpu(), subprocess.run(command, cwd=folder, capture_output=True, text=True)
    if run.returncode:
        raise SystemExit(f"{command[0]} has failed: {run.stderr}")
    return cpu() - before, run.stdout


class Rarog:
    name = "rarog"

    def __init__(self, binary):
        self.binary, self.version = binary, timed([binary, "--version"], ".")[1].split()[1]

    def has(self, job):
        return True

    def run(self, job, data, folder, collects):
        programs = check.HERE / "vpl" if data == "nexmark" else HERE.parent / "throughput/programs"
        command = [self.binary, "run", programs / f"{job}.vpl", "--threads", "1", "--output", "jsonl" if collects else "none"]
        shutil.rmtree(folder / "bids", ignore_errors=True)
        cpu, output = timed(command + (check.inputs(job) if data == "nexmark" else ["--input", inputs.file_name(data)]), folder)
        rows = check.csv_rows(folder / "bids") if job == "q10" else (json.loads(line)["data"] for line in output.splitlines())
        return cpu, check.final(job, rows) if collects else None


class HandWritten:
    """`rarog-bench` compares its rows with those of rarog."""
    name, version = "hand-written", "Rust"

    def __init__(self, binary):
        self.binary = binary

    def has(self, job):
        return job.startswith("w")

    def run(self, job, data, folder, collects):
        return timed([self.binary, "anchor", "--count", job, "events.jsonl"], folder)[0], None


class DuckDB:
    name, version, SQL = "DuckDB", duckdb.__version__, sections("duckdb.sql") | oracle.SQL
    COLUMNS = dict(type="VARCHAR", sensor_id="VARCHAR", symbol="VARCHAR", user_id="VARCHAR", order_id="VARCHAR", temperature="DOUBLE",
                   price="DOUBLE", amount="DOUBLE", ts="BIGINT", seq="BIGINT", volume="BIGINT", value="BIGINT")
    ROW_COLUMNS = dict(at="VARCHAR", ts="BIGINT", sensor_id="VARCHAR", temperature="DOUBLE", seq="BIGINT")
    PAYLOADS = dict(nested="STRUCT(after STRUCT(id VARCHAR, total DOUBLE))", items="STRUCT(after STRUCT(items STRUCT(quantity BIGINT, price DOUBLE)[]))")

    def has(self, job):
        return True

    def run(self, job, data, folder, collects):
        if data == "nexmark":
            db = oracle.load(folder / "events.jsonl", "view")
        else:
            db = duckdb.connect(config={"threads": 1})
            path = str(folder / inputs.file_name(data))
            if data == "rows":
                db.read_csv(path, header=True, auto_detect=False, columns=self.ROW_COLUMNS).create_view("e")
            elif data == "requests":
                db.read_csv(path, header=False, auto_detect=False, sep="\t", quotechar="", columns={"value": "VARCHAR"}).create_view("e")
            else:
                columns = self.COLUMNS | ({"payload": self.PAYLOADS[job]} if data == "changes" else {})
                db.read_json(path, format="newline_delimited", columns=columns).create_view("e")
        before = time.process_time()
        cursor = db.execute(self.SQL[job] if collects else f"select count(columns(*)) from ({self.SQL[job]})")
        rows = [dict(zip((column[0] for column in cursor.description), row)) for row in cursor.fetchall()]
        return time.process_time() - before, rows


class Jvm:
    """A runner that stays alive between jobs, so that its compiled code is warm."""

    def __init__(self, package, jars, runner):
        package = metadata.distribution(package)
        opens = [f"--add-opens=java.base/java.{name}=ALL-UNNAMED" for name in "lang util util.concurrent util.concurrent.atomic time nio".split()]
        command = ["java", "-Xms4g", "-Xmx4g", "-XX:+UseParallelGC", *opens, "-cp", f"{package.locate_file(jars)}/*", HERE / runner]
        self.version, self.jvm = package.version, subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def has(self, job):
        return job in self.SQL

    def submit(self, job, collects, parts, sink="discard"):
        print(json.dumps(["collect" if collects else sink, *parts]), file=self.jvm.stdin, flush=True)
        changes = Counter()
        for line in self.jvm.stdout:
            if line[0] == "=":
                return float(line[1:]), [json.loads(row) for row in changes.elements()]
            changes[line[1:]] += {"+": 1, "-": -1}.get(line[0], 0)
        raise SystemExit(f"{self.name} has failed in {job}")


class Flink(Jvm):
    name, NEEDS, SQL = "Flink", "a JDK 17 and `pip install apache-flink-libraries`", sections("flink.sql")

    def __init__(self):
        super().__init__("apache-flink-libraries", "pyflink/lib", "FlinkRunner.java")

    def run(self, job, data, folder, collects):
        def file(name):
            format = {".csv": "csv", ".log": "raw", ".jsonl": "json"}[Path(name).suffix]
            return f"'connector' = 'filesystem', 'path' = '{folder}/{name}', 'format' = '{format}'"

        report, bids = (re.sub(r"filter \(", "filter (where ", calls) for calls in (oracle.REPORT, oracle.BIDS))
        script = Template(f"{self.SQL[data]};{self.SQL[job]}").safe_substitute(input=file(inputs.file_name(data)), side=file("side.jsonl"), report=report, bids=bids)
        return self.submit(job, collects, script.split(";"), f"{folder}/bids" if job == "q10" else "discard")


class Siddhi(Jvm):
    name, NEEDS, SQL = "Siddhi", "a JDK 17 and `pip install --no-deps PySiddhi`", sections("siddhi.sql")

    def __init__(self):
        super().__init__("PySiddhi", "__PySiddhiProxy/target/lib", "SiddhiRunner.java")
        self.version = next(file.stem.split("-")[-1] for file in metadata.files("PySiddhi") if file.name.startswith("siddhi-core-"))

    def run(self, job, data, folder, collects):
        return self.submit(job, collects, [str(folder / "events.jsonl"), self.SQL[data] + self.SQL[job]])


class Bytewax:
    name, NEEDS = "Bytewax", "`pip install bytewax orjson`"

    def __init__(self):
        self.version, self.jobs = metadata.version("bytewax"), import_module("bytewax_jobs")

    def has(self, job):
        return hasattr(self.jobs, job)

    def run(self, job, data, folder, collects):
        before = time.process_time()
        rows = self.jobs.run(job, folder / "events.jsonl", collects)
        return time.process_time() - before, rows


class Varpulis:
    name, NEEDS, PROGRAMS = "Varpulis", "`varpulis` on the PATH", sections("varpulis.txt")

    def __init__(self):
        self.version = timed(["varpulis", "--version"], ".")[1].split()[1]

    def has(self, job):
        return job in self.PROGRAMS

    def run(self, job, data, folder, collects):
        (folder / "job.vpl").write_text(self.PROGRAMS[data] + self.PROGRAMS[job])
        cpu, output = timed(["varpulis", "simulate", "-p", "job.vpl", "-e", "events.jsonl", "-w", "1", *([] if collects else ["-q"])], folder)
        # It prints rows in Rust's debug format.
        rows = re.findall(r"^  - \w+: (\{.*)", output.partition("Output Events Summary:")[2], flags=re.M)
        return cpu, [json.loads(re.sub(r"(?:Int|Float|Str)\((.*?)\)", r"\1", row)) for row in rows]
