"""The jobs for Bytewax. It has no count windows and no patterns, so w5 and w7 keep their own state."""
from datetime import datetime, timedelta, timezone

import bytewax.operators as op
import bytewax.operators.windowing as windowing
import orjson
from bytewax.connectors.files import FileSource
from bytewax.dataflow import Dataflow
from bytewax.testing import TestingSink, run_main

EPOCH = datetime.fromtimestamp(0, timezone.utc)


def tumbling(keyed, seconds, empty, fold):
    """Yields (key, (index of the window, result)). With a shorter wait, Bytewax drops events that are in order."""
    clock = windowing.EventClock(lambda e: EPOCH + timedelta(milliseconds=e["ts"]), wait_for_system_duration=timedelta(seconds=5))
    windower = windowing.TumblingWindower(timedelta(seconds=seconds), EPOCH)
    return windowing.fold_window("window", keyed, clock, windower, empty, fold, merger=lambda a, b: a, ordered=False).down


def by(field, events):
    return op.key_on("key", events, lambda e: e[field])


def w1(events):
    return op.filter("hot", events, lambda e: e["temperature"] > 50)


def w2(events):
    hot = op.filter("hot", events, lambda e: e["temperature"] > 90)
    return op.map("row", hot, lambda e: dict(seq=e["seq"], sensor=e["sensor_id"], temp_f=e["temperature"] * 1.8 + 32))


def w3(events):
    def row(item):
        sensor, (window, (n, total)) = item
        return dict(sensor=sensor, start=window * 10_000, n=n, total=total, mean=total / n)

    return op.map("row", tumbling(by("sensor_id", events), 10, lambda: (0, 0), lambda s, e: (s[0] + 1, s[1] + e["temperature"])), row)


def w5(events):
    def step(state, e):
        n, v, pv = state or (0, 0, 0)
        n, v, pv = n + 1, v + e["volume"], pv + e["price"] * e["volume"]
        return (None, [dict(symbol=e["symbol"], at=e["ts"], v=v, pv=pv)]) if n == 100 else ((n, v, pv), [])

    return op.key_rm("row", op.stateful_flat_map("step", by("symbol", events), step))


def w7(events):
    def step(logins, e):
        logins = [login for login in logins or [] if e["ts"] - login["ts"] <= 300_000]
        if e["type"] == "Login":
            return logins + [e], []
        return None, [dict(user=e["user_id"], a=login["seq"], b=e["seq"]) for login in logins]

    steps = op.filter("steps", events, lambda e: e["type"] == "Login" or e["type"] == "Transfer" and e["amount"] > 9000)
    return op.key_rm("row", op.stateful_flat_map("step", by("user_id", steps), step))


def w11(events):
    sensors = tumbling(by("type", w1(events)), 1, set, lambda seen, e: seen.add(e["sensor_id"]) or seen)
    return op.map("row", sensors, lambda item: dict(start=item[1][0] * 1000, d=len(item[1][1])))


def run(job, path, collects):
    flow, rows = Dataflow(job), []
    lines = op.input("lines", flow, FileSource(path))
    results = globals()[job](op.flat_map_batch("parse", lines, lambda batch: map(orjson.loads, batch)))
    op.output("rows", results if collects else op.flat_map_batch("discard", results, lambda _: []), TestingSink(rows))
    run_main(flow)
    return rows
