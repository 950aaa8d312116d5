"""Prints the time and result of a single-threaded, in-memory DuckDB ASOF join of two JSON files."""

import sys
import time

import duckdb

db = duckdb.connect(config={"threads": 1})
for name, path in zip(["devices", "readings"], sys.argv[1:]):
    db.execute(f"create table {name} as from read_json(?)", [path])
began = time.perf_counter()
(hot,) = db.execute(
    'select count(*) from readings r asof join devices d on r.id = d.id and r.ts >= d.ts where r.celsius > d."limit"'
).fetchone()
print(time.perf_counter() - began, hot)
