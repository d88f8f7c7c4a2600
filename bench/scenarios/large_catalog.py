"""Registrations by number: each an address of its own, many services.

Without checks: no service runs there, and the leader would be busy finding that out.
"""

from collections.abc import Iterator
from itertools import count
from uuid import UUID

import msgspec
import orjson

from bench.load.stream import request
from registry.state.catalog.commands import Register

PER_SERVICE = 10


def body(number: int) -> dict[str, object]:
    """Return what a client would send."""
    return {
        "name": f"service-{number // PER_SERVICE}",
        "host": f"10.{number >> 16 & 255}.{number >> 8 & 255}.{number & 255}",
        "port": 8080,
        "ttl_seconds": 0,
        "metadata": {"version": "1.2.3", "region": "eu"},
    }


def requests() -> Iterator[bytes]:
    """Return `POST /register` for each number, without end."""
    for number in count():
        yield request("POST", "/register", orjson.dumps(body(number)))


def command(number: int, **fields: object) -> bytes:
    """Return a registration as it stands in the log, with these fields replaced."""
    logged = {
        "type": "register",
        "service_id": str(UUID(int=number)),
        "at_ms": 1_700_000_000_000,
    }
    made = msgspec.convert(body(number) | logged | fields, Register)
    return msgspec.msgpack.encode(made)
