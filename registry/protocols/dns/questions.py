"""Reads a packet as a question.

Packets that ask the same differ in their id, in letter case (resolvers choose it at
random, "0x20") and in EDNS options such as cookies. ``read`` cuts these off, and
dnspython parses the rest once. Only packets with one question, without compression and
with no record but EDNS's get that far, so no packet is expensive.
"""

from dataclasses import dataclass
from functools import lru_cache

import dns.exception
import dns.flags
import dns.message
import dns.opcode
import dns.rcode
import dns.rdataclass
import dns.rdatatype

HEADER_BYTES = 12
# Also what our EDNS record says that we take.
MAX_QUESTION_BYTES = 1_232
# RFC 1035: what every client takes over UDP.
LEAST_UDP_BYTES = 512
# HAProxy asks for this much, and does not turn to TCP.
MAX_UDP_BYTES = 8_192
MAX_REMEMBERED = 32_768

_MAX_LABEL_BYTES = 63
# A name with more is not remembered: each label takes memory, and there can be 127.
MAX_LABELS_REMEMBERED = 12
_TYPE_AND_CLASS_BYTES = 4
# The four counts of a header.
_PLAIN = b"\0\1\0\0\0\0\0\0"
_WITH_EDNS = b"\0\1\0\0\0\0\0\1"
# An EDNS record: the root name and the type OPT, then size, version and flags, then the
# length of its options.
_EDNS_BEGINS = b"\0\0\x29"
_EDNS_FIXED_BYTES = 9
_NO_OPTIONS = b"\0\0"
_TRANSFERS = (dns.rdatatype.AXFR, dns.rdatatype.IXFR)
_CLASSES = (dns.rdataclass.IN, dns.rdataclass.ANY)


@dataclass(frozen=True, slots=True, eq=False)
class Question:
    """What is asked, and how the client wants its answer. Compared by identity."""

    # In lower case, without the root.
    labels: tuple[str, ...]
    type: int
    # Where the question ends in the packet: an answer repeats it as it was written.
    end: int
    # The flags for the answer's header.
    flags: int
    # The EDNS record of the answer; empty for a client without EDNS.
    edns: bytes
    udp_bytes: int
    # The rcode if it is not answered, whatever the name; else 0.
    refusal: int


def read(packet: bytes) -> Question | None:
    """Return the question; None if the packet is malformed, or an answer."""
    size = len(packet)
    if not HEADER_BYTES < size <= MAX_QUESTION_BYTES or packet[2] & 0x80:
        return None
    at, labels = HEADER_BYTES, 0
    while length := packet[at]:
        at += 1 + length
        labels += 1
        if length > _MAX_LABEL_BYTES or at >= size:
            return None
    end = at + 1 + _TYPE_AND_CLASS_BYTES
    counts = packet[4:HEADER_BYTES]
    # No length of a label is the code of a capital letter.
    name = packet[HEADER_BYTES:at].lower()
    parse = _remembered if labels <= MAX_LABELS_REMEMBERED else _parse
    if counts == _PLAIN and end == size:
        return parse(packet[2:HEADER_BYTES] + name + packet[at:])
    if counts != _WITH_EDNS or not packet.startswith(_EDNS_BEGINS, end):
        return None
    fixed = end + _EDNS_FIXED_BYTES
    if fixed + 2 + int.from_bytes(packet[fixed : fixed + 2]) != size:
        return None
    return parse(packet[2:HEADER_BYTES] + name + packet[at:fixed] + _NO_OPTIONS)


def _parse(without_id: bytes) -> Question | None:
    try:
        message = dns.message.from_wire(b"\0\0" + without_id)
    except dns.exception.DNSException:
        return None
    asked = message.question[0]
    refusal = _refusal(message)
    has_edns = message.edns >= 0
    echoed = message.flags & (dns.flags.RD | dns.flags.CD)
    labels = asked.name.labels
    return Question(
        labels=tuple(label.decode(errors="replace") for label in labels[:-1]),
        type=int(asked.rdtype),
        end=HEADER_BYTES + sum(map(len, labels)) + len(labels) + _TYPE_AND_CLASS_BYTES,
        flags=int(dns.flags.QR | echoed) | dns.opcode.to_flags(message.opcode()),
        edns=_edns(message.ednsflags & dns.flags.DO, refusal) if has_edns else b"",
        udp_bytes=min(MAX_UDP_BYTES, max(LEAST_UDP_BYTES, message.payload)),
        refusal=int(refusal),
    )


_remembered = lru_cache(MAX_REMEMBERED)(_parse)


def _refusal(message: dns.message.Message) -> dns.rcode.Rcode:
    asked = message.question[0]
    if message.edns > 0:
        return dns.rcode.BADVERS
    if message.opcode() != dns.opcode.QUERY:
        return dns.rcode.NOTIMP
    if asked.rdclass not in _CLASSES or asked.rdtype in _TRANSFERS:
        return dns.rcode.REFUSED
    return dns.rcode.NOERROR


@lru_cache(16)
def _edns(flags: int, rcode: dns.rcode.Rcode) -> bytes:
    """Render the EDNS record of an answer, which has the upper bits of its rcode."""
    message = dns.message.Message(id=0)
    message.use_edns(0, flags, MAX_QUESTION_BYTES)
    message.set_rcode(rcode)
    return message.to_wire()[HEADER_BYTES:]
