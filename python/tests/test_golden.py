"""Runs all of tests/cases, whose README has the rules for comparing."""

import itertools
import json
import math
from collections import Counter
from pathlib import Path
from typing import Any

import pytest

import rarog

pytestmark = pytest.mark.filterwarnings("ignore::rarog.RarogWarning")

TESTS = Path(__file__).parents[2] / "tests"
WAITING = (TESTS / "waiting.txt").read_text().split()
CASES = sorted(path for path in (TESTS / "cases").iterdir() if path.is_dir() and path.name not in WAITING)


def parse(text: str) -> list[Any]:
    return [json.loads(line) for line in text.split("\n") if line.strip()]


def read(path: Path) -> list[Any]:
    return parse(path.read_text()) if path.exists() else []


def agree(one: Any, other: Any) -> bool:
    if type(one) is not type(other):
        return False
    if isinstance(one, dict):
        return one.keys() == other.keys() and all(agree(one[key], other[key]) for key in one)
    if isinstance(one, list):
        return len(one) == len(other) and all(map(agree, one, other))
    return math.isclose(one, other, rel_tol=1e-9, abs_tol=1e-9) if isinstance(one, float) else one == other


def groups(lines: list[Any]) -> list[list[Any]]:
    by_type = sorted(lines, key=lambda line: line["event_type"])
    return [list(group) for _, group in itertools.groupby(by_type, lambda of: (of["event_type"], of["timestamp"]))]


def test_cases_are_found() -> None:
    assert len(CASES) > 400


@pytest.mark.parametrize("case", CASES, ids=lambda case: case.name)
def test_case(case: Path) -> None:
    if errors := read(case / "expected_errors.jsonl"):
        with pytest.raises(rarog.CompileError) as raised:
            rarog.compile(case / "program.vpl")
        found = [(error.code, error.line) for error in raised.value.diagnostics if error.code.startswith("E")]
        assert sorted(found) == sorted((error["code"], error["line"]) for error in errors)
        return
    results = rarog.compile(case / "program.vpl").run(next(case.glob("input.*")))
    lines = parse(results.to_json_lines())
    for actual, expected in zip(groups(lines), groups(read(case / "expected.jsonl")), strict=True):
        for line in expected:
            match = next((index for index, own in enumerate(actual) if agree(own, line)), None)
            assert match is not None, f"{line} is not among {actual}"
            del actual[match]
        assert actual == []
    dead = Counter(letter.reason for letter in results.dead_letters)
    assert dead == {line["reason"]: line["count"] for line in read(case / "expected_dead.jsonl")}

    for row, line in zip(results, lines, strict=True):
        assert row["event_type"] == line["data"].get("event_type", line["event_type"])
        for name, value in line["data"].items():
            # Times are strings only in JSON.
            assert row[name] == value if isinstance(value, (int, float)) else (row[name] is None) == (value is None)
    for name in results.event_types:
        results[name].__arrow_c_stream__()
