"""Parses a packet as a DNS question (RFC 1035, and RFC 6891 for EDNS).

We serve only *plain* questions: one name, no name compression, and no record except the
EDNS record. That keeps every packet cheap to parse. Every other request gets an error
code (RFC 8906), in an answer that is no longer than the request.

The records in an answer do not depend on the question's id, on EDNS options such as
cookies, or on the name's letter case, which resolvers may randomize ("0x20").

``tests/programs/fuzz/dns_packets.py`` compares this parser with dnspython's.
"""

import struct
from contextlib import suppress
from dataclasses import dataclass
from functools import lru_cache

import dns.flags
import dns.rcode
import dns.rdataclass
import dns.rdatatype

HEADER_BYTES = 12
# The largest query that we accept. Our EDNS record advertises this size.
MAX_QUESTION_BYTES = 1_232
# RFC 1035: the size that every client accepts over UDP.
LEAST_UDP_BYTES = 512
# The largest answer that we send over UDP. HAProxy asks for this much, and does not
# fall back to TCP.
MAX_UDP_BYTES = 8_192
# The size of the cache of ``Form`` objects. Most clients use the same flags and
# options, so the cache usually holds only a few dozen.
MAX_FORMS = 1_024
# The bytes after the labels of a name: the root, the type and the class.
TAIL_BYTES = 5

_MAX_LABEL_BYTES = 63
# A name ends with a zero byte, called the root label. This is the highest offset in the
# packet at which that byte may be. The name begins right after the header, and has at
# most 255 bytes including the zero byte.
_LAST_ROOT = HEADER_BYTES + 254
# The fixed-size fields of a query: the header's flags, the header's four section counts
# (as 8 raw bytes), and the question's type and class.
_FORM = struct.Struct("!H8sHH")
# The header after the id: the flags and the four counts.
_HEADER = struct.Struct("!2x5H")
# The fields after the name in a question: its type and class.
_QUESTION = struct.Struct("!HH")
# The fields after the name in a record: its type, and the length of its data.
_RECORD = struct.Struct("!H6xH")
_PLAIN = b"\0\1\0\0\0\0\0\0"
_WITH_EDNS = b"\0\1\0\0\0\0\0\1"
# An EDNS record: the root name and the type OPT, the UDP size that its sender accepts,
# the upper bits of the rcode, the version, flags, and the length of the options that
# follow.
_EDNS = struct.Struct("!3sHBBHH")
_EDNS_BEGINS = b"\0\0\x29"
_UP_TO_OPTIONS_BYTES = TAIL_BYTES + _EDNS.size
_COUNTS_BY_SIZE = {_FORM.size: _PLAIN, _FORM.size + _EDNS.size: _WITH_EDNS}

_IS_ANSWER = int(dns.flags.QR)
_WANTS_DNSSEC = int(dns.flags.DO)
_OPCODE = 0x7800
_ECHOED = int(dns.flags.RD | dns.flags.CD) | _OPCODE
_TRANSFERS = (dns.rdatatype.AXFR, dns.rdatatype.IXFR)
_CLASSES = (dns.rdataclass.IN, dns.rdataclass.ANY)


@dataclass(frozen=True, slots=True)
class Form:
    """A DNS query without its name: the record type, and the answer's options."""

    type: int
    # The number of bytes that must follow the labels of the name.
    rest_bytes: int
    # The flags for the answer's header.
    flags: int
    # The EDNS record of the answer; empty for a client without EDNS.
    edns: bytes
    udp_bytes: int
    # The rcode if the query is refused regardless of its name, or else 0.
    refusal: int


def read(packet: bytes) -> tuple[bytes, Form] | None:
    """Parse a query, and return the queried name and the query's other fields.

    The other fields are returned as a ``Form``. The name keeps its wire format, with a
    length byte before each label. But it is converted to lower case, and its final zero
    byte is left out.

    Return None if the packet is not a plain question (see the module's docstring).
    """
    size = len(packet)
    if not HEADER_BYTES < size <= MAX_QUESTION_BYTES:
        return None
    at = HEADER_BYTES
    while length := packet[at]:
        at += 1 + length
        if length > _MAX_LABEL_BYTES or at >= size:
            return None
    form = _form(packet[2:HEADER_BYTES] + packet[at + 1 : at + _UP_TO_OPTIONS_BYTES])
    if form is None or at + form.rest_bytes != size or at > _LAST_ROOT:
        return None
    # It is safe to call `lower` on the whole name, including the length byte before
    # each label. A length is below 64, while the capital letters begin at 65, so
    # `lower` leaves the length bytes unchanged.
    return packet[HEADER_BYTES:at].lower(), form


def is_request(packet: bytes) -> bool:
    """True if a packet looks like a DNS request.

    Return False for a DNS response, and for plain text. We can recognize text because,
    when it is read as a DNS header, it seems to announce hundreds of questions.

    Do not reply to a response or to text. The sender's address may be forged to be that
    of another server. That server could then reply to our reply, and so on forever.
    """
    if len(packet) < HEADER_BYTES:
        return False
    flags, questions, *_ = _HEADER.unpack_from(packet)
    return not (flags & _IS_ANSWER or questions > 0xFF)


def read_refused(packet: bytes) -> tuple[bytes, Form]:
    """Read as much as possible of a request that is not a plain question.

    Return the bytes to echo in the answer, and the request's ``Form``. The bytes are
    the header, plus the question if the request has exactly one valid question.
    """
    flags, questions, *records = _HEADER.unpack_from(packet)
    at = asked_bytes = HEADER_BYTES
    refusal, edns = int(dns.rcode.FORMERR), b""
    with suppress(IndexError, struct.error):  # The packet ends too early.
        for _ in range(questions):
            at, is_plain = _skip_name(packet, at)
            kind, rdclass = _QUESTION.unpack_from(packet, at)
            at += _QUESTION.size
            if questions == 1 and is_plain and at - TAIL_BYTES <= _LAST_ROOT:
                asked_bytes, refusal = at, _refusal(kind, rdclass) or refusal
        for _ in range(sum(records)):
            at, _is_plain = _skip_name(packet, at)
            kind, length = _RECORD.unpack_from(packet, at)
            if kind == dns.rdatatype.OPT:
                edns = b"\0" + packet[at : at + _RECORD.size]
            at += _RECORD.size + length
    refusal = dns.rcode.NOTIMP if flags & _OPCODE else refusal
    return packet[:asked_bytes], _form_of(flags, 0, refusal, edns)


def _skip_name(packet: bytes, at: int) -> tuple[int, bool]:
    """Return the offset after a name, and whether it is uncompressed and valid."""
    while 0 < (length := packet[at]) <= _MAX_LABEL_BYTES:
        at += 1 + length
    return (at + 2, False) if length else (at + 1, True)


def labels_of(name: bytes) -> tuple[str, ...]:
    """Return the labels of a name that ``read`` has returned."""
    labels, at, size = [], 0, len(name)
    while at < size:
        begin = at + 1
        at = begin + name[at]
        labels.append(name[begin:at].decode("utf-8", "replace"))
    return tuple(labels)


@lru_cache(MAX_FORMS)
def _form(fields: bytes) -> Form | None:
    """Parse a query's fixed fields.

    ``fields`` is the packet without its id, its name and its EDNS options.
    """
    if len(fields) not in _COUNTS_BY_SIZE:
        return None
    flags, counts, kind, rdclass = _FORM.unpack_from(fields)
    if flags & (_IS_ANSWER | _OPCODE) or counts != _COUNTS_BY_SIZE[len(fields)]:
        return None
    if (edns := fields[_FORM.size :]) and not edns.startswith(_EDNS_BEGINS):
        return None
    return _form_of(flags, kind, _refusal(kind, rdclass), edns)


def _refusal(kind: int, rdclass: int) -> int:
    is_served = rdclass in _CLASSES and kind not in _TRANSFERS
    return dns.rcode.NOERROR if is_served else dns.rcode.REFUSED


def _form_of(flags: int, kind: int, refusal: int, edns: bytes) -> Form:
    """Build a ``Form``. ``edns`` is the EDNS record without options, or empty."""
    udp_bytes, rest_bytes = LEAST_UDP_BYTES, TAIL_BYTES
    if edns:
        begins, size, _, version, wanted, length = _EDNS.unpack(edns)
        if version:
            refusal = dns.rcode.BADVERS
        wanted &= _WANTS_DNSSEC
        edns = _EDNS.pack(begins, MAX_QUESTION_BYTES, refusal >> 4, 0, wanted, 0)
        udp_bytes = min(MAX_UDP_BYTES, max(LEAST_UDP_BYTES, size))
        rest_bytes = _UP_TO_OPTIONS_BYTES + length
    flags = _IS_ANSWER | flags & _ECHOED
    return Form(kind, rest_bytes, flags, edns, udp_bytes, int(refusal))
