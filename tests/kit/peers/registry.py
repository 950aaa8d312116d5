"""The part of the schema registry's REST API that clients use, and Avro as fastavro implements it."""

import io
import json
import threading
from datetime import date, datetime
from decimal import Decimal
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import unquote, urlsplit

import fastavro

LOGIN = "Basic dXNlcjpzZWNyZXQ="  # user:secret
schemas = []
is_up = True


class Registry(BaseHTTPRequestHandler):
    def answer(self, status, body):
        text = json.dumps(body).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text)

    def do_GET(self):
        if not is_up:
            return self.answer(503, "down")
        if self.headers["Authorization"] != LOGIN:
            return self.answer(401, {"error_code": 401, "message": "Unauthorized"})
        match [unquote(part) for part in urlsplit(self.path).path.split("/")[1:]]:
            case ["subjects"]:
                return self.answer(200, sorted({schema["subject"] for schema in schemas}))
            case ["schemas", "ids", number] if int(number) < 2**31:
                found, code = [schema for schema in schemas if schema["id"] == int(number)], 40403
            case ["schemas", "guids", guid]:
                found, code = [schema for schema in schemas if schema["id"] == int(guid.replace("-", ""), 16)], 40403
            case ["subjects", subject, "versions", version]:
                found, code = [schema for schema in schemas if schema["subject"] == subject], 40401
                found = found[-1:] if version == "latest" else found[int(version) - 1 : int(version)]
            case _:
                found, code = [], 404
        self.answer(200, found[0]) if found else self.answer(404, {"error_code": code, "message": "not found"})

    def do_POST(self):
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.answer(200, {"id": registered(unquote(self.path.split("/")[2]), body)})

    def log_message(self, *_):
        pass


def start_registry():
    server = ThreadingHTTPServer(("127.0.0.1", 0), Registry)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server.server_port


def set_registry_up(up):
    global is_up
    is_up = up


def registered(subject, schema):
    schemas.append({**schema, "subject": subject, "id": len(schemas) + 1})
    return len(schemas)


def parsed(schema):
    """`schema` is the id of a registered one, or its text."""
    if isinstance(schema, str):
        return fastavro.parse_schema(json.loads(schema))
    names, own = {}, schemas[schema - 1]
    for reference in own.get("references", []):
        other = next(other for other in schemas if other["subject"] == reference["subject"])
        fastavro.parse_schema(json.loads(other["schema"]), names)
    return fastavro.parse_schema(json.loads(own["schema"]), names)


def native(value):
    """`{"decimal": …}` and `{"bytes": …}` stand for these types."""
    match value:
        case {"decimal": text}:
            return Decimal(text)
        case {"bytes": numbers}:
            return bytes(numbers)
        case dict():
            return {name: native(member) for name, member in value.items()}
    return value


def avro_encode(schema, record):
    out = io.BytesIO()
    out.write(b"" if isinstance(schema, str) else b"\0" + schema.to_bytes(4, "big"))
    fastavro.schemaless_writer(out, parsed(schema), native(record))
    return {"hex": out.getvalue().hex()}


def avro_decode(schema, payload):
    """Without a schema, the payload is framed."""
    source = io.BytesIO(bytes.fromhex(payload["hex"]))
    record = fastavro.schemaless_reader(source, parsed(schema or int.from_bytes(source.read(5), "big")))
    assert not source.read()
    plain = lambda value: value.isoformat() if isinstance(value, (date, datetime)) else list(value) if isinstance(value, bytes) else str(value)
    return json.loads(json.dumps(record, default=plain))
