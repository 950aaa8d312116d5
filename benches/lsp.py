#!/usr/bin/env python3
"""lsp.py RAROG: the time from a change in a program of 1,000 lines to its diagnostics, and that of a completion."""
import json
import statistics
import subprocess
import sys
import time

BLOCK = """event Reading{i}: sensor: str, celsius: float, ts: timestamp
stream Mean{i} = Reading{i}
    .where(celsius > {i}.0)
    .partition_by(sensor)
    .window(1m)
    .aggregate(n: count(), mean: avg(celsius))
    .emit(sensor, n, mean)
stream Rise{i} = Mean{i} as a -> Mean{i} where mean > a.mean as b
    .within(5m)
    .emit(sensor: a.sensor, by: b.mean - a.mean)
"""
PROGRAM, DOCUMENT = "".join(BLOCK.format(i=i) for i in range(100)), {"uri": "file:///bench.vpl"}
server = subprocess.Popen([sys.argv[1], "lsp"], stdin=subprocess.PIPE, stdout=subprocess.PIPE)


def send(method, params, **more):
    body = json.dumps({"jsonrpc": "2.0", "method": method, "params": params, **more}).encode()
    server.stdin.write(b"Content-Length: %d\r\n\r\n%s" % (len(body), body))
    server.stdin.flush()


def exchange(method, params, **more):
    """Returns the milliseconds until the server's next message, and that message."""
    start = time.perf_counter()
    send(method, params, **more)
    length, _ = int(server.stdout.readline().split()[1]), server.stdout.readline()
    message = json.loads(server.stdout.read(length))
    return (time.perf_counter() - start) * 1000, message


exchange("initialize", {"capabilities": {}}, id=0)
send("initialized", {})
exchange("textDocument/didOpen", {"textDocument": {**DOCUMENT, "languageId": "vpl", "version": 0, "text": PROGRAM}})
changes, completions = [], []
for version in range(1, 100):
    text = PROGRAM.replace(f"celsius > {version}.0", "celsus > 1.0")
    took, message = exchange("textDocument/didChange", {"textDocument": {**DOCUMENT, "version": version}, "contentChanges": [{"text": text}]})
    assert [of["code"] for of in message["params"]["diagnostics"] if of["severity"] == 1] == ["E0206"], message
    changes.append(took)
    position = {"line": version * 10 + 2, "character": 14}
    took, message = exchange("textDocument/completion", {"textDocument": DOCUMENT, "position": position}, id=version)
    assert "celsius" in json.dumps(message), message
    completions.append(took)
server.kill()
for name, times in [("change", changes), ("completion", completions)]:
    print(f"{name}: median {statistics.median(times):.1f} ms, maximum {max(times):.1f} ms")
