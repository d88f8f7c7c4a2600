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
    """Changes to the checks that a worker repeats by itself (its standing orders).

    The worker applies the fields from first to last.
    """

    ends_all: bool = False
    orders: list[StandingOrder] = []
    recalled: list[int] = []
    # The worker starts a probe for a standing order only while it runs fewer probes
    # than this. ``Workers.room`` is the same limit for all workers together.
    room: int = 0


class Progress(msgspec.Struct, gc=False):
    """What happened to a worker's repeated checks since the worker's last report."""

    passes: list[Pass] = []
    returned: list[Returned] = []
    # The estimated cost of the probes that the worker has started by itself: the sum of
    # their ``ProbeTarget.work``.
    work: int = 0
    # How many probes of repeated checks are in flight, and whether the worker could
    # start another.
    repeating: int = 0
    has_room: bool = True


class Order(msgspec.Struct, gc=False):
    """A message from the leader to a worker, sent at least once per ``TICK_S``.

    Each probe has a number, by which it is cancelled and its result is reported.
    """

    probes: list[tuple[int, ProbeTarget]]
    cancelled: list[int]
    # The leader's cached DNS answers for the hosts of these probes.
    names: dict[str, Resolution]
    # The fraction of the replica's pool of kept connections that this worker may use.
    kept_share: float
    # How many TLS connections all workers together may keep.
    max_kept_tls: int
    standing: Instructions


class Report(msgspec.Struct, gc=False):
    """A message from the worker. The first one signals that the worker is ready."""

    # Each probe's number and result. The result is None if the probe failed in a way
    # that may be the worker's own fault.
    results: list[tuple[int, ProbeResult | None]]
    # The DNS answers that the worker has received since its last report.
    names: dict[str, Resolution]
    # The CPU time that the worker has used since its last report.
    cpu_s: float
    # How long the oldest queued probe has been waiting to start.
    lag_s: float
    # When the report was sent, by `time.monotonic`. All processes share that clock.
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
