"""The headers which show that a request came through a proxy or from a check."""

import ipaddress
import re
from collections.abc import Mapping

from registry.model import PROBE_HEADER
from registry.state.catalog.limits import MAX_HOST_LENGTH
from registry.support.names.addresses import canonical_host, split_host_port

# A proxy or a health check adds these headers. A request that has one does not count as
# local, because a proxy on this machine may serve remote clients.
FORWARDED = (
    "Forwarded",
    "Via",
    "X-Forwarded-For",
    "X-Forwarded-Proto",
    "X-Real-IP",
    PROBE_HEADER,
)
_FOR = re.compile(r'\bfor="?([^",;]+)', re.IGNORECASE)


def named_address(headers: Mapping[str, str]) -> str:
    """Return the first client address in the proxy headers, or "". It can be forged."""
    forwarded = _FOR.search(headers.get("Forwarded", ""))
    for named in (
        headers.get("X-Forwarded-For", "").partition(",")[0],
        headers.get("X-Real-IP", ""),
        forwarded[1] if forwarded else "",
    ):
        if named and (address := _address(named.strip())):
            return address
    return ""


def _address(text: str) -> str:
    """Return the IP address in ``text`` without its port, or "" if there is none."""
    if len(text) > MAX_HOST_LENGTH or "%" in text:
        return ""
    without_port, _ = split_host_port(text) or (text, 0)
    for host in (text, without_port):
        try:
            ipaddress.ip_address(host.strip("[]"))
        except ValueError:
            continue
        return canonical_host(host)
    return ""
