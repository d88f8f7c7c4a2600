"""Encodes DNS records, and rotates sets of them (round robin)."""

import io
import struct
from array import array
from bisect import bisect_right
from collections.abc import Iterable, Mapping, Sequence
from itertools import accumulate
from math import isclose
from random import randrange

import dns.name
import dns.rdataclass
import dns.rdatatype
import dns.rrset

A = int(dns.rdatatype.A)
AAAA = int(dns.rdatatype.AAAA)
SRV = int(dns.rdatatype.SRV)
SOA = int(dns.rdatatype.SOA)
NS = int(dns.rdatatype.NS)
ANY = int(dns.rdatatype.ANY)

# Two labels under the DNS zone: the targets of SRV records are under `addr`, and `ns`
# is the zone's name server.
ADDRESSES_LABEL = "addr"
SERVER_LABEL = "ns"
MAX_WEIGHT = 65_535
# HAProxy divides a weight by this number, and rounds up.
_HAPROXY_STEP = 256

_IN = int(dns.rdataclass.IN)
# A compression pointer to the name in the question, so the record's name keeps the
# client's letter case.
_ASKED_NAME = b"\xc0\x0c"
# The fields after a record's name: type, class, TTL, and the length of the data.
_RECORD_HEAD = struct.Struct("!HHIH")
# Priority, weight and port.
_SRV_HEAD = struct.Struct("!HHH")
_PRIORITY = 1


class Ring:
    """A circular list of records, from which any consecutive range can be taken."""

    __slots__ = ("_bytes", "_starts", "count")

    def __init__(self, records: Sequence[bytes]) -> None:
        self.count = len(records)
        self._bytes = b"".join(records)
        # The byte offset of each record, as if the list of records were stored twice in
        # a row. A range of records can thus wrap around the end of the list.
        self._starts = array("I", accumulate([*map(len, records)] * 2, initial=0))

    @property
    def size_bytes(self) -> int:
        return len(self._bytes) + len(self._starts) * self._starts.itemsize

    def take(self, first: int, room_bytes: int) -> tuple[int, bytes]:
        """Return how many records fit from ``first`` on, and their bytes."""
        whole, starts = self._bytes, self._starts
        start = starts[first]
        if len(whole) <= room_bytes:
            return self.count, whole[start:] + whole[:start]
        beyond = bisect_right(starts, start + room_bytes) - 1
        end = starts[beyond]
        return beyond - first, whole[start:end] + whole[: max(0, end - len(whole))]


_EMPTY = Ring(())


class RecordSet:
    """The records that answer one question, rotated by one for each answer.

    ``additional`` is empty, or has the address of each SRV record's target.
    """

    __slots__ = ("_first", "additional", "answers")

    def __init__(self, answers: Sequence[bytes], additional: Sequence[bytes] = ()):
        self.answers = Ring(answers)
        self.additional = Ring(additional) if additional else _EMPTY
        # Start at a random record. Otherwise all replicas would put the same instance
        # first after a change.
        self._first = randrange(len(answers))

    @property
    def size_bytes(self) -> int:
        return self.answers.size_bytes + self.additional.size_bytes

    def rotate(self) -> int:
        """Advance the rotation. Return the position of the record to send first."""
        self._first = first = (self._first + 1) % self.answers.count
        return first


class Renderer:
    """Renders the records of one zone.

    The records of instances have a fixed layout, and are packed here: dnspython takes
    twenty times as long, so a change of a large service would hold up Raft.
    """

    def __init__(self, zone: str, ttl_s: int) -> None:
        self._ttl_s = ttl_s
        self._origin = dns.name.from_text(zone)
        addresses = dns.name.from_text(ADDRESSES_LABEL, self._origin)
        # The name `addr.ZONE` in DNS wire format, without compression. The targets of
        # SRV records end with this name.
        self._addresses = addresses.to_digestable()
        server = f"{SERVER_LABEL}.{zone}."
        self.ns = self._of_apex("NS", server)
        # The zone is never transferred, so only the SOA record's last number matters:
        # the TTL for negative caching.
        self.soa = self._of_apex(
            "SOA", f"{server} hostmaster.{zone}. 1 3600 600 86400 {ttl_s}"
        )

    def addresses(self, addresses: Iterable[bytes]) -> RecordSet:
        """Return A or AAAA records for the queried name.

        ``addresses`` must not be empty.
        """
        return RecordSet([self._address(_ASKED_NAME, each) for each in addresses])

    def services(self, weights: Mapping[tuple[bytes, int], float]) -> RecordSet:
        """Return an SRV record for each address and port.

        ``weights`` must not be empty.
        """
        scale = _scale_of(set(weights.values()))
        records = []
        targets: dict[bytes, bytes] = {}
        for (address, port), weight in weights.items():
            target = targets.get(address) or self._target(address)
            targets[address] = target
            scaled = max(1, round(weight * scale))
            data = _SRV_HEAD.pack(_PRIORITY, scaled, port) + target
            head = _RECORD_HEAD.pack(SRV, _IN, self._ttl_s, len(data))
            records.append(_ASKED_NAME + head + data)
        additional = [self._address(name, each) for each, name in targets.items()]
        return RecordSet(records, additional)

    def _target(self, address: bytes) -> bytes:
        """Return the name that encodes an address, as in Consul: 0a000001.addr.ZONE"""
        label = address.hex().encode()
        return b"%c%b%b" % (len(label), label, self._addresses)

    def _address(self, owner: bytes, address: bytes) -> bytes:
        kind = A if len(address) == 4 else AAAA
        return owner + _RECORD_HEAD.pack(kind, _IN, self._ttl_s, len(address)) + address

    def _of_apex(self, kind: str, text: str) -> bytes:
        output = io.BytesIO()
        dns.rrset.from_text(self._origin, self._ttl_s, "IN", kind, text).to_wire(output)
        return output.getvalue()


def _scale_of(weights: set[float]) -> float:
    """Return the factor by which to multiply instance weights to get SRV weights.

    Two clients have opposite needs:

    - HAProxy divides each SRV weight by 256, and rounds up. The factor must be large
      enough that the weights still have the same ratio afterwards.
    - nginx works badly with large weights, so the factor should be no larger than
      necessary. After a failure, an instance regains only one unit of weight per call.
      And a consistent hash needs 160 points per unit of weight.

    To find the factor, write the ratio of the weights with the smallest possible whole
    numbers: 2 : 6 becomes 1 : 3. Call the largest of these numbers n. HAProxy should
    read the largest SRV weight as n, so that weight must be at least 256 * (n - 1) + 1.
    For example, 1 : 3 becomes 171 : 513, which HAProxy reads as 1 : 3 again. The
    weights 1 : 1 stay 1 : 1.

    If HAProxy cannot represent the ratio exactly, the largest weight is scaled to
    ``MAX_WEIGHT``.
    """
    largest = max(weights)
    for steps in range(1, MAX_WEIGHT // _HAPROXY_STEP + 1):
        terms = (weight * steps / largest for weight in weights)
        if all(isclose(term, round(term)) for term in terms):
            unit = _HAPROXY_STEP * (steps - 1) // steps + 1
            return unit * steps / largest
    return MAX_WEIGHT / largest
