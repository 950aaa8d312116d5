"""Seeded values of every type of a format, and the comparison of what rarog has written with what it has read.

`samples.py FORMAT SEED` prints payloads as hex. With payloads as further arguments, it prints their differences instead.
"""

import csv
import io
import json
import math
import struct
import subprocess
import sys
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from pathlib import Path
from random import Random
from typing import Any

import cbor2  # type: ignore[import-not-found]
import msgpack  # type: ignore[import-not-found]
from google.protobuf import (  # type: ignore[import-untyped]
    descriptor_pb2,
    descriptor_pool,
    message_factory,
)

PAYLOADS = 60
FIELDS = "abcde"
EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


def integer(random: Random, bits: int = 64) -> int:
    return random.choice([0, -1, 2 ** (bits - 1) - 1, -(2 ** (bits - 1)), random.getrandbits(random.randrange(1, bits))])


def real(random: Random) -> float:
    any_bits: float = struct.unpack("d", random.randbytes(8))[0]
    return random.choice([0.0, 2.0, -0.1, 5e-324, random.randrange(10**6) / 100, any_bits if math.isfinite(any_bits) else 1.5])


def text(random: Random) -> str:
    parts = ["a", "é", "🔥", " ", ",", ";", '"', "\\", "\n", "\t", "007", "1.5", "true", "null", "{", "2026-01-31"]
    return "".join(random.choices(parts, k=random.randrange(5)))


def time(random: Random) -> datetime:
    return EPOCH + timedelta(microseconds=random.randrange(-(10**15), 9 * 10**15))


def value(random: Random, form: str, depth: int = 0) -> Any:
    kinds: list[Callable[[], Any]] = [
        lambda: None,
        lambda: random.random() < 0.5,
        lambda: integer(random),
        lambda: 2**63 + random.getrandbits(63),
        lambda: real(random),
        lambda: text(random),
    ]
    if form != "json":
        kinds += [lambda: random.randbytes(random.randrange(4)), lambda: time(random), lambda: math.nan]
    if form == "cbor":
        kinds.append(lambda: Decimal(random.randrange(-(10**9), 10**9)).scaleb(-2))
    if depth < 3:
        kinds.append(lambda: [value(random, form, depth + 1) for _ in range(random.randrange(4))])
        kinds.append(lambda: {text(random): value(random, form, depth + 1) for _ in range(random.randrange(4))})
    return random.choice(kinds)()


def is_same(sent: Any, written: Any) -> bool:
    """Applies the exceptions of docs/connectors/formats.md."""
    if isinstance(sent, datetime):
        return bool(sent == datetime.fromisoformat(written))
    if isinstance(sent, (bytes, list)):
        return isinstance(written, (bytes, list)) and len(sent) == len(written) and all(map(is_same, sent, written))
    if isinstance(sent, dict):
        return isinstance(written, dict) and sent.keys() == written.keys() and all(is_same(sent[key], written[key]) for key in sent)
    if isinstance(sent, float) and math.isnan(sent):
        return written is None
    if isinstance(sent, Decimal) or isinstance(sent, int) and sent >= 2**63:
        return bool(float(sent) == written)
    return type(sent) is type(written) and bool(sent == written)


def csv_row(random: Random) -> bytes:
    row = io.StringIO()
    cells = [integer(random), real(random), "x" + text(random), random.choice(["true", "false"]), time(random).isoformat()]
    csv.writer(row, quoting=csv.QUOTE_NONNUMERIC).writerow(cells)
    return row.getvalue().encode()


def csv_values(payload: bytes) -> dict[str, Any]:
    a, b, c, d, e = next(csv.reader(io.StringIO(payload.decode(), newline="")))
    return dict(zip(FIELDS, [int(a), float(b), c, d, datetime.fromisoformat(e).timestamp()]))


def message_type() -> Any:
    command = ["protoc", "--include_imports", "-o/dev/stdout", "types.proto"]
    pool = descriptor_pool.DescriptorPool()
    for file in descriptor_pb2.FileDescriptorSet.FromString(subprocess.check_output(command, cwd=Path(__file__).parent)).file:
        pool.Add(file)
    return message_factory.MessageFactory(pool).GetPrototype(pool.FindMessageTypeByName("Record"))


def scalar(random: Random, field: Any) -> Any:
    return {
        field.CPPTYPE_INT32: integer(random, 32),
        field.CPPTYPE_INT64: integer(random),
        field.CPPTYPE_UINT32: random.getrandbits(32),
        field.CPPTYPE_UINT64: abs(integer(random) + 1) // 2,
        field.CPPTYPE_DOUBLE: real(random),
        field.CPPTYPE_FLOAT: random.uniform(-1e6, 1e6),
        field.CPPTYPE_BOOL: random.random() < 0.5,
        field.CPPTYPE_ENUM: random.randrange(3),
        field.CPPTYPE_STRING: random.randbytes(random.randrange(4)) if field.type == field.TYPE_BYTES else text(random),
    }[field.cpp_type]


def fill(random: Random, message: Any, depth: int) -> None:
    message.SetInParent()
    if message.DESCRIPTOR.name == "Timestamp":
        return message.FromNanoseconds(random.randrange(-(10**18), 9 * 10**18))  # type: ignore[no-any-return]
    if message.DESCRIPTOR.name == "Duration":
        return message.FromNanoseconds(integer(random, 60))  # type: ignore[no-any-return]
    for field in message.DESCRIPTOR.fields:
        if depth > 3 or depth > 0 and random.random() < 0.4:
            continue
        own = getattr(message, field.name)
        if field.message_type and field.message_type.GetOptions().map_entry:
            key, entry = field.message_type.fields
            own.update({scalar(random, key): scalar(random, entry) for _ in range(random.randrange(3))})
        elif field.label == field.LABEL_REPEATED:
            for _ in range(random.randrange(3)):
                fill(random, own.add(), depth + 1) if field.message_type else own.append(scalar(random, field))
        elif field.message_type:
            fill(random, own, depth + 1)
        else:
            setattr(message, field.name, scalar(random, field))


def main(form: str, seed: str, *written: str) -> None:
    random = Random(int(seed))
    codecs: dict[str, tuple[Callable[[Any], bytes], Callable[[bytes], Any]]] = {
        "json": (lambda record: json.dumps(record, ensure_ascii=random.random() < 0.5).encode(), json.loads),
        "cbor": (cbor2.dumps, cbor2.loads),
        "msgpack": (lambda record: msgpack.packb(record, datetime=True), lambda payload: msgpack.unpackb(payload, timestamp=3)),
    }
    load: Callable[[bytes], Any]
    if form == "csv":
        sent, load = [csv_row(random) for _ in range(PAYLOADS)], csv_values
    elif form == "protobuf":
        record = message_type()
        messages = [record() for _ in range(PAYLOADS)]
        for message in messages:
            fill(random, message, 0)
        sent = [message.SerializeToString() for message in messages]

        def load(payload: bytes) -> Any:
            return {name: getattr(record.FromString(payload), name) for name in FIELDS}
    else:
        dump, load = codecs[form]
        sent = [dump({name: value(random, form) for name in FIELDS}) for _ in range(PAYLOADS)]
    if not written:
        print("\n".join(payload.hex() for payload in sent))
    for payload, result in zip(sent, written):
        before, after = load(payload), load(bytes.fromhex(result))
        for name in FIELDS:
            if not is_same(before[name], after.get(name)):
                print(f"{before[name]!r} became {after.get(name)!r}")


main(*sys.argv[1:])
