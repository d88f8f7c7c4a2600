"""Reads a packet as a question (RFC 1035, and RFC 6891 for EDNS).

A packet must have one question, no compression, and no record but EDNS's, so no packet
is expensive. Its id, its letter case (resolvers choose it at random, "0x20") and EDNS
options such as cookies make no difference to the records of the answer.

``tests/programs/fuzz/dns_packets.py`` compares this parser with dnspython's.
"""

import struct
from dataclasses import dataclass
from functools import lru_cache

import dns.flags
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
# Clients differ little in how they ask, so a few dozen forms are usual.
MAX_FORMS = 1_024
# Behind the labels of a name: the root, the type and the class.
TAIL_BYTES = 5

_MAX_LABEL_BYTES = 63
# A name has at most 255 bytes with its root.
_LAST_ROOT = HEADER_BYTES + 254
# Flags, the four counts of the header, type and class.
_FORM = struct.Struct("!H8sHH")
_PLAIN = b"\0\1\0\0\0\0\0\0"
_WITH_EDNS = b"\0\1\0\0\0\0\0\1"
# An EDNS record: the root name and the type OPT, the size that its sender takes, the
# upper bits of the rcode, the version, flags, and the length of the options behind it.
_EDNS = struct.Struct("!3sHBBHH")
_EDNS_BEGINS = b"\0\0\x29"
_UP_TO_OPTIONS_BYTES = TAIL_BYTES + _EDNS.size
_COUNTS_BY_SIZE = {_FORM.size: _PLAIN, _FORM.size + _EDNS.size: _WITH_EDNS}

_IS_ANSWER = int(dns.flags.QR)
_WANTS_DNSSEC = int(dns.flags.DO)
_OPCODE = 0x7800
_UPDATE = dns.opcode.to_flags(dns.opcode.UPDATE)
_ECHOED = int(dns.flags.RD | dns.flags.CD) | _OPCODE
_TRANSFERS = (dns.rdatatype.AXFR, dns.rdatatype.IXFR)
_CLASSES = (dns.rdataclass.IN, dns.rdataclass.ANY)
_CLASSES_OF_NO_ZONE = (dns.rdataclass.NONE, dns.rdataclass.ANY)


@dataclass(frozen=True, slots=True)
class Form:
    """All of a question but its name: the type, and how the client wants its answer."""

    type: int
    # What the packet must have behind the labels of its name.
    rest_bytes: int
    # The flags for the answer's header.
    flags: int
    # The EDNS record of the answer; empty for a client without EDNS.
    edns: bytes
    udp_bytes: int
    # The rcode if it is not answered, whatever the name; else 0.
    refusal: int


def read(packet: bytes) -> tuple[bytes, Form] | None:
    """Return the name and the form; None if the packet is malformed, or an answer.

    The name stands as in the packet, but in lower case and without the root.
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
    # No length of a label is the code of a capital letter.
    return packet[HEADER_BYTES:at].lower(), form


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
    """Parse a packet without its id, its name and the options of EDNS."""
    if len(fields) not in _COUNTS_BY_SIZE:
        return None
    flags, counts, kind, rdclass = _FORM.unpack_from(fields)
    if flags & _IS_ANSWER or counts != _COUNTS_BY_SIZE[len(fields)]:
        return None
    # RFC 2136: the question of an update names a zone.
    names_zone = kind == dns.rdatatype.SOA and rdclass not in _CLASSES_OF_NO_ZONE
    if flags & _OPCODE == _UPDATE and not names_zone:
        return None
    refusal = dns.rcode.NOERROR
    if flags & _OPCODE:
        refusal = dns.rcode.NOTIMP
    elif rdclass not in _CLASSES or kind in _TRANSFERS:
        refusal = dns.rcode.REFUSED
    edns, udp_bytes, rest_bytes = b"", LEAST_UDP_BYTES, TAIL_BYTES
    if counts == _WITH_EDNS:
        begins, size, _, version, wanted, length = _EDNS.unpack_from(fields, _FORM.size)
        if begins != _EDNS_BEGINS:
            return None
        if version:
            refusal = dns.rcode.BADVERS
        wanted &= _WANTS_DNSSEC
        edns = _EDNS.pack(begins, MAX_QUESTION_BYTES, refusal >> 4, 0, wanted, 0)
        udp_bytes = min(MAX_UDP_BYTES, max(LEAST_UDP_BYTES, size))
        rest_bytes = _UP_TO_OPTIONS_BYTES + length
    flags = _IS_ANSWER | flags & _ECHOED
    return Form(kind, rest_bytes, flags, edns, udp_bytes, int(refusal))
