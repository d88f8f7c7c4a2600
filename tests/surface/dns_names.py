"""DNS: the records that each form of a name gets."""

import dns.flags
import dns.message
import dns.query
import dns.rcode

from bench.launchers.http import TIMEOUT_S
from bench.launchers.ports import LOOPBACK
from tests.surface.names import Names

SERVICE_NAMES = (
    "shop.service.consul",
    "shop.service.dc1.consul",
    "SHOP.Service.Consul",
    "blue.shop.service.consul",
    "blue.shop.service.dc1.consul",
    "_shop._tcp.service.consul",
    "_shop._tcp.service.dc1.consul",
    "_shop._tcp.consul",
    "_shop._udp.service.consul",
    "_shop._blue.service.consul",
    "pay.service.consul",
    "stock.service.consul",
)
QUESTIONS = (
    *((name, kind) for name in SERVICE_NAMES for kind in ("A", "AAAA", "SRV")),
    ("7f000002.addr.consul", "A"),
    ("7f000002.addr.dc1.consul", "A"),
    (f"{1:032x}.addr.consul", "AAAA"),
    ("consul", "NS"),
    ("consul", "SOA"),
    ("ns.consul", "A"),
    ("service.consul", "A"),
    ("unknown.service.consul", "A"),
    ("unknown.shop.service.consul", "A"),
    ("outside.invalid", "A"),
)


def dns_names(port: int) -> Names:
    """Ask a replica that has the sample services, over UDP and over TCP."""
    names: Names = {}
    for name, kind in QUESTIONS:
        query = dns.message.make_query(name, kind)
        for transport, send in (("udp", dns.query.udp), ("tcp", dns.query.tcp)):
            answer = send(query, LOOPBACK, timeout=TIMEOUT_S, port=port)
            names[f"{name} {kind} {transport}"] = _described(answer)
    return names


def _described(answer: dns.message.Message) -> str:
    """Sort the records, as each answer begins with another one."""
    parts = [f"{dns.rcode.to_text(answer.rcode())} {dns.flags.to_text(answer.flags)}"]
    for section in ("answer", "authority", "additional"):
        records = [
            line
            for records in getattr(answer, section)
            for line in records.to_text().splitlines()
        ]
        if records:
            parts.append(f"{section} {', '.join(sorted(records))}")
    return "; ".join(parts)
