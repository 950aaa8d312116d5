"""Random Avro schemas with values, written and compared by fastavro, and packed files."""

import gzip
import io
import json
import random
import uuid
from collections.abc import Callable
from decimal import Context, Decimal
from typing import Any

import fastavro
import zstandard

# A schema, a function that draws a value, and the type to declare for it at the top level.
Sampled = tuple[Any, Callable[[], Any], str]
FAR_DAYS = [-719162, 2932896]


def scalar(rng: random.Random, name: str, is_nested: bool) -> Sampled:
    def bits(count: int) -> int:
        return rng.choice([0, -1, -(2 ** (count - 1)), 2 ** (count - 1) - 1, rng.getrandbits(count - 1)])

    def time(kind: str, per_day: int) -> Sampled:
        schema = {"type": "int" if per_day == 1 else "long", "logicalType": kind}
        return schema, lambda: rng.choice([*FAR_DAYS, -400, 20514]) * per_day + rng.randrange(per_day), "any"

    # Only a declared string keeps more digits than a float has.
    digits = 15 if is_nested else 38
    scale = rng.randrange(digits + 1)
    decimal = {"logicalType": "decimal", "precision": digits, "scale": scale}

    def amount() -> Decimal:
        return Decimal(rng.randrange(1 - 10**digits, 10**digits)).scaleb(-scale, Context(prec=digits))

    choices: list[Sampled] = [
        ("boolean", lambda: rng.random() < 0.5, "bool"),
        ("int", lambda: bits(32), "int"),
        ("long", lambda: bits(64), "any"),
        ("float", lambda: rng.uniform(-1, 1) * 10 ** rng.randrange(-30, 30), "float"),
        ("double", lambda: rng.uniform(-1, 1) * 10 ** rng.randrange(-300, 300), "any"),
        ("string", lambda: "".join(rng.choices('a1"\\\n\0é🔥{:', k=rng.randrange(6))), "str"),
        ("bytes", lambda: rng.randbytes(rng.randrange(4)), "any"),
        ({"type": "fixed", "name": name, "size": 3}, lambda: rng.randbytes(3), "any"),
        ({"type": "enum", "name": name, "symbols": ["A", "B"]}, lambda: rng.choice("AB"), "str"),
        ({"type": "string", "logicalType": "uuid"}, lambda: uuid.UUID(int=rng.getrandbits(128)), "any"),
        ({"type": "int", "logicalType": "time-millis"}, lambda: rng.randrange(86_400_000), "any"),
        ({"type": "bytes", **decimal}, amount, "str"),
        ({"type": "fixed", "name": name, "size": 16, **decimal}, amount, "str"),
        time("date", 1),
        time("timestamp-millis", 86_400_000),
        time("timestamp-micros", 86_400_000_000),
        time("local-timestamp-millis", 86_400_000),
        time("local-timestamp-micros", 86_400_000_000),
    ]
    return rng.choice(choices)


def record(name: str, fields: dict[str, Sampled]) -> Sampled:
    schema = {"type": "record", "name": name, "fields": [{"name": key, "type": of[0]} for key, of in fields.items()]}
    return schema, lambda: {key: of[1]() for key, of in fields.items()}, "any"


def any_type(rng: random.Random, name: str, depth: int) -> Sampled:
    kind = rng.randrange(10) if depth < 3 else 9
    if kind > 4:
        return scalar(rng, name, depth > 0)
    inner, draw, _ = any_type(rng, name + "i", depth + 1)
    if kind == 0:
        return {"type": "array", "items": inner}, lambda: [draw() for _ in range(rng.randrange(3))], "any"
    if kind == 1:
        return {"type": "map", "values": inner}, lambda: {key: draw() for key in 'a"é'[: rng.randrange(4)]}, "any"
    if kind == 2 and not isinstance(inner, list):
        return ["null", inner], lambda: rng.choice([None, draw()]), "any"
    if kind == 3:
        variants = [record(name + letter, {"n": ("long", lambda: 1, "any")})[0] for letter in "AB"]
        return variants, lambda: (name + rng.choice("AB"), {"n": 1}), "any"
    return record(name, {"data": (inner, draw, "any"), "type": any_type(rng, name + "t", depth + 1)})


def avro_sample(seed: int, count: int) -> dict[str, Any]:
    rng = random.Random(seed)
    fields = {f"f{index}": any_type(rng, f"T{index}", 0) for index in range(12)}
    schema, draw, _ = record("Sample", fields)
    payloads = []
    for _ in range(count):
        out = io.BytesIO()
        fastavro.schemaless_writer(out, schema, draw())
        payloads.append(out.getvalue().hex())
    declarations = "event E: " + ", ".join(f"{key}: {of[2]}" for key, of in fields.items())
    return {"schema": json.dumps(schema), "declarations": declarations, "fields": ", ".join(fields), "payloads": payloads}


def avro_differences(schema: str, expected: list[str], actual: list[str | None]) -> list[str]:
    def read(payload: str | None) -> Any:
        source = io.BytesIO(bytes.fromhex(payload or ""))
        return payload and fastavro.schemaless_reader(source, json.loads(schema), return_record_name=True)

    pairs = zip(map(read, expected), map(read, actual), strict=True)
    return [f"{first} became {second}" for first, second in pairs if first != second]


def packed_file(kind: str, count: int) -> str:
    """Compressed CSV in two parts, or a container with this codec."""
    parts = ["".join(f"{n},x\n" for n in half).encode() for half in (range(count // 2), range(count // 2, count))]
    parts[0] = b"n,note\n" + parts[0]
    if kind in ("gzip", "zstd"):
        compress = gzip.compress if kind == "gzip" else zstandard.ZstdCompressor(write_checksum=True).compress
        return b"".join(compress(part) for part in parts).hex()
    out = io.BytesIO()
    schema = record("R", {"n": ("long", int, "int"), "type": ("string", str, "str")})[0]
    codec = "null" if kind == "zstandard" else kind
    fastavro.writer(out, schema, ({"n": n, "type": "x"} for n in range(count)), codec=codec, sync_interval=1000)
    return (out.getvalue() if codec == kind else with_zstandard(out.getvalue())).hex()


def with_zstandard(container: bytes) -> bytes:
    """Compresses the blocks of a container. fastavro would need another package for that."""
    blocks: list[Any] = list(fastavro.block_reader(io.BytesIO(container)))
    out = io.BytesIO()
    out.write(container[: blocks[0].offset].replace(b"\x08null", b"\x12zstandard", 1))
    for block in blocks:
        fastavro.schemaless_writer(out, "long", block.num_records)
        fastavro.schemaless_writer(out, "bytes", zstandard.compress(block.bytes_.getvalue()))
        out.write(container[-16:])
    return out.getvalue()
