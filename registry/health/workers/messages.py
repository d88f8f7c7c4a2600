"""What a leader and its worker send each other: MessagePack behind its length.

Both run the same code, so these messages may change in any release.
"""

import asyncio
from typing import TypeVar

import msgspec

from registry.health.probes.resolver import Resolution
from registry.ports import ProbeResult, ProbeTarget

_LENGTH_BYTES = 4

T = TypeVar("T")


class Order(msgspec.Struct, gc=False):
    """From the leader, which gives each probe a number."""

    probes: list[tuple[int, ProbeTarget]]
    cancelled: list[int]
    # The last answers of the name server for the hosts of these probes.
    names: dict[str, Resolution]
    # The worker's share of the connections that a replica may keep.
    kept_share: float
    # How many TLS connections all workers together may keep.
    max_kept_tls: int


class Report(msgspec.Struct, gc=False):
    """From the worker. The first one says that it is ready."""

    # None: the probe failed, but that may be the worker's fault.
    results: list[tuple[int, ProbeResult | None]]
    # The answers of the name server since the last report.
    names: dict[str, Resolution]
    # The processor time since the last report.
    cpu_s: float
    # How long the oldest probe that has not begun has waited.
    lag_s: float
    # By `time.monotonic`, which all processes share.
    sent_s: float


def framed(message: msgspec.Struct) -> bytes:
    """Encode a message for ``receive``."""
    body = msgspec.msgpack.encode(message)
    return len(body).to_bytes(_LENGTH_BYTES) + body


async def receive(reader: asyncio.StreamReader, kind: type[T]) -> T:
    """Read a message. Raises EOFError or OSError when the other side has gone."""
    length = int.from_bytes(await reader.readexactly(_LENGTH_BYTES))
    return msgspec.msgpack.decode(await reader.readexactly(length), type=kind)
