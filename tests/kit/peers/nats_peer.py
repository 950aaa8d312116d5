"""A NATS client that shares no code with async-nats."""

import asyncio
import base64
import json
import os
import time
from contextlib import asynccontextmanager

import nats
import nkeys

ADDRESS = None


@asynccontextmanager
async def connection():
    client = await nats.connect(f"nats://{ADDRESS}", allow_reconnect=False)
    try:
        yield client
    finally:
        await client.close()


async def api(subject, request):
    async with connection() as client:
        body = b"" if request is None else json.dumps(request).encode()
        answer = json.loads((await client.request(f"$JS.API.{subject}", body, timeout=60)).data)
        assert "error" not in answer, answer
        return answer


async def publish(messages, is_stored):
    async with connection() as client:
        for start in range(0, len(messages), 500):
            arguments = [
                (message["subject"], json.dumps(message["value"]).encode() if "value" in message else b"", message.get("headers"))
                for message in messages[start : start + 500]
            ]
            if is_stored:
                await asyncio.gather(*(client.jetstream().publish(*of[:2], headers=of[2], timeout=60) for of in arguments))
            for subject, payload, headers in [] if is_stored else arguments:
                await client.publish(subject, payload, headers=headers)
        await client.flush()


async def consume(stream):
    """Returns all messages of a stream."""
    async with connection() as client:
        state = (await client.jetstream().stream_info(stream)).state
        if not state.messages:
            return []
        subscription = await client.jetstream().subscribe(">", stream=stream, ordered_consumer=True)
        messages = [await subscription.next_msg(timeout=60) for _ in range(state.messages)]
        return [{"subject": of.subject, "value": json.loads(of.data), "headers": of.headers} for of in messages]


def credentials():
    """Returns the configuration of a server with an operator, and the credentials file of a user."""
    text = lambda raw: base64.urlsafe_b64encode(raw).rstrip(b"=").decode()
    prefixes = (nkeys.PREFIX_BYTE_OPERATOR, nkeys.PREFIX_BYTE_ACCOUNT, nkeys.PREFIX_BYTE_USER)
    operator, account, user = (nkeys.from_seed(nkeys.encode_seed(os.urandom(32), prefix)) for prefix in prefixes)

    def jwt(issuer, subject, claims):
        body = {"iat": int(time.time()), "iss": issuer.public_key.decode(), "sub": subject.public_key.decode()}
        parts = [{"typ": "JWT", "alg": "ed25519-nkey"}, {**body, "nats": {**claims, "version": 2}}]
        signed = ".".join(text(json.dumps(part).encode()) for part in parts)
        return f"{signed}.{text(issuer.sign(signed.encode()))}"

    unlimited = {"subs": -1, "data": -1, "payload": -1}
    of_account = jwt(operator, account, {"type": "account", "limits": {**unlimited, "conn": -1}})
    preload = f'resolver_preload: {{ {account.public_key.decode()}: "{of_account}" }}'
    config = f'operator: "{jwt(operator, operator, {"type": "operator"})}"\nresolver: MEMORY\n{preload}\n'
    section = lambda name, content: f"-----BEGIN {name}-----\n{content}\n------END {name}------\n"
    of_user = jwt(account, user, {"type": "user", **unlimited})
    return [config, section("NATS USER JWT", of_user) + section("USER NKEY SEED", user.seed.decode())]
