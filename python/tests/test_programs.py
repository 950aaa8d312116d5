"""Compiling, tables, `.enrich`, sessions and `why`."""

import socket
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any

import pandas as pd
import pytest

import rarog

START = datetime(2026, 1, 31, 8)
COUNTS = "stream Counts = Click .partition_by(user) .window(10s) .aggregate(n: count()) .emit(user, n)"
LIMITS = """
connector broker = mqtt(host: "127.0.0.1", port: 1)
connector sheet = file(path: "limits.csv")
table Limits = Limit .from({source}) .key(room)
stream Hot = Reading .from(broker, topic: "in") .lookup(Limits as l, on: room == l.room) .where(celsius > l.highest)
    .emit(room) .to(broker, topic: "out")
"""
READINGS = [{"event_type": "Reading", "ts": START, "room": room, "celsius": 25} for room in ("lab", "hall")]
PRICES = """
connector catalog = http(url: "http://127.0.0.1:{port}/{{key}}")
stream Priced = Order .enrich(catalog, key: product, fields: [price], fallback: null) .emit(product, price)
"""
ORDERS = [{"product": 7}, {"product": 8}]


def clicks(seconds: range) -> list[dict[str, Any]]:
    return [{"ts": START + timedelta(seconds=second), "user": f"u{second % 2}"} for second in seconds]


def rooms(results: rarog.Results) -> list[str]:
    return [row["room"] for row in results["Hot"]]


def test_compile_error_has_diagnostics() -> None:
    with pytest.raises(rarog.CompileError, match=r"(?s)error\[E.*\.wher\(") as raised:
        rarog.compile("\nstream S = Row .wher(v > 1)")
    assert raised.value.diagnostics[0].line == 2


def test_program_output_is_not_a_warning() -> None:
    text = 'stream S = Row .print(v) .log(level: "warn", message: "seen") .alert(message: "v is {v}") .emit(v)'
    results = rarog.compile(text).run([{"v": 1}])
    assert results.messages == ["1", "seen"]
    assert [alert.text for alert in results.alerts] == ["v is 1"]


def test_events_that_nothing_reads_warn() -> None:
    with pytest.warns(rarog.RarogWarning, match="no stream reads 1 of 2 events"):
        rarog.compile(COUNTS).run(pd.DataFrame(clicks(range(2))).assign(event_type=["Click", "view"]), "Click")


def test_file_table_is_read_unless_given(tmp_path: Path) -> None:
    (tmp_path / "hot.vpl").write_text(LIMITS.format(source="sheet"))
    (tmp_path / "limits.csv").write_text("room,highest\nlab,20\nhall,30\n")
    program = rarog.compile(str(tmp_path / "hot.vpl"))
    given = pd.DataFrame({"room": ["lab", "hall"], "highest": [30, 20]}).set_index("room")
    assert rooms(program.run(READINGS)) == ["lab"]
    assert rooms(program.run(READINGS, tables={"Limits": given})) == ["hall"]
    snapshot = program.session().snapshot()
    (tmp_path / "limits.csv").unlink()
    assert rooms(program.session(snapshot).push(READINGS)) == ["lab"]
    assert rooms(program.session(snapshot, tables={"Limits": given[1:]}).push(READINGS)) == ["hall"]
    with pytest.raises(rarog.InputError, match=r'limits.csv.*tables={"Limits": rows}'):
        program.run(READINGS)


def test_table_without_rows_names_its_argument() -> None:
    program = rarog.compile(LIMITS.format(source='broker, topic: "limits"'))
    for start in (lambda: program.run(READINGS), program.session):
        with pytest.raises(rarog.InputError, match=r'pass tables={"Limits": rows}'):
            start()
    with pytest.raises(rarog.InputError, match="did you mean Limits"):
        program.run(READINGS, tables={"Limit": []})
    limit = {"event_type": "Limit", "ts": START - timedelta(days=1), "room": "lab", "highest": 20}
    assert rooms(program.run([limit, *READINGS])) == ["lab"]
    assert program.run(READINGS, tables={"Limits": []}).stats.lookup_misses == 2


def test_missing_table_column_warns() -> None:
    program = rarog.compile("event Limit: room: str, highest: float\n" + LIMITS.format(source="sheet"))
    with pytest.warns(rarog.RarogWarning, match="no column for highest"):
        program.session(tables={"Limits": pd.DataFrame({"room": ["lab"], "higest": [20]})})


def test_warning_as_error_keeps_the_results() -> None:
    with pytest.raises(rarog.RarogWarning, match="late") as raised:
        rarog.compile(COUNTS).session().push(clicks(range(12)) + clicks(range(1)))
    assert len(raised.value.results) == 2


def test_dict_of_inputs_is_not_an_event() -> None:
    session = rarog.compile(COUNTS).session()
    with pytest.raises(rarog.InputError, match="no event 'Clik'"):
        session.push({"Clik": clicks(range(1))})
    assert session.push({}).stats.events == 0


def test_enrich_contacts_no_server() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        program = rarog.compile(PRICES.format(port=server.getsockname()[1]))
        for start in (lambda: program.run(ORDERS), program.session):
            with pytest.raises(rarog.InputError, match=r'pass enrich={"catalog": responses}'):
                start()
        for responses in ({7: {"price": 1.5}}, lambda key: {"price": 1.5} if key == "7" else None):
            enrich = {"catalog": responses}
            for results in (program.run(ORDERS, enrich=enrich), program.session(enrich=enrich).push(ORDERS)):
                assert [row["price"] for row in results] == [1.5, None]
        assert "1.5" in program.run(ORDERS, enrich=enrich)["Priced"].why(0).text
        server.setblocking(False)
        with pytest.raises(BlockingIOError):
            server.accept()


def test_exception_in_responder_ends_the_run() -> None:
    with pytest.raises(ZeroDivisionError):
        rarog.compile(PRICES.format(port=1)).run(ORDERS, enrich={"catalog": lambda _: 1 // 0})


@pytest.mark.filterwarnings("ignore:.*timestamp")
@pytest.mark.parametrize("convert", [list, pd.DataFrame])
def test_restored_sessions_agree_with_a_run(convert: Any) -> None:
    program = rarog.compile(COUNTS)
    session = program.session()
    rows = []
    for start in range(0, 42, 7):
        rows += session.push(convert(clicks(range(start, start + 7))))
        session = program.session(state=session.snapshot())
    session.push([{"user": "untimed"}])
    expected = program.run([*clicks(range(42)), {"user": "untimed"}])
    rows += session.finish()
    assert [(row["user"], row["n"]) for row in rows] == [(row["user"], row["n"]) for row in expected]
    with pytest.raises(rarog.RunError, match="finished"):
        session.push([])


def test_advance_to_closes_windows_in_local_time() -> None:
    session = rarog.compile(COUNTS, time_zone="Asia/Tokyo").session()
    assert not session.push(clicks(range(1))[0])
    assert not session.advance_to(START + timedelta(seconds=8))
    assert not session.advance_to("2026-01-31T08:00:09")
    assert [row["n"] for row in session.advance_to(START + timedelta(seconds=10))] == [1]


def test_unusable_snapshots_are_refused() -> None:
    session = rarog.compile(COUNTS).session()
    session.push(clicks(range(3)))
    other = rarog.compile("stream Other = Click .emit(user)")
    with pytest.raises(rarog.SnapshotError, match="allow_state_loss=True"):
        other.session(session.snapshot())
    with pytest.raises(rarog.SnapshotError, match="truncated"):
        other.session(session.snapshot()[:-1])
    with pytest.warns(rarog.RarogWarning) as caught:
        assert len(other.session(session.snapshot(), allow_state_loss=True).push(clicks(range(1)))) == 1
    assert any("Counts" in str(warning.message) for warning in caught)


def test_why_explains_rows_and_keys() -> None:
    program = rarog.compile(COUNTS + '\nstream Odd = Click .where(user == "u1") .emit(user)')
    results = program.run(pd.DataFrame(clicks(range(30))))
    for row, fields in enumerate(results["Counts"]):
        events = [story["event"]["data"] for story in results["Counts"].why(row).data["events"]]
        assert [event["user"] for event in events] == [fields["user"]] * 5
        assert {event["ts"][17] for event in events} == {str(row // 2)}
    assert 'user == "u1" is false' in repr(results.why("user=u0", stream="Odd", start=START, limit=1))
    with pytest.raises(IndexError, match="Counts has 6"):
        results["Counts"].why(6)
    with pytest.raises(rarog.InputError, match=r"Program\.run"):
        program.session().push(clicks(range(2)))["Odd"].why(0)


def test_why_follows_computed_keys() -> None:
    program = rarog.compile('stream S = Line .select(ip: split(text, " ")[0]) .emit(ip)')
    results = program.run([{"text": "a up"}, {"text": "b up"}, {"text": "a down"}])
    assert [story["event"]["data"]["text"] for story in results.why("ip=a").data["events"]] == ["a up", "a down"]


def test_why_has_the_rows_and_zone_of_the_input() -> None:
    frame = pd.DataFrame(clicks(range(3, -1, -1)))
    frame["ts"] = frame["ts"].dt.tz_localize("Europe/Berlin")
    explanation = rarog.compile(COUNTS).run(frame, sort=True).why("user=u0")
    assert [story["event"]["number"] for story in explanation.data["events"]] == [4, 2]
    assert explanation.text.startswith("#4 2026-01-31T08:00:00+01:00 Click")
    assert "Z " not in explanation.text


def test_event_is_late_once_for_all_streams() -> None:
    strict = COUNTS.replace(".window(", ".watermark(out_of_order: 0s).window(")
    program = rarog.compile(strict + "\n" + strict.replace("Counts", "Short").replace("10s", "5s"))
    with pytest.warns(rarog.RarogWarning, match="^2 events were rejected as late"):
        program.run(pd.DataFrame(clicks(range(30)) + clicks(range(2))))


def test_tables_show_their_first_rows() -> None:
    results = rarog.compile("stream S = Row .emit(v)").run([{"ts": START, "v": f"<{n}>"} for n in range(12)])
    lines = repr(results["S"]).splitlines()
    assert (lines[1].split(), lines[2].split()[-1], len(lines)) == (["timestamp", "v"], "<0>", 13)
    assert repr(results).splitlines() == ["<Results S: 12; dead letters: 0>", "", *lines]
    assert "<td>&lt;9&gt;</td>" in results._repr_html_()
    assert "&lt;10&gt;" not in results._repr_html_()


def test_paths_by_event_type(tmp_path: Path) -> None:
    (tmp_path / "a.log").write_text("1769846401 up\n")
    (tmp_path / "b.csv").write_text("ts,value\n1769846400,down\n")
    program = rarog.compile("""
connector log = file(path: "app.log")
event A: value: str
stream As = A .from(log, format: "text", timestamp: value[0:10]) .emit(value)
stream Bs = B .emit(value)""")
    results = program.run({"A": tmp_path / "a.log", "B": tmp_path / "b.csv"})
    assert [(row["event_type"], row["value"]) for row in results] == [("Bs", "down"), ("As", "1769846401 up")]


def test_constants_take_values_of_their_type() -> None:
    program = """
const SIZE = 10s
const LEAST = 0.5
const USERS = ["u0"]
stream Counts = Click .where(user in USERS) .window(SIZE) .aggregate(n: count()) .having(n > LEAST) .emit(n)
"""
    constants = {"SIZE": pd.Timedelta(seconds=4), "LEAST": pd.Series([2]).iloc[0], "USERS": ("u0", "u1")}
    compiled = rarog.compile(program, constants=constants)
    assert [row["n"] for row in compiled.run(clicks(range(10)))["Counts"]] == [4, 4]
    with pytest.raises(rarog.CompileError, match="did you mean SIZE"):
        rarog.compile(program, constants={"SIZ": timedelta(seconds=4)})
    with pytest.raises(rarog.CompileError, match="cannot set LEAST"):
        rarog.compile(program, constants={"LEAST": "1 + 1"})
