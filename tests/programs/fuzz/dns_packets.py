"""Packets of DNS: our parser agrees with dnspython, and each request gets an answer."""

from contextlib import suppress
from functools import cache

import dns.edns
import dns.exception
import dns.flags
import dns.message
import dns.name
import dns.opcode
import dns.rcode
import dns.rdataclass
import dns.rdatatype
import dns.rrset
import dns.update

from registry.protocols.dns import questions
from registry.protocols.dns.questions import HEADER_BYTES, MAX_UDP_BYTES
from registry.protocols.dns.responder import Responder
from tests.support.dns_bed import OWN_ADDRESS, DnsBed

# The bits of the opcode in the third byte.
_OPCODE = 0x78
_COOKIE = dns.edns.GenericOption(dns.edns.OptionType.COOKIE, b"12345678")


def _refused() -> list[dns.message.Message]:
    update = dns.update.UpdateMessage("consul", id=7)
    update.replace("web.service", 0, "A", "10.0.0.1")
    update.use_edns()
    cookie = dns.message.Message(id=8)
    cookie.use_edns(options=[_COOKIE])
    changes = dns.message.make_query("consul", "IXFR", id=9)
    changes.authority = [
        dns.rrset.from_text("consul.", 0, "IN", "SOA", ". . 1 0 0 0 0")
    ]
    return [update, cookie, changes]


SAMPLES = tuple(
    query.to_wire()
    for query in (
        dns.message.make_query("Web.service.consul", "A", id=1),
        dns.message.make_query("v1.2.a.b.service.dc1.consul", "AAAA", id=2),
        dns.message.make_query("_web._tcp.service.consul", "SRV", payload=8192, id=3),
        dns.message.make_query("0a000001.addr.consul", "A", options=[_COOKIE], id=4),
        dns.message.make_query("consul", "SOA", want_dnssec=True, id=5),
        dns.message.make_query("web.service.default.ns.dc1.dc.consul", "A", id=6),
        *_refused(),
    )
)


@cache
def _responder() -> Responder:
    bed = DnsBed()
    bed.add_many(40)
    bed.add("fd00::a", name="A.b", tags=("v1.2",))
    return bed.server.responder


def compare_parsers(packet: bytes) -> bool:
    """Return True if both parsers find a question. They must find the same one."""
    ours, query = questions.read(packet), _by_dnspython(packet)
    assert (ours is None) == (query is None), packet
    if ours is None or query is None:
        return False
    (name, form), asked = ours, query.question[0]
    labels = asked.name.canonicalize().labels[:-1]
    assert name + b"\0" == asked.name.to_digestable(), packet
    assert questions.labels_of(name) == tuple(
        label.decode(errors="replace") for label in labels
    )
    answer = dns.message.Message(id=0)
    answer.flags = dns.flags.QR | query.flags & (dns.flags.RD | dns.flags.CD)
    assert (form.type, form.flags) == (asked.rdtype, answer.flags), packet
    assert form.udp_bytes == min(MAX_UDP_BYTES, max(512, query.payload)), packet
    assert form.refusal == _refusal(query), packet
    if query.edns >= 0:
        answer.use_edns(0, query.ednsflags & dns.flags.DO, 1_232)
    answer.set_rcode(_refusal(query))
    assert form.edns == answer.to_wire()[HEADER_BYTES:], packet
    return True


def _by_dnspython(packet: bytes) -> dns.message.Message | None:
    """Return a query with one question, no compression and no record but EDNS's."""
    if len(packet) > questions.MAX_QUESTION_BYTES:
        return None
    try:
        name, used = dns.name.from_wire(packet, HEADER_BYTES)
        end = HEADER_BYTES + used + 4
        # We ignore the options of EDNS, and dnspython would check them.
        length, options = packet[end + 9 : end + 11], packet[end + 11 :]
        if options and int.from_bytes(length) == len(options):
            packet = packet[: end + 9] + bytes(2)
        query = dns.message.from_wire(packet)
    except dns.exception.DNSException:
        return None
    has_edns = query.edns >= 0
    is_plain = (
        packet[4:HEADER_BYTES] == bytes((0, 1, 0, 0, 0, 0, 0, has_edns))
        and query.opcode() == dns.opcode.QUERY
        and packet.startswith(name.to_wire(), HEADER_BYTES)
        and len(packet) == end + 11 * has_edns
    )
    return query if is_plain and not query.flags & dns.flags.QR else None


def _refusal(query: dns.message.Message) -> dns.rcode.Rcode:
    if query.edns > 0:
        return dns.rcode.BADVERS
    if query.opcode() != dns.opcode.QUERY:
        return dns.rcode.NOTIMP
    if len(query.question) != 1:
        return dns.rcode.FORMERR
    asked = query.question[0]
    is_served = asked.rdclass in (dns.rdataclass.IN, dns.rdataclass.ANY)
    is_transfer = asked.rdtype in (dns.rdatatype.AXFR, dns.rdatatype.IXFR)
    return dns.rcode.NOERROR if is_served and not is_transfer else dns.rcode.REFUSED


def compare(packet: bytes) -> bool:
    """Have dnspython read both messages in full. Return True for a plain question."""
    is_plain = compare_parsers(packet)
    wire = _responder().over_udp(packet, OWN_ADDRESS)
    is_request = len(packet) >= HEADER_BYTES and packet[2] < 0x80 and not packet[4]
    assert (wire is not None) == is_request, packet
    if wire is None:
        return False
    # A forged sender gains nothing by an error, and two servers cannot form a loop.
    assert len(wire) <= (MAX_UDP_BYTES if is_plain else len(packet)), packet
    assert _responder().over_udp(wire, OWN_ADDRESS) is None
    assert (wire[:2], wire[2] & _OPCODE) == (packet[:2], packet[2] & _OPCODE), packet
    # With its opcode, dnspython would judge the question that the answer repeats.
    answer = dns.message.from_wire(wire[:2] + bytes([wire[2] & ~_OPCODE]) + wire[3:])
    assert is_plain or (answer.rcode() and not answer.answer), packet
    # It also checks the options of EDNS, which we ignore.
    with suppress(dns.exception.DNSException):
        query = dns.message.from_wire(packet[: questions.MAX_QUESTION_BYTES])
        assert len(wire) <= max(512, query.payload), packet
        assert answer.edns == min(0, query.edns), packet
        name = query.question[0].name.to_wire() if len(query.question) == 1 else b""
        if packet.startswith(name, HEADER_BYTES):  # The name is not compressed.
            assert answer.question == (query.question if name else []), packet
            expected = _refusal(query) or dns.rcode.FORMERR
            assert is_plain or answer.rcode() == expected, packet
    return is_plain
