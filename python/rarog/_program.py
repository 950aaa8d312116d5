"""Programs and sessions."""

import os
import warnings
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import Any, Literal, NoReturn

from . import _native
from ._display import parse_zone
from ._errors import Diagnostic, InputError, RarogWarning
from ._inputs import Events, Input, Responses, Rows, Run, event_inputs, pushed_inputs, servers
from ._json import constants_json, is_missing, utc_text
from ._results import Results

# Only in `Program.warnings`, because most programs in a notebook have it.
_UNDECLARED_EVENT = "W0201"


@dataclass(frozen=True)
class Source:
    text: str
    name: str
    directory: Path
    connectors: dict[str, str]
    constants: str


def compile(
    program: str | os.PathLike[str],
    *,
    directory: str | os.PathLike[str] | None = None,
    connectors: Mapping[str, str] | None = None,
    constants: Mapping[str, Any] | None = None,
    time_zone: str | None = None,
) -> "Program":
    """Compiles the text of a program, or its file.

    Args:
        program: VPL, or the path of a `.vpl` file.
        directory: Where imports, models and schemas are. By default, that of the file, or the current one.
        connectors: The kinds of the connectors that a cluster provides, by name: `{"broker": "mqtt"}`.
        constants: Other values for constants of the program, each of its type: `{"LIMIT": 30}`.
        time_zone: The zone of times without one, unless a `.from` sets it. Strings need it; other times default to UTC.

    Raises:
        CompileError: The program has errors, or a constant is unknown or has another type.
    """
    path = Path("program.vpl")
    if isinstance(program, str) and not (program.endswith(".vpl") and "\n" not in program and "=" not in program):
        text = program
    else:
        path = Path(program).expanduser()
        text = path.read_text(encoding="utf-8")
    folder = Path(path.parent if directory is None else directory).expanduser().absolute()
    source = Source(text, path.name, folder, dict(connectors or {}), constants_json(constants or {}))
    compiled = Program(source, time_zone)
    for diagnostic in compiled.warnings:
        if diagnostic.code != _UNDECLARED_EVENT:
            warnings.warn(str(diagnostic), RarogWarning, stacklevel=2)
    return compiled


class Program:
    """A compiled program; see `compile`. It can be pickled, and used from several threads at once."""

    def __init__(self, source: Source, time_zone: str | None) -> None:
        self._source = source
        self._time_zone = time_zone
        native = _native.Program(source)
        self._native = native if time_zone is None else native.with_time_zone(time_zone)
        self._events = dict(native.events())

    def __reduce__(self) -> tuple[Any, ...]:
        return Program, (self._source, self._time_zone)

    def __repr__(self) -> str:
        return f"<Program {self._source.name}, events: {', '.join(self.event_types)}>"

    @property
    def warnings(self) -> list[Diagnostic]:
        return [Diagnostic(*fields) for fields in self._native.warnings()]

    @property
    def event_types(self) -> list[str]:
        """The event types that it reads."""
        return list(self._events)

    @property
    def tables(self) -> list[str]:
        """The names of its tables and views."""
        return self._native.tables()

    def run(
        self,
        events: Events,
        event: str | None = None,
        *,
        tables: Mapping[str, Rows] | None = None,
        enrich: Mapping[str, Responses] | None = None,
        sort: bool = False,
        end: Literal["close", "flush", "keep"] | None = None,
    ) -> Results:
        """Runs the program as `rarog run --input` does. No server is contacted, and nothing is sent.

        Args:
            events: A data frame, an iterable of dicts, or a path. A list of frames or paths, or a dict of them by
                event type, is merged by event time.
            event: The event type of rows without a field `event_type`.
            tables: The rows of tables, by name. File tables read their own files by default.
            enrich: By connector, the responses for `.enrich`: a dict or a function from keys to fields.
            sort: Whether to sort the events by time first.
            end: As `--end`. With "flush", the absences that last beyond the last event fire too.
        """
        side_data = servers(tables, enrich, self._source.directory)
        run = Run(event_inputs(events, event, self._events), event, sort, end, side_data)
        results = Results(self, self._native.run(run), self._result_zone(run.events), run)
        results._warn(stacklevel=2)
        return results

    def session(
        self,
        state: bytes | None = None,
        *,
        tables: Mapping[str, Rows] | None = None,
        enrich: Mapping[str, Responses] | None = None,
        allow_state_loss: bool = False,
    ) -> "Session":
        """Starts a session, which takes events in several calls.

        Args:
            state: A snapshot to continue from. It includes the tables, and may be of an earlier version of the program.
            tables: As in `run`. They replace those of the snapshot.
            enrich: As in `run`.
            allow_state_loss: Whether to discard state that this program cannot use, instead of raising an error.
        """
        side_data = servers(tables, enrich, self._source.directory)
        return Session(self, _native.Session(self._native, side_data, state, allow_state_loss))

    def _result_zone(self, inputs: list[Input]) -> str | None:
        """Returns the zone that all input times have, or else UTC."""
        zones = {zone for events in inputs for zone in events.zones}
        if None in zones and self._native.zones():
            zones = zones - {None} | set(self._native.zones())
        return next(iter(zones)) if len(zones) == 1 else "UTC"

    def _time_text(self, time: datetime | str) -> str:
        """Returns a time in RFC 3339. One without a zone is in that of the program."""
        if is_missing(time) or not isinstance(time, (datetime, str)):
            raise TypeError(f"a time must be a datetime or a string in RFC 3339, not {time!r}")
        try:
            moment = datetime.fromisoformat(time) if isinstance(time, str) else time
        except ValueError:
            return str(time)
        zones = set(self._native.zones())
        if moment.utcoffset() is not None or not zones:
            # A datetime would lose the nanoseconds of a string.
            return time if isinstance(time, str) and "." in time else utc_text(moment)
        if len(zones) > 1:
            raise InputError("the program reads times in several zones; pass a time with a zone")
        return utc_text(moment.replace(tzinfo=parse_zone(zones.pop())))


class Session:
    """A running program with its state; see `Program.session`. Each call returns the results that it has caused."""

    def __init__(self, program: Program, native: _native.Session) -> None:
        self._program = program
        self._native = native
        #: What loading the tables has produced, such as dead letters and the first rows of views.
        self.initial_results = self._results(native.initial_output(), stacklevel=4)

    def __reduce__(self) -> NoReturn:
        raise TypeError("a session cannot be pickled; send its snapshot() instead")

    def push(self, events: Events, event: str | None = None) -> Results:
        """Processes one event, or events in the forms that `Program.run` takes, except for paths."""
        inputs = pushed_inputs(events, event, self._program._events)
        return self._results(self._native.push(inputs))

    def advance_to(self, time: datetime | str) -> Results:
        """Advances event time without an event, so that windows close and absences fire."""
        return self._results(self._native.advance_to(self._program._time_text(time)))

    def finish(self) -> Results:
        """Ends the input, which closes all windows. The session takes no further calls."""
        return self._results(self._native.finish())

    def snapshot(self) -> bytes:
        """Serializes all state for `Program.session`. The session continues unchanged."""
        return self._native.snapshot()

    def _results(self, output: _native.Output, stacklevel: int = 3) -> Results:
        results = Results(self._program, output, "UTC")
        results._warn(stacklevel)
        return results
