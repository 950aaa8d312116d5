"""Threads, signals, panics and other processes."""

import multiprocessing
import os
import pickle
import signal
import subprocess
import sys
import threading
from pathlib import Path
from typing import Any

import pyarrow as pa
import pytest

import rarog

ENRICH = """
connector catalog = http(url: "http://127.0.0.1:1/{key}")
stream Priced = Order .enrich(catalog, key: product, fields: [price], fallback: null) .emit(price)
"""
WHOLE = 'connector out = file(path: "unused.jsonl")\nstream Big = Row .where(v > 1) .to(out)'


def test_run_releases_the_gil(tmp_path: Path) -> None:
    """The run reads from a pipe that only another Python thread writes."""
    pipe = tmp_path / "events"
    os.mkfifo(pipe)
    writer = threading.Thread(target=pipe.write_text, args=['{"v": 2}\n' * 100_000])
    writer.start()
    assert len(rarog.compile(WHOLE).run(pipe)) == 100_000
    writer.join()


@pytest.mark.parametrize("in_session", [False, True])
def test_interrupt_ends_a_call(in_session: bool) -> None:
    # A background job of a shell starts with the signal ignored.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    released = threading.Event()

    def respond(_: str) -> None:
        os.kill(os.getpid(), signal.SIGINT)
        assert released.wait(60)

    program = rarog.compile(ENRICH)
    session = program.session(enrich={"catalog": respond})
    orders = [{"product": 1}] * 100
    with pytest.raises(KeyboardInterrupt):
        session.push(orders) if in_session else program.run(orders, enrich={"catalog": respond})
    released.set()
    if in_session:
        with pytest.raises(rarog.RunError, match="interrupted"):
            session.snapshot()


def test_session_refuses_a_second_call() -> None:
    session: rarog.Session = rarog.compile(ENRICH).session(enrich={"catalog": lambda _: session.finish()})
    with pytest.raises(rarog.RunError, match="busy"):
        session.push({"product": 1})


@pytest.mark.skipif(not hasattr(rarog._native, "panic_for_tests"), reason="only a debug build can be made to panic")
def test_panic_becomes_an_exception() -> None:
    with pytest.raises(rarog.RunError, match="internal error: a test has requested it"):
        rarog._native.panic_for_tests()


@pytest.mark.filterwarnings("ignore:.*fork")
@pytest.mark.parametrize("method", ["fork", "spawn"])
def test_programs_and_results_cross_processes(method: str) -> None:
    program = rarog.compile(WHOLE)
    inputs = [pa.table({"v": [1, 2], "tags": [["a"], ["b"]]}), [{"v": 3, "nested": {"a": 1}}]]
    expected = [program.run(events).to_list() for events in inputs]
    assert expected[0][0]["tags"] == ["b"]
    with multiprocessing.get_context(method).Pool(2) as pool:
        assert [results.to_list() for results in pool.map_async(program.run, inputs).get(120)] == expected
        with pytest.raises(rarog.CompileError) as raised:
            pool.apply_async(rarog.compile, ["stream"]).get(120)
    assert raised.value.diagnostics


def test_pickled_results_keep_dead_letters() -> None:
    with pytest.warns(rarog.RarogWarning):
        results = rarog.compile("event Row: v: int\n" + WHOLE).run([{"v": "x"}, {"v": 2}])
    copy = pickle.loads(pickle.dumps(results))
    assert (copy.dead_letters, copy.stats, repr(copy)) == (results.dead_letters, results.stats, repr(results))


@pytest.mark.filterwarnings("ignore:.*fork")
def test_forked_session_fails_instead_of_hanging() -> None:
    sessions = [rarog.compile(WHOLE).session()]

    def use() -> Any:
        with pytest.raises(rarog.RunError, match="fork"):
            sessions[0].push({"v": 2})
        sessions.clear()

    child = multiprocessing.get_context("fork").Process(target=use, daemon=True)
    child.start()
    child.join(60)
    assert child.exitcode == 0
    assert len(sessions[0].push({"v": 2})) == 1


def test_no_frame_library_is_imported(tmp_path: Path) -> None:
    script = """
import sys, rarog
assert rarog.compile("stream S = Row .emit(v)").run([{"v": 1}])["S"].to_list()[0]["v"] == 1
assert not {"numpy", "pandas", "polars", "pyarrow"} & sys.modules.keys()
"""
    subprocess.run([sys.executable, "-c", script], check=True, cwd=tmp_path)
