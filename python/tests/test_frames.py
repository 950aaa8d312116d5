"""Inputs and results as data frames, dicts and files."""

import random
from dataclasses import dataclass
from datetime import date, datetime, timedelta, timezone
from decimal import Decimal
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
import polars as pl
import pyarrow as pa
import pytest

import rarog

START = pd.Timestamp("2026-01-31 08:00:00")
SUMS = """
event Payment: ts: timestamp, card: str, amount: float
stream Sums = Payment .partition_by(card) .window(1m) .aggregate(n: count(), total: sum(amount)) .emit(card, n, total)
"""
ECHO = "stream Echo = Row .emit(v)"


def payments(count: int = 20_000) -> pd.DataFrame:
    generator = np.random.default_rng(1)
    cards = [f"c{card}" for card in generator.integers(0, 7, count)]
    times = START + pd.to_timedelta(np.arange(count), unit="s")
    return pd.DataFrame({"ts": times, "card": cards, "amount": generator.integers(1, 100, count) / 4})


def sums(results: rarog.Results) -> list[Any]:
    return sorted((row["card"], row["n"], row["total"]) for row in results["Sums"])


def expected_sums(frame: pd.DataFrame) -> list[Any]:
    grouped = frame.groupby(["card", frame.ts.dt.floor("1min")]).amount.agg(["size", "sum"])
    return sorted((card, size, total) for (card, _), size, total in grouped.itertuples())


def as_file(frame: pd.DataFrame, path: Path) -> Path:
    frame.to_csv(path, index=False, date_format="%Y-%m-%dT%H:%M:%SZ") if path.suffix == ".csv" else frame.to_parquet(
        path
    )
    return path


FORMS = {
    "pandas": lambda frame, _: frame,
    "categorical": lambda frame, _: frame.astype({"card": "category"}),
    "objects": lambda frame, _: frame.astype({"card": object, "amount": "float32"}),
    "named index": lambda frame, _: frame.set_index(["card", "ts"]),
    "time index": lambda frame, _: frame.set_index("ts").rename_axis(None),
    "period index": lambda frame, _: frame.set_index("ts").to_period("s").rename_axis(None),
    "polars": lambda frame, _: pl.from_pandas(frame).with_columns(pl.col("card").cast(pl.Categorical)),
    "lazy": lambda frame, _: pl.from_pandas(frame).lazy(),
    "batches": lambda frame, _: pa.Table.from_pandas(frame).to_reader(max_chunksize=999),
    "dicts": lambda frame, _: iter(frame.to_dict("records")),
    "named tuples": lambda frame, _: frame.itertuples(index=False),
    "parts": lambda frame, _: [frame[::2], frame[1::2]],
    "parquet": lambda frame, folder: as_file(frame, folder / "in.parquet"),
    "csv": lambda frame, folder: str(as_file(frame, folder / "in.csv")),
}


@pytest.mark.parametrize("form", FORMS)
def test_all_forms_agree_with_pandas(form: str, tmp_path: Path) -> None:
    frame = payments()
    assert sums(rarog.compile(SUMS).run(FORMS[form](frame, tmp_path), event="Payment")) == expected_sums(frame)


def test_rows_are_read_in_time_order() -> None:
    frame = payments(600)
    assert sums(rarog.compile(SUMS).run(frame.sample(frac=1, random_state=1))) == expected_sums(frame)


def test_late_rows_of_a_strict_stream_warn_unless_sorted() -> None:
    frame = payments(600)
    shuffled = frame.sample(frac=1, random_state=1)
    program = rarog.compile(SUMS.replace(".window(", ".watermark(out_of_order: 0s).window("))
    with pytest.warns(rarog.RarogWarning, match=r"rejected as late.*sort=True") as caught:
        results = program.run(shuffled)
    assert caught[-1].filename == __file__
    assert len(results.dead_letters) + sum(row["n"] for row in results["Sums"]) == 600
    assert sums(program.run(shuffled, sort=True)) == expected_sums(frame)


def test_absences_after_the_last_event_are_undecided() -> None:
    program = rarog.compile(
        "event Order: id: int\nstream S = Order -> not Order .partition_by(id) .within(1m) .emit(id)"
    )
    orders = [{"id": 1, "ts": "2026-01-01T08:00:00Z"}, {"id": 2, "ts": "2026-01-01T08:05:00Z"}]
    results = program.run(orders)
    assert ([row["id"] for row in results], results.stats.undecided) == ([1], 1)
    assert [row["id"] for row in program.run(orders, end="flush")] == [1, 2]
    with pytest.raises(ValueError, match=r"end: .*`later`.*`flush`"):
        program.run(orders, end="later")  # type: ignore[arg-type]


def test_invalid_rows_are_dead_letters() -> None:
    frame = payments(3).assign(amount=["1.5", "much", "2"])
    with pytest.warns(rarog.RarogWarning, match="rejected as bad_field"):
        results = rarog.compile(SUMS).run(frame)
    assert any("much" in letter.raw and "row 2" in letter.detail for letter in results.dead_letters)


@pytest.mark.filterwarnings("ignore::rarog.RarogWarning")
def test_missing_time_column_is_an_error() -> None:
    with pytest.raises(rarog.InputError, match="no column for the event time of Payment"):
        rarog.compile(SUMS.split("\n")[2]).run({"Payment": payments(3).rename(columns={"ts": "when"})})


@pytest.mark.parametrize("as_dicts", [False, True])
def test_missing_values_are_null(as_dicts: bool) -> None:
    frame = pd.DataFrame(
        {
            "ts": [START, START],
            "n": [1, np.nan],
            "big": pd.array([2**60 + 1, None], dtype="Int64"),
            "seen": [START, pd.NaT],
            "kind": pd.Categorical(["a", None]),
        }
    )
    text = "event Row: ts: timestamp, n: int, big: int, seen: timestamp, kind: str\nstream Echo = Row .emit(n, big, seen, kind, is_null: seen == null)"
    out = rarog.compile(text).run(frame.to_dict("records") if as_dicts else frame)["Echo"].to_pandas()
    assert out.iloc[0].tolist() == [START, 1, 2**60 + 1, START, "a", False]
    assert out.iloc[1].isna().tolist() == [False, True, True, True, True, False]


@pytest.mark.parametrize("as_dicts", [False, True])
def test_row_without_event_time_warns(as_dicts: bool) -> None:
    frame = payments(3)
    frame.loc[1, "ts"] = pd.NaT
    with pytest.warns(rarog.RarogWarning, match="no time"):
        rarog.compile(SUMS).run(frame.to_dict("records") if as_dicts else frame)


@pytest.mark.parametrize("zone", [None, "UTC", "Europe/Berlin"])
def test_results_have_the_zone_of_the_input(zone: str | None) -> None:
    frame = pd.DataFrame({"ts": [START.tz_localize(zone)], "v": [1]})
    out = rarog.compile(ECHO).run(frame)["Echo"].to_pandas()
    assert str(out.timestamp.dt.tz) == str(zone)
    assert len(out.merge(frame, left_on="timestamp", right_on="ts")) == 1


def test_time_zone_applies_to_naive_times() -> None:
    program = rarog.compile(ECHO, time_zone="Europe/Berlin")
    frame = pd.DataFrame({"ts": [START], "v": [1]})
    for events in (frame, frame.to_dict("records")):
        assert program.run(events)["Echo"].to_pandas().timestamp[0] == START.tz_localize("Europe/Berlin")
    with pytest.raises(rarog.InputError, match="did you mean Europe/Berlin"):
        rarog.compile(ECHO, time_zone="Berlin")


def test_frames_are_merged_by_time() -> None:
    text = "stream Quick = Login as l -> Payment as p .partition_by(user) .within(5s) .emit(user, type: p.type)"
    at = [START + timedelta(seconds=seconds) for seconds in range(20)]
    logins = pd.DataFrame({"ts": [at[0], at[10]], "user": ["ann", "bob"]})
    paid = pl.DataFrame({"ts": [at[2], at[9], at[19]], "user": ["ann", "bob", "bob"], "type": ["Login"] * 3})
    rows = rarog.compile(text).run({"Payment": paid, "Login": logins}).to_list()
    assert rows == [{"event_type": "Quick", "timestamp": at[2], "user": "ann", "type": "Login"}]


def test_merged_rows_keep_their_own_fields() -> None:
    text = 'connector out = file(path: "unused.jsonl")\nstream Both = merge(A, B) .to(out)'
    times = range(1_767_225_600, 1_767_225_800)
    frames = {
        "A": pa.table({"ts": times[::2], "key": ["a"] * 100, "own": [1, None] * 50}),
        "B": pa.table({"ts": times[1::2], "tags": [["x"]] * 100, "key": ["b"] * 100}),
    }
    program = rarog.compile(text)
    # An empty cell is an absent field.
    as_dicts = {
        name: [{key: value for key, value in row.items() if value is not None} for row in frame.to_pylist()]
        for name, frame in frames.items()
    }
    assert program.run(frames).to_json_lines() == program.run(as_dicts).to_json_lines()


def test_missing_time_warns_in_a_stateless_program() -> None:
    with pytest.warns(rarog.RarogWarning, match="1 rows have no time in ts") as caught:
        rarog.compile(ECHO).run(pd.DataFrame({"ts": [pd.NaT, START], "v": [1, 2]}))
    assert caught[0].filename == __file__


def test_polars_types_outside_of_arrow_are_read() -> None:
    frame = pl.DataFrame({"v": [1], "none": [None], "list": [[None]], "struct": [{"a": None}]})
    assert rarog.compile(ECHO).run(frame.cast({"v": pl.Int128})).to_list()[0]["v"] == 1


def test_slices_of_polars_structs_and_arrays_are_read() -> None:
    pairs = pl.Series([[1, 2], None, [3, 4], [5, 6]], dtype=pl.Array(pl.Int64, 2))
    frame = pl.DataFrame({"s": [{"a": 1}, None, {"a": 3}, {"a": 4}], "pair": pairs}).slice(1, 2)
    rows = rarog.compile("stream S = E .emit(a: s.a ?? 0, b: pair[0] ?? 0)").run(frame).to_list()
    assert [(row["a"], row["b"]) for row in rows] == [(0, 0), (3, 3)]


def test_fixed_offset_reaches_polars() -> None:
    frame = pd.DataFrame({"ts": [START.tz_localize("+05:30")], "v": [1]})
    assert rarog.compile(ECHO).run(frame)["Echo"].to_polars()["timestamp"][0] == frame.ts[0]


def test_decimal_keeps_its_digits() -> None:
    digits = "12345678901234567890.10"
    assert rarog.compile("event Row: v: str\n" + ECHO).run([{"v": Decimal(digits)}]).to_list()[0]["v"] == digits


def test_why_ignores_later_edits() -> None:
    frame = pd.DataFrame({"v": [1]})
    results = rarog.compile(ECHO).run(frame)
    frame.loc[0, "v"] = 100
    assert "100" not in results["Echo"].why(0).text


@dataclass
class Point:
    x: int


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        (np.int64(3), 3),
        (np.float32(0.1), 0.1),
        (np.bool_(True), True),
        (np.array([1.0, np.nan]), [1.0, None]),
        (np.datetime64("2026-01-31"), datetime(2026, 1, 31)),
        (np.datetime64("NaT", "s"), None),
        (np.timedelta64(90, "s"), timedelta(seconds=90)),
        (pd.NA, None),
        (Decimal("1.25"), 1.25),
        (date(2026, 1, 31), datetime(2026, 1, 31)),
        (START.tz_localize("+02:00"), datetime(2026, 1, 31, 6, tzinfo=timezone.utc)),
        (-timedelta(microseconds=5), -timedelta(microseconds=5)),
        (Point(1), {"x": 1}),
        ('é\n"', 'é\n"'),
    ],
    ids=repr,
)
def test_dict_values_keep_their_meaning(value: Any, expected: Any) -> None:
    assert rarog.compile(ECHO).run([{"v": value}]).to_list()[0]["v"] == expected


@pytest.mark.parametrize(
    ("values", "arrow_type", "expected"),
    [
        ([1, 2.5, None], "double", [1.0, 2.5, None]),
        ([1, "a", [1]], "large_string", ["1", "a", "[1]"]),
        ([[1], [], None, [2, None]], "large_list<item: int64>", None),
        ([{"a": 1}, None, {"b": "x"}], "struct<a: int64, b: large_string>", [{"a": 1, "b": None}, None]),
        ([{f"k{key}": key} for key in range(200)], "map<large_string, int64>", [[("k0", 0)]]),
    ],
    ids=range(5),
)
def test_untyped_fields_get_an_arrow_type(values: list[Any], arrow_type: str, expected: list[Any] | None) -> None:
    table = rarog.compile(ECHO).run([{"v": value} for value in values])["Echo"]
    column = table.to_arrow()["v"]
    column.validate(full=True)
    assert str(column.type) == arrow_type
    assert column.to_pylist()[: len(expected or values)] == (expected or values)
    assert [row["v"] for row in table] == values
    assert len(table.to_polars()) == len(values)


def test_large_results_are_shared_with_arrow() -> None:
    values = [None if value % 9000 == 1 else value for value in range(30_000)]
    results = rarog.compile(ECHO).run(pa.table({"v": values}))
    first, second = (results["Echo"].to_arrow()["v"] for _ in range(2))
    assert first.num_chunks > 1
    assert first.chunk(0).buffers()[1].address == second.chunk(0).buffers()[1].address
    assert [row["v"] for row in results["Echo"]] == results["Echo"].to_polars()["v"].to_list() == values
    del results, second
    assert first.to_pylist() == values


def test_editing_a_frame_leaves_the_results_unchanged() -> None:
    table = rarog.compile(ECHO).run(pa.table({"v": [1, 2]}))["Echo"]
    table.to_polars()[0, "v"] = 7
    frame = table.to_pandas()
    frame.loc[1, "v"] = 7
    assert [row["v"] for row in table] == [1, 2]


@pytest.mark.parametrize(("early", "late"), [(1, 2.5), (None, "a"), ([1], [2.5])], ids=repr)
def test_type_of_a_large_column_depends_on_all_rows(early: Any, late: Any) -> None:
    values = [early] * 60_000 + [late] * 60_000
    table = rarog.compile(ECHO).run({"v": value} for value in values)["Echo"]
    assert table.to_arrow()["v"].to_pylist() == values


def test_empty_table_has_its_columns() -> None:
    results = rarog.compile(SUMS).run(payments(0))
    assert "Sums" not in results
    assert results["Sums"].to_polars().schema.dtypes()[1:3] == [pl.String, pl.Int64]
    assert results["Sums"].to_pandas().columns.tolist() == ["timestamp", "card", "n", "total"]
    with pytest.raises(KeyError, match="did you mean Sums"):
        results["Sum"]


def test_streams_with_one_event_type_share_a_table() -> None:
    text = "stream A = Row .where(v % 2 == 0) .emit as Out(v, a: 1)\nstream B = Row .where(v % 2 == 1) .emit as Out(v)"
    values = random.Random(1).choices(range(1000), k=20_000)
    table = rarog.compile(text).run(pa.table({"v": values}))["Out"].to_arrow()
    assert table["v"].to_pylist() == values
    assert table["a"].to_pylist() == [None if value % 2 else 1 for value in values]


@pytest.mark.parametrize(
    ("events", "event", "error", "message"),
    [
        ([], "Pay", rarog.InputError, "no event 'Pay'; there are Payment"),
        ({"Pay": []}, None, rarog.InputError, "no event 'Pay'"),
        ("missing.csv", None, rarog.InputError, "missing.csv"),
        (5, None, TypeError, "must be a data frame"),
        ([(1, 2)], None, TypeError, "must be a dict"),
        ([{"card": object()}], None, TypeError, "type object is not supported"),
        (pd.DataFrame({"card": [1, "a"]}), None, rarog.InputError, "column card"),
        (pd.DataFrame({"card": ["a", b"b"]}), None, rarog.InputError, "mixes binary and str"),
        (pd.DataFrame({"ts": [START.date(), START]}), None, rarog.InputError, "mixes date32"),
        (pl.DataFrame({"card": [object()]}), None, rarog.InputError, "Python objects"),
        (pa.chunked_array([[1]]), None, rarog.InputError, "cannot read the data frame"),
    ],
    ids=range(11),
)
def test_invalid_arguments_are_explained(events: Any, event: str | None, error: type[Exception], message: str) -> None:
    with pytest.raises(error, match=message):
        rarog.compile(SUMS).run(events, event)
