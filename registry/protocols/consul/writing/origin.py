"""Tells clients apart by their address, also behind a proxy that names it.

A client can claim any address in these headers. That only chooses among registrations
that it may change anyway.
"""

import ipaddress
import re

from aiohttp import web

from registry.addresses import canonical_host, split_host_port
from registry.catalog.limits import MAX_HOST_LENGTH

# Of a client of `admin.sock`.
SOCKET = "socket"

_FOR = re.compile(r'\bfor="?([^",;]+)', re.IGNORECASE)


def origin_of(request: web.Request) -> str:
    """Return the address of the client: the first that a proxy names, or its own."""
    headers = request.headers
    forwarded = _FOR.search(headers.get("Forwarded", ""))
    for named in (
        headers.get("X-Forwarded-For", "").partition(",")[0],
        headers.get("X-Real-IP", ""),
        forwarded[1] if forwarded else "",
    ):
        if named and (address := _address(named.strip())):
            return address
    return peer_of(request) or SOCKET


def peer_of(request: web.Request) -> str:
    """Return the address of the connection; empty for a socket in a folder."""
    return canonical_host(request.remote or "")


def _address(text: str) -> str:
    """Return an IP address that may have a port; empty if it is something else."""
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
