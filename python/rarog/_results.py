"""The output of a run or of a call to a session."""

import html
import json
import warnings
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime, timezone
from functools import cached_property
from typing import TYPE_CHECKING, Any

from . import _native
from ._display import cell, html_table, text_table, with_local_times
from ._errors import InputError, RarogWarning, with_arguments
from ._frames import import_pyarrow
from ._inputs import Run

if TYPE_CHECKING:
    from ._program import Program

_MAX_WARNINGS = 10
_SHOWN_ROWS = 10


@dataclass(frozen=True)
class DeadLetter:
    """A rejected event. `reason` is a stable name such as `late` or `bad_field`, and `raw` is the event as JSON."""

    reason: str
    detail: str
    stream: str | None
    raw: str


@dataclass(frozen=True)
class Alert:
    """A message of `.alert`."""

    stream: str
    timestamp: datetime
    text: str


@dataclass(frozen=True)
class Stats:
    """The counters of a run, or of a session since it was started."""

    events: int
    #: Events of a type that no stream reads.
    unread: int
    late: int
    #: Records that a lookup has dropped because it found no row.
    lookup_misses: int
    #: Sequence runs that `.max_runs` has dropped.
    dropped_runs: int
    #: Absences that last beyond the last event. A session has none.
    undecided: int


@dataclass(frozen=True, repr=False)
class Explanation:
    """The answer of `why`. It prints as in `rarog why`, and `data` is the JSON of `rarog why --json`."""

    text: str
    data: dict[str, Any]

    def __repr__(self) -> str:
        return self.text


@dataclass(frozen=True)
class Question:
    limit: int
    result: int | None = None
    key: str | None = None
    stream: str | None = None
    start: str | None = None
    end: str | None = None


class Results:
    """All that a call has produced. `results["Fraud"]` is the table of one event type."""

    def __init__(self, program: "Program", output: _native.Output, zone: str | None, run: Run | None = None) -> None:
        self._program = program
        self._output = output
        self._zone = zone
        self._run = run
        self.stats = Stats(*output.stats())

    @property
    def event_types(self) -> list[str]:
        """The event types of the program's results, including those that have no rows."""
        return list(self._counts)

    def __getitem__(self, event_type: str) -> "Table":
        if not isinstance(event_type, str):
            raise TypeError(f"select results by event type, one of {self.event_types}, or use to_list()")
        return Table(self, event_type)

    def __contains__(self, event_type: str) -> bool:
        return self._counts.get(event_type, 0) > 0

    def __len__(self) -> int:
        return len(self._output)

    def __iter__(self) -> Iterator[dict[str, Any]]:
        return iter(self.to_list())

    def _summary(self) -> str:
        counts = [f"{name}: {count}" for name, count in self._counts.items()]
        return f"Results {', '.join(counts)}; dead letters: {len(self.dead_letters)}"

    def __repr__(self) -> str:
        tables = [repr(self[name]) for name in self.event_types if name in self]
        return "\n\n".join([f"<{self._summary()}>", *tables])

    def _repr_html_(self) -> str:
        tables = [self[name]._repr_html_() for name in self.event_types if name in self]
        return f"<p>{html.escape(self._summary())}</p>" + "".join(tables)

    def to_list(self) -> list[dict[str, Any]]:
        """Returns all results in order, each with its `event_type`."""
        order = self._output.order()
        rows = {name: iter(self[name]) for name in set(order)}
        return [{"event_type": name, **next(rows[name])} for name in order]

    def to_json_lines(self) -> str:
        """Returns all results as `rarog run` prints them."""
        return self._output.to_json_lines()

    @cached_property
    def dead_letters(self) -> list[DeadLetter]:
        """The late and invalid events."""
        return [DeadLetter(*fields) for fields in self._output.dead_letters()]

    @cached_property
    def alerts(self) -> list[Alert]:
        """The messages of `.alert`. No webhook is called."""
        return [Alert(*fields) for fields in self._output.alerts(self._epoch)]

    @cached_property
    def messages(self) -> list[str]:
        """The lines of `.print` and `.log`, and the engine's notes and warnings."""
        return self._output.messages()

    def why(
        self,
        key: str,
        *,
        stream: str | None = None,
        start: datetime | str | None = None,
        end: datetime | str | None = None,
        limit: int = 100,
    ) -> Explanation:
        """Follows the events of a key, such as `"card=c7"`, through the program. This runs the program again."""
        times = [None if time is None else self._program._time_text(time) for time in (start, end)]
        return self._explain(Question(limit, key=key, stream=stream, start=times[0], end=times[1]))

    def _explain(self, question: Question) -> Explanation:
        if self._run is None:
            raise InputError("why needs the input, which only the results of Program.run in this process have")
        text, data = self._program._native.explain(self._run, question)
        text = with_local_times(text.replace("; --limit shows more", "; limit= shows more"), self._zone)
        return Explanation(text.rstrip(), json.loads(data))

    @property
    def _epoch(self) -> datetime:
        return datetime(1970, 1, 1, tzinfo=None if self._zone is None else timezone.utc)

    @cached_property
    def _counts(self) -> dict[str, int]:
        return dict(self._output.counts())

    @cached_property
    def _rejections(self) -> dict[str, tuple[int, str]]:
        return self._output.rejections()

    def _warn(self, stacklevel: int) -> None:
        texts = [with_arguments(text) for text in dict.fromkeys(self._output.warnings())]
        if len(texts) > _MAX_WARNINGS:
            texts[_MAX_WARNINGS:] = [f"{len(texts) - _MAX_WARNINGS} more warnings are in results.messages"]
        for reason, (count, detail) in self._rejections.items():
            events = "1 event was" if count == 1 else f"{count} events were"
            text = f"{events} rejected as {reason} (see results.dead_letters): {with_arguments(detail)}"
            suggests_sort = reason == "late" and self._run is not None and not self._run.sort
            texts.append(text + "; sort=True sorts the input first" if suggests_sort else text)
        for text in texts:
            warning = RarogWarning(text)
            warning.results = self
            warnings.warn(warning, stacklevel=stacklevel + 1)

    def __getstate__(self) -> dict[str, Any]:
        cached = {name: getattr(self, name) for name in ("dead_letters", "alerts", "messages", "_rejections")}
        return {**vars(self), **cached, "_output": self._output.serialize(), "_run": None}

    def __setstate__(self, state: dict[str, Any]) -> None:
        vars(self).update(state, _output=state["_program"]._native.deserialize_output(state["_output"]))


@dataclass(frozen=True)
class _Stream:
    table: _native.Table
    zone: str | None

    def __arrow_c_stream__(self, requested_schema: object = None) -> object:
        return self.table.to_stream(self.zone)


class Table:
    """The results of one event type: a column `timestamp`, and one for each field."""

    def __init__(self, results: Results, event_type: str) -> None:
        self._results = results
        self._table = results._output.table(event_type)
        self.event_type = event_type

    @property
    def columns(self) -> list[str]:
        return self._table.columns()

    def __len__(self) -> int:
        return len(self._table)

    def __iter__(self) -> Iterator[dict[str, Any]]:
        return iter(self.to_list())

    def __repr__(self) -> str:
        head = f"<Table {self.event_type}, rows: {len(self)}, columns: {', '.join(self.columns)}>"
        return f"{head}\n{text_table(self._first_lines())}" if len(self) > 0 else head

    def _repr_html_(self) -> str:
        return html_table(f"{self.event_type}, rows: {len(self)}", self._first_lines())

    def _first_lines(self) -> list[list[str]]:
        """Returns the header and the first rows, each after its number for `why`."""
        lines = [["", *self.columns]]
        for number, row in enumerate(self._table.to_list(self._results._epoch, _SHOWN_ROWS)):
            lines.append([str(number), *(cell(row[name], self._results._zone) for name in self.columns)])
        if len(self) > _SHOWN_ROWS:
            lines.append(["…"] * len(lines[0]))
        return lines

    def __reduce__(self) -> tuple[Any, ...]:
        return Table, (self._results, self.event_type)

    def __arrow_c_stream__(self, requested_schema: Any = None) -> object:
        return self._table.to_stream(self._results._zone)

    def to_list(self) -> list[dict[str, Any]]:
        """Returns a dict for each row. Times are truncated to microseconds."""
        return self._table.to_list(self._results._epoch, len(self))

    def to_arrow(self) -> Any:
        """Returns a `pyarrow.Table`."""
        return import_pyarrow().table(self)

    def to_pandas(self) -> Any:
        """Returns a `pandas.DataFrame`. Integers with nulls have the type `Int64`, so they keep all their digits."""
        import pandas

        table = self.to_arrow()
        frame = table.to_pandas()
        for name, column in zip(table.column_names, table.columns, strict=True):
            if column.null_count > 0 and column.type == "int64":
                frame[name] = column.to_pandas(types_mapper=lambda _: pandas.Int64Dtype())
        return frame

    def to_polars(self) -> Any:
        """Returns a `polars.DataFrame`."""
        import polars

        # Polars has no zones with a fixed offset.
        zone = self._results._zone
        return polars.DataFrame(_Stream(self._table, "UTC" if zone and zone[0] in "+-" else zone))

    def why(self, row: int, *, limit: int = 100) -> Explanation:
        """Shows the events that caused the result in a row, counted from 0. This runs the program again."""
        if not -len(self) <= row < len(self):
            raise IndexError(f"there is no row {row}; {self.event_type} has {len(self)}")
        number = self._results._output.number(self.event_type, row % len(self))
        return self._results._explain(Question(limit, result=number))
