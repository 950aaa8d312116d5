"""Converts the data frames of pandas and Polars to Arrow streams."""

import sys
import warnings
from datetime import datetime
from typing import Any

from ._errors import InputError, RarogWarning


def is_instance(value: object, module: str, name: str) -> bool:
    """Checks for a class without importing its library."""
    return module in sys.modules and isinstance(value, getattr(sys.modules[module], name))


def is_frame(value: object) -> bool:
    return (
        hasattr(type(value), "__arrow_c_stream__")
        or is_instance(value, "pandas", "DataFrame")
        or is_instance(value, "polars", "LazyFrame")
    )


def import_pyarrow() -> Any:
    try:
        import pyarrow
    except ImportError as error:
        raise ImportError("converting between pandas and Arrow needs pyarrow: pip install pyarrow") from error
    return pyarrow


def as_stream(frame: Any, name: str, time_fields: list[str]) -> object:
    """Returns the capsule of a frame. `time_fields` are the columns that may have its event time."""
    if is_instance(frame, "pandas", "Series") or is_instance(frame, "polars", "Series"):
        raise TypeError(f"{name} is a series; convert it with to_frame()")
    if is_instance(frame, "pandas", "DataFrame"):
        frame = _pandas_table(frame, name, time_fields)
    elif is_instance(frame, "polars", "LazyFrame") or is_instance(frame, "polars", "DataFrame"):
        frame = _polars_frame(frame.lazy().collect(), name)
    return frame.__arrow_c_stream__()


def _pandas_table(frame: Any, name: str, time_fields: list[str]) -> Any:
    """Named levels of the index become columns. A level of times is the first of `time_fields` if all are missing."""
    columns = [(str(label), column) for label, column in frame.items()]
    levels = [frame.index.get_level_values(level) for level in range(frame.index.nlevels)]
    columns += [(str(level.name), level) for level in levels if level.name is not None and level.name not in frame]
    times = [level for level in levels if level.dtype.kind == "M" or is_instance(level, "pandas", "PeriodIndex")]
    if time_fields and len(times) == 1 and all(label not in time_fields for label, _ in columns):
        columns.append((time_fields[0], times[0]))
    arrays = [(label, _pandas_array(column, f"{name}: column {label}")) for label, column in columns]
    event_times = [(label, array) for label, array in arrays if label in time_fields]
    if len(event_times) == 1 and (count := event_times[0][1].null_count):
        text = (
            f"{name}: {count} rows have no time in {event_times[0][0]}, and get that of the row before them, or 1970; "
            "to leave them out, use dropna"
        )
        warnings.warn(text, RarogWarning, stacklevel=6)
    return import_pyarrow().Table.from_arrays([array for _, array in arrays], names=[label for label, _ in arrays])


def _pandas_array(column: Any, name: str) -> Any:
    pyarrow = import_pyarrow()
    try:
        if is_instance(column.dtype, "pandas", "PeriodDtype"):
            column = column.array.to_timestamp()
        elif is_instance(column.dtype, "pandas", "SparseDtype"):
            column = column.array.to_dense()
        array = pyarrow.array(column, from_pandas=True)
        # pyarrow takes the type of objects from the first, and would truncate times and encode strings.
        hidden = datetime if pyarrow.types.is_date(array.type) else str if pyarrow.types.is_binary(array.type) else None
        if hidden and column.dtype == object and any(isinstance(value, hidden) for value in column.dropna()):
            raise TypeError(f"it mixes {array.type} and {hidden.__name__}")
    except (pyarrow.ArrowException, OverflowError, TypeError) as error:
        raise InputError(f"{name} cannot be converted to Arrow ({error}); drop it, or give it one type") from error
    return array


def _polars_frame(frame: Any, name: str) -> Any:
    """Replaces the types that Polars does not export as standard Arrow."""
    polars = sys.modules["polars"]

    def standard(dtype: Any, column: str) -> Any:
        if dtype == polars.Object:
            raise InputError(f"{name}: column {column} holds Python objects; drop it, or convert them")
        if isinstance(dtype, polars.List):
            return polars.List(standard(dtype.inner, column))
        if isinstance(dtype, polars.Array):
            return polars.Array(standard(dtype.inner, column), dtype.size)
        if isinstance(dtype, polars.Struct):
            return polars.Struct({field.name: standard(field.dtype, column) for field in dtype.fields})
        return {"Null": polars.String, "Int128": polars.Decimal(38, 0)}.get(str(dtype), dtype)

    return frame.cast({column: standard(dtype, column) for column, dtype in frame.schema.items()})
