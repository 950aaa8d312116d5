"""Independent implementations of the binary formats. Evaluates each argument, and prints bytes as hex and all else as JSON."""

import json
import subprocess
import sys
from datetime import datetime, timezone
from decimal import Decimal
from pathlib import Path

import cbor2
import msgpack
from google.protobuf import descriptor_pb2, descriptor_pool, json_format, message_factory


def descriptors(name):
    command = ["protoc", "--include_imports", "-o/dev/stdout", name]
    return subprocess.check_output(command, cwd=Path(__file__).parent)


def message_type(file, name):
    pool = descriptor_pool.DescriptorPool()
    for descriptor in descriptor_pb2.FileDescriptorSet.FromString(descriptors(file)).file:
        pool.Add(descriptor)
    return message_factory.MessageFactory(pool).GetPrototype(pool.FindMessageTypeByName(name))


def reading(**fields):
    return json_format.ParseDict(fields, message_type("plant.proto", "plant.Reading")()).SerializeToString()


def sparkplug(seq, timestamp, *metrics):
    return message_type("sparkplug.proto", "Payload")(seq=seq, timestamp=timestamp, metrics=metrics).SerializeToString()


def from_sparkplug(payload):
    return json_format.MessageToDict(message_type("sparkplug.proto", "Payload").FromString(payload))


for expression in sys.argv[1:]:
    value = eval(expression)
    print(value.hex() if isinstance(value, bytes) else json.dumps(value))
