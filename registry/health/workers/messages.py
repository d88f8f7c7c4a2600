"""The messages between a leader and its worker, as length-prefixed MessagePack.

Both run the same code, so these messages may change in any release.
"""

import asyncio

import msgspec

from registry.health.probes.resolver import Resolution
from registry.health.standing_orders import Pass, Returned, StandingOrder
from registry.ports import ProbeResult, ProbeTarget

_LENGTH_BYTES = 4


class Instructions(msgspec.Struct, gc=False):
    """Changes to a worker's standing orders. They apply in the order of the fields."""

    ends_all: bool = False
    orders: list[StandingOrder] = []
    recalled: list[int] = []
    # The worker's share of ``Workers.room``.
    room: int = 0


class Progress(msgspec.Struct, gc=False):
    """What has become of a worker's standing orders since its last report."""

    passes: list[Pass] = []
    returned: list[Returned] = []
    # The ``ProbeTarget.work`` of the probes that have begun.
    work: int = 0
    # How many standing-order probes are in flight, and whether another could start.
    repeating: int = 0
    has_room: bool = True


class Order(msgspec.Struct, gc=False):
    """A message from the leader, sent at least once per tick. Probes are numbered."""

    probes: list[tuple[int, ProbeTarget]]
    cancelled: list[int]
    # The last answers of the name server for the hosts of these probes.
    names: dict[str, Resolution]
    # The worker's share of the connections that a replica may keep.
    kept_share: float
    # How many TLS connections all workers together may keep.
    max_kept_tls: int
    standing: Instructions


class Report(msgspec.Struct, gc=False):
    """A message from the worker. The first one signals that the worker is ready."""

    # Each probe's number and result. The result is None if the probe failed, but
    # possibly through the worker's fault.
    results: list[tuple[int, ProbeResult | None]]
    # The answers of the name server since the last report.
    names: dict[str, Resolution]
    # The processor time since the last report.
    cpu_s: float
    # How long the oldest probe that has not begun has waited.
    lag_s: float
    # The send time by `time.monotonic`, which all processes share.
    sent_s: float
    standing: Progress


def framed(message: msgspec.Struct) -> bytes:
    """Encode a message for ``receive``."""
    body = msgspec.msgpack.encode(message)
    return len(body).to_bytes(_LENGTH_BYTES) + body


async def receive[T](reader: asyncio.StreamReader, kind: type[T]) -> T:
    """Read a message. Raises EOFError or OSError when the other side has gone."""
    length = int.from_bytes(await reader.readexactly(_LENGTH_BYTES))
    return msgspec.msgpack.decode(await reader.readexactly(length), type=kind)
