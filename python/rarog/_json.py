"""Serializes dicts as the JSON lines that the engine reads. Times and durations keep their type."""

import dataclasses
import json
import math
import re
from collections.abc import Mapping
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import Enum
from typing import Any
from uuid import UUID, uuid4

# The encoder cannot write a number's own digits, so decimals pass through it as strings with this prefix.
_DIGITS = uuid4().hex
_QUOTED_DIGITS = re.compile(f'"{_DIGITS}([^"]*)"')


def is_missing(value: object) -> bool:
    """Returns whether it is pandas' NaT or NA."""
    return type(value).__name__ in ("NaTType", "NAType")


def as_mapping(row: Any) -> Mapping[str, Any]:
    if isinstance(row, Mapping):
        return row
    if dataclasses.is_dataclass(row) and not isinstance(row, type):
        return {field.name: getattr(row, field.name) for field in dataclasses.fields(row)}
    if hasattr(row, "_asdict"):
        return dict(row._asdict())
    raise TypeError(f"a row or a response must be a dict, a dataclass or a named tuple, not {type(row).__name__}")


def utc_text(moment: datetime) -> str:
    """Formats a time in RFC 3339. One without a zone is written as if it were in UTC."""
    if moment.utcoffset() is not None:
        moment = moment.astimezone(timezone.utc)
    return moment.replace(tzinfo=None).isoformat() + "Z"


class Encoder:
    def __init__(self) -> None:
        #: "UTC" if it has seen a time with a zone, and None if it has seen one without.
        self.zones: set[str | None] = set()
        self._json = json.JSONEncoder(separators=(",", ":"), allow_nan=False, default=self._convert)

    def encode(self, row: Mapping[str, Any]) -> str:
        try:
            text = self._json.encode(row)
        except ValueError:
            text = self._json.encode(self._without_nan(row))
        return _QUOTED_DIGITS.sub(r"\1", text) if _DIGITS in text else text

    def _without_nan(self, value: Any) -> Any:
        if isinstance(value, float):
            return value if math.isfinite(value) else None
        if value is None or isinstance(value, (int, str)):
            return value
        if isinstance(value, dict):
            return {key: self._without_nan(item) for key, item in value.items()}
        if isinstance(value, (list, tuple)):
            return [self._without_nan(item) for item in value]
        return self._without_nan(self._convert(value))

    def _convert(self, value: Any) -> Any:
        if is_missing(value):
            return None
        if isinstance(value, datetime):
            return self._time(utc_text(value), has_zone=value.utcoffset() is not None)
        if isinstance(value, date):
            return self._convert(datetime.combine(value, time()))
        if isinstance(value, timedelta):
            nanoseconds = value // timedelta(microseconds=1) * 1000 + getattr(value, "nanoseconds", 0)
            return {"@rarog:duration": f"{nanoseconds}ns"}
        if isinstance(value, time):
            return datetime.combine(date.min, value.replace(tzinfo=None)) - datetime.min
        if isinstance(value, Decimal):
            return _DIGITS + str(value) if value.is_finite() else None
        if isinstance(value, UUID):
            return str(value)
        if isinstance(value, Enum):
            return value.value
        if isinstance(value, (bytes, bytearray, set, frozenset)):
            return list(value)
        if isinstance(value, Mapping) or dataclasses.is_dataclass(value):
            return dict(as_mapping(value))
        if hasattr(value, "dtype") and hasattr(value, "tolist"):
            return self._convert_numpy(value)
        raise TypeError(f"a value of type {type(value).__name__} is not supported; convert it to a string or a number")

    def _convert_numpy(self, value: Any) -> Any:
        kind = value.dtype.kind
        if value.ndim > 0:
            return list(value)
        if kind in "mM" and str(value) == "NaT":
            return None
        if kind == "M":
            text = str(value)
            whole = text if text.count(":") == 2 else str(value.astype("datetime64[s]"))
            return self._time(whole + "Z", has_zone=False)
        if kind == "m":
            return {"@rarog:duration": f"{value.astype('timedelta64[ns]').astype('int64')}ns"}
        # A 32-bit float keeps its shortest digits.
        return float(str(value)) if kind == "f" else value.tolist()

    def _time(self, text: str, *, has_zone: bool) -> dict[str, str]:
        self.zones.add("UTC" if has_zone else None)
        return {"@rarog:time" if has_zone else "@rarog:local": text}


def constants_json(constants: Mapping[str, Any]) -> str:
    """Encodes the values of constants, whose times and durations are literals in strings."""
    encoder = Encoder()

    def literal(value: Any) -> Any:
        converted = encoder._convert(value)
        is_marked = isinstance(converted, dict) and not isinstance(value, Mapping) and len(converted) == 1
        if is_marked and (mark := next(iter(converted))).startswith("@rarog:"):
            return converted[mark]
        return float(value) if isinstance(value, Decimal) else converted

    return json.dumps(dict(constants), allow_nan=False, default=literal)
