"""Rewrites the files in this folder. They were written with pyarrow 27, pandas 3.1, Polars 2.2 and DuckDB 2.0."""

import os
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from pathlib import Path
from uuid import UUID

import duckdb
import polars
import pyarrow as pa
from pyarrow import feather, ipc, parquet

START = datetime(2026, 1, 31, 8, tzinfo=UTC)


def payments(unit: str) -> pa.Table:
    return pa.table(
        {
            "id": pa.array([1, 2, 3], pa.int32()),
            "ts": pa.array([START + timedelta(seconds=n) for n in range(3)], pa.timestamp(unit, "Europe/Berlin")),
            "card": pa.array(["é", None, "é"]).dictionary_encode(),
            "amount": pa.array([Decimal("19.99"), Decimal("-0.10"), None], pa.decimal128(10, 2)),
            "ratio": pa.array([0.1, float("nan"), 2.0], pa.float32()),
            "ok": [True, None, False],
            "tags": [["a", 'b"'], [], None],
            "place": [{"lat": 1.5, "seen": [START]}, None, {"lat": None, "seen": []}],
        }
    )


def other_types() -> pa.Table:
    return pa.table(
        {
            "ts": [datetime(2026, 7, 1, 12)],
            "day": [date(2026, 7, 1)],
            "clock": [time(1, 30)],
            "took": [timedelta(seconds=90)],
            "large": pa.array([2**63 - 1], pa.uint64()),
            "exact": pa.array([Decimal("12345678901234567890.10")], pa.decimal256(50, 2)),
            "uuid": pa.array([UUID(int=255).bytes], pa.uuid()),
            "raw": [b"\x00\xff"],
            "counts": pa.array([[(7, "x")]], pa.map_(pa.int8(), pa.large_string())),
            "pair": pa.array([[1, 2]], pa.list_(pa.int16(), 2)),
            "nothing": [None],
        }
    )


def main() -> None:
    os.chdir(Path(__file__).parent)
    for codec, unit in {"none": "ms", "snappy": "us", "gzip": "ns", "brotli": "s", "lz4": "us"}.items():
        parquet.write_table(payments(unit), f"payments-pyarrow-{codec}.parquet", compression=codec, row_group_size=2)
    table = payments("us")
    parquet.write_table(table, "payments-int96.parquet", use_deprecated_int96_timestamps=True, store_schema=False)
    feather.write_feather(payments("s"), "payments-pyarrow.arrow", compression="zstd", chunksize=2)
    with ipc.new_stream("payments-pyarrow.arrows", table.schema) as stream:
        stream.write_table(table)
    table.to_pandas().to_parquet("payments-pandas.parquet")
    table.to_pandas().to_feather("payments-pandas.feather")
    polars.DataFrame(table).write_parquet("payments-polars.parquet")
    polars.DataFrame(table).write_ipc("payments-polars.arrow")
    duckdb.from_arrow(table).create("payments")
    duckdb.execute("COPY payments TO 'payments-duckdb.parquet' (PARQUET_VERSION V2, COMPRESSION zstd)")
    far = pa.table({"until": [[datetime(9999, 12, 31, tzinfo=UTC)]], "since": [datetime(1, 1, 1, tzinfo=UTC)]})
    parquet.write_table(far, "far.parquet", use_deprecated_int96_timestamps=True, store_schema=False)
    parquet.write_table(other_types(), "types.parquet")


if __name__ == "__main__":
    main()
