"""Prepares events, table rows and responses for the native module."""

import os
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field, replace
from datetime import datetime
from pathlib import Path
from typing import Any, Protocol, TypeAlias

from . import _native
from ._errors import InputError
from ._frames import as_stream, is_frame, is_instance
from ._json import Encoder, as_mapping


class ArrowStream(Protocol):
    """A data frame of pandas, Polars, pyarrow or another library that has Arrow's PyCapsule interface."""

    def __arrow_c_stream__(self, requested_schema: Any = None) -> object: ...


Rows: TypeAlias = ArrowStream | Iterable[Any] | str | os.PathLike[str]
Events: TypeAlias = Rows | Mapping[str, Any]
#: The declared time field of each event type.
KnownEvents: TypeAlias = Mapping[str, str | None]
Responses: TypeAlias = Mapping[Any, Mapping[str, Any]] | Callable[[str], Mapping[str, Any] | None]

_SCALARS = frozenset([str, int, float, bool, datetime, type(None)])


@dataclass(frozen=True)
class Input:
    #: What messages call it.
    name: str
    content: _native.Frame | bytes | Path
    #: The zones of its times, with None for those that have none.
    zones: set[str | None] = field(default_factory=set)
    view: object = None
    #: The event type of a path.
    event: str | None = None


@dataclass(frozen=True)
class Servers:
    """What replaces the servers of a program."""

    tables: list[tuple[str, Input]]
    responders: dict[str, Callable[[str], bytes | None]]
    folder: Path


@dataclass(frozen=True)
class Run:
    events: list[Input]
    #: For files. Other inputs carry their event type.
    event: str | None
    sort: bool
    end: str | None
    servers: Servers


def _is_path(value: object) -> bool:
    return isinstance(value, (str, os.PathLike))


def _input(rows: Any, name: str, event: str | None, known: KnownEvents) -> Input:
    if _is_path(rows):
        return Input(name, Path(rows).expanduser().absolute())
    if is_frame(rows):
        declared = [field for own, field in known.items() if field and event in (None, own)]
        time_fields = (declared or ["timestamp", "ts"]) if known else []
        # While a view of a pandas frame exists, an edit copies the data instead of changing what `why` reads.
        view = rows.copy(deep=False) if is_instance(rows, "pandas", "DataFrame") else None
        frame = _native.Frame(as_stream(rows, name, time_fields), event)
        return Input(name, frame, set(frame.zones()), view)
    if isinstance(rows, (Mapping, bytes)) or not isinstance(rows, Iterable):
        raise TypeError(f"{name} must be a data frame, an iterable of dicts or a path, not {type(rows).__name__}")
    return _json_input(rows, name, event)


def _json_input(rows: Iterable[Any], name: str, event: str | None) -> Input:
    encoder = Encoder()
    envelope = {} if event is None else {"event_type": event}
    lines = bytearray()
    for row in rows:
        lines += (encoder.encode({**envelope, **as_mapping(row)}) + "\n").encode()
    return Input(name, bytes(lines), encoder.zones)


def _is_single_event(events: object, known: KnownEvents) -> bool:
    """Tells an event from a dict of inputs by event type, whose keys may be misspelled."""
    if not isinstance(events, Mapping) or not known.keys().isdisjoint(events):
        return False
    if any(is_frame(value) for value in events.values() if type(value) not in _SCALARS):
        return False
    return not all(isinstance(rows, list) and all(isinstance(of, Mapping) for of in rows) for rows in events.values())


def pushed_inputs(events: Any, event: str | None, known: KnownEvents) -> list[Input]:
    """Also accepts a single event."""
    if not _is_single_event(events, known):
        return event_inputs(events, event, known)
    if event is None or event in known:
        return [_json_input([events], "the input", event)]
    return event_inputs([events], event, known)


def event_inputs(events: Any, event: str | None, known: KnownEvents) -> list[Input]:
    def check(name: str) -> str:
        if name not in known:
            raise InputError(f"the program has no event {name!r}; there are {', '.join(known) or 'none'}")
        return name

    if isinstance(events, Mapping):
        if event is not None:
            raise InputError("the keys of a dict of frames are their event types; leave out event=")
        inputs = {name: _input(rows, f"the rows of {name}", check(name), known) for name, rows in events.items()}
        return [replace(rows, event=name) for name, rows in inputs.items()]
    if event is not None:
        check(event)
    if isinstance(events, (list, tuple)) and events and all(is_frame(part) or _is_path(part) for part in events):
        return [_input(part, f"input {number}", event, known) for number, part in enumerate(events, 1)]
    return [_input(events, "the input", event, known)]


def _key_text(key: object) -> str:
    """Returns a key as the engine writes it."""
    if isinstance(key, bool):
        return str(key).lower()
    return str(int(key) if isinstance(key, float) and key.is_integer() else key)


def _responder(responses: Responses) -> Callable[[str], bytes | None]:
    if isinstance(responses, Mapping):
        responses = {_key_text(key): fields for key, fields in responses.items()}.get
    if not callable(responses):
        raise TypeError(f"the responses of a connector must be a dict or a function, not {type(responses).__name__}")
    look_up = responses
    encoder = Encoder()

    def respond(key: str) -> bytes | None:
        fields = look_up(key)
        return None if fields is None else encoder.encode(as_mapping(fields)).encode()

    return respond


def servers(tables: Mapping[str, Rows] | None, enrich: Mapping[str, Responses] | None, folder: Path) -> Servers:
    if not all(argument is None or isinstance(argument, Mapping) for argument in (tables, enrich)):
        raise TypeError("tables= is a dict by table name, and enrich= a dict by connector name")
    return Servers(
        [(name, _input(rows, f"the rows of {name}", None, {})) for name, rows in (tables or {}).items()],
        {name: _responder(responses) for name, responses in (enrich or {}).items()},
        folder,
    )
