"""Encodes and decodes ``InstanceCounts.rows``, the call counts of each instance.

The format is MessagePack, compressed with zlib if it is long. The counts are stored in
columns, which compress well. The latencies are encoded separately, so that a reader
decodes only those of the instances that it shows.
"""

import zlib
from collections.abc import Sequence

import msgspec

from registry.routing.traffic.latencies import Latencies, in_whole_calls
from registry.state.catalog.commands import VersionCounts

COMPRESSED_FROM_BYTES = 512
# The first byte of zlib data. A MessagePack array never begins with this byte.
_ZLIB = b"\x78"


class Addresses(msgspec.Struct, gc=False, array_like=True):
    """The addresses of some instances of one version."""

    version: str
    addresses: list[str]


class InstanceRows(Addresses, gc=False, array_like=True):
    """Instances of one version with their calls. The lists have the same length."""

    calls: list[int]
    errors: list[int]
    # Each instance's latency histogram, still encoded. ``latencies_in`` decodes it.
    latencies: list[msgspec.Raw]
    # The calls that the caller gave up on, which are not in ``calls``. The list is
    # empty if all its numbers would be 0.
    given_up: list[int] = []


_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(InstanceRows).decode
_decode_addresses = msgspec.msgpack.Decoder(Addresses).decode
latencies_in = msgspec.msgpack.Decoder(Latencies).decode


def packed(version: str, instances: Sequence[tuple[str, VersionCounts]]) -> bytes:
    """Encode the calls of instances, each given with its address."""
    given_up = [counts.given_up for _, counts in instances]
    rows = InstanceRows(
        version,
        [address for address, _ in instances],
        [counts.calls for _, counts in instances],
        [counts.errors for _, counts in instances],
        [msgspec.Raw(_encode(in_whole_calls(c.latencies))) for _, c in instances],
        given_up if any(given_up) else [],
    )
    plain = _encode(rows)
    return plain if len(plain) < COMPRESSED_FROM_BYTES else zlib.compress(plain, 1)


def unpacked(rows: bytes) -> InstanceRows:
    """Decode the result of ``packed``."""
    found = _decode(_plain(rows))
    found.given_up = found.given_up or [0] * len(found.calls)
    return found


def addresses_in(rows: bytes) -> Addresses:
    """Decode only the addresses, which is several times faster."""
    return _decode_addresses(_plain(rows))


def _plain(rows: bytes) -> bytes:
    return zlib.decompress(rows) if rows.startswith(_ZLIB) else rows
