"""Puts TLS and SASL in front of a broker that has neither, and changes the address that it advertises."""

import base64
import hashlib
import hmac
import os
import socket
import ssl
import struct
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

USER, PASSWORD = b"user", b"secret"
METADATA, FIND_COORDINATOR, SASL_HANDSHAKE, API_VERSIONS, SASL_AUTHENTICATE = 3, 10, 17, 18, 36
AUTHENTICATION_FAILED = 58


def read_frame(stream):
    length = int.from_bytes(stream.read(4), "big")
    if not 0 < length < 1 << 26:
        raise OSError("not a frame")
    return stream.read(length)


def with_sasl(answer, version):
    """Replaces the SASL entries of an ApiVersions response."""
    count, start, size = (answer[6] - 1, 7, 7) if version >= 3 else (int.from_bytes(answer[6:10], "big"), 10, 6)
    entries = [answer[start + index * size :][:size] for index in range(count)]
    entries = [entry for entry in entries if entry[1] not in (SASL_HANDSHAKE, SASL_AUTHENTICATE)]
    entries += [struct.pack(">hhh", key, 0, 1).ljust(size, b"\0") for key in (SASL_HANDSHAKE, SASL_AUTHENTICATE)]
    length = bytes([len(entries) + 1]) if version >= 3 else struct.pack(">i", len(entries))
    return answer[:6] + length + b"".join(entries) + answer[start + count * size :]


def login(mechanism):
    """Receives the client's messages, and yields each reply with whether the login is complete."""
    message = yield
    if mechanism == "OAUTHBEARER":
        yield b"", b"\x01auth=Bearer good\x01" in message
    if mechanism == "PLAIN":
        yield b"", message.split(b"\0")[1:] == [USER, PASSWORD]
    digest, first, salt = "sha" + mechanism[-3:], message.split(b",", 2)[2], os.urandom(16)
    nonce = first.split(b",r=")[1].split(b",")[0] + os.urandom(8).hex().encode()
    challenge = b"r=%s,s=%s,i=4096" % (nonce, base64.b64encode(salt))
    final, proof = (yield challenge, None).split(b",p=")
    transcript, salted = b",".join([first, challenge, final]), hashlib.pbkdf2_hmac(digest, PASSWORD, salt, 4096)
    client_key, server_key = (hmac.digest(salted, name, digest) for name in (b"Client Key", b"Server Key"))
    signature = hmac.digest(hashlib.new(digest, client_key).digest(), transcript, digest)
    is_valid = base64.b64decode(proof) == bytes(a ^ b for a, b in zip(client_key, signature))
    yield b"v=" + base64.b64encode(hmac.digest(server_key, transcript, digest)), is_valid


def serve(client, tls, broker_port, advertised_port):
    try:
        with tls.wrap_socket(client, server_side=True) if tls else client as client, socket.create_connection(("127.0.0.1", broker_port)) as broker:
            requests, answers, is_logged_in = client.makefile("rb"), broker.makefile("rb"), tls is None
            while True:
                request = read_frame(requests)
                key, version, _, name_length = struct.unpack(">hhih", request[:10])
                body = request[10 + max(name_length, 0) :]
                if key == SASL_HANDSHAKE:
                    steps, answer = login(body[2:].decode()), request[4:8] + struct.pack(">hi", 0, 1) + body
                    next(steps)
                elif key == SASL_AUTHENTICATE:
                    reply, is_logged_in = steps.send(body[4:])
                    code = AUTHENTICATION_FAILED if is_logged_in is False else 0
                    answer = request[4:8] + struct.pack(">hhi", code, -1, len(reply)) + reply + bytes(8 if version else 0)
                elif key == API_VERSIONS or is_logged_in:
                    broker.sendall(struct.pack(">i", len(request)) + request)
                    answer = read_frame(answers)
                    if key == API_VERSIONS and answer[4:6] == b"\0\0":
                        answer = with_sasl(answer, version)
                    if key in (METADATA, FIND_COORDINATOR):
                        old, new = (b"127.0.0.1" + struct.pack(">i", port) for port in (broker_port, advertised_port))
                        answer = answer.replace(old, new)
                else:
                    return
                client.sendall(struct.pack(">i", len(answer)) + answer)
    except OSError:
        pass


def start_front(broker_port, certificate, advertised_port):
    """With a certificate, given as its path without the extension, it requires TLS and a login. Returns its port."""
    tls, listener = None, socket.create_server(("127.0.0.1", 0))
    port = listener.getsockname()[1]
    if certificate:
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(certificate + ".pem", certificate + ".key")

    def accept():
        while True:
            arguments = (listener.accept()[0], tls, broker_port, advertised_port or port)
            threading.Thread(target=serve, args=arguments, daemon=True).start()

    threading.Thread(target=accept, daemon=True).start()
    return port


class TokenEndpoint(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        form = self.rfile.read(int(self.headers["Content-Length"]))
        has_login = self.headers["Authorization"] == "Basic " + base64.b64encode(USER + b":" + PASSWORD).decode()
        is_valid = has_login and b"grant_type=client_credentials" in form
        body = b'{"access_token": "good", "expires_in": 3600}' if is_valid else b'{"error": "invalid_client"}'
        self.send_response(200 if is_valid else 401)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: object) -> None:
        pass


def start_token_endpoint() -> int:
    server = ThreadingHTTPServer(("127.0.0.1", 0), TokenEndpoint)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server.server_port
