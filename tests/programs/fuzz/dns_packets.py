"""Packets of DNS: what gets an answer is a question, and the answer fits it."""

from contextlib import suppress
from functools import cache

import dns.edns
import dns.exception
import dns.message

from registry.protocols.dns.questions import MAX_UDP_BYTES
from registry.protocols.dns.responder import Responder
from tests.support.dns_bed import OWN_ADDRESS, DnsBed

_COOKIE = dns.edns.GenericOption(dns.edns.OptionType.COOKIE, b"12345678")
SAMPLES = tuple(
    query.to_wire()
    for query in (
        dns.message.make_query("Web.service.consul", "A", id=1),
        dns.message.make_query("v1.2.a.b.service.dc1.consul", "AAAA", id=2),
        dns.message.make_query("_web._tcp.service.consul", "SRV", payload=8192, id=3),
        dns.message.make_query("0a000001.addr.consul", "A", options=[_COOKIE], id=4),
        dns.message.make_query("consul", "SOA", want_dnssec=True, id=5),
    )
)


@cache
def _responder() -> Responder:
    bed = DnsBed()
    bed.add_many(40)
    bed.add("fd00::a", name="A.b", tags=("v1.2",))
    return bed.server.responder


def compare(packet: bytes) -> None:
    """Have dnspython read both messages in full."""
    wire = _responder().over_udp(packet, OWN_ADDRESS)
    if wire is None:
        assert packet not in SAMPLES
        return
    answer = dns.message.from_wire(wire)
    assert len(wire) <= MAX_UDP_BYTES
    # It also checks the options of EDNS, which we ignore.
    with suppress(dns.exception.DNSException):
        query = dns.message.from_wire(packet)
        assert query.is_response(answer)
        assert len(wire) <= max(512, query.payload)
