"""Finds out on which addresses a local port listens, and if it has connections.

This needs no connection to the port, as Linux provides the information through netlink:
see ``man 7 sock_diag``. Reading ``/proc/net/tcp`` would take milliseconds, or far
longer on a machine with many connections.
"""

import ipaddress
import socket
import struct
import sys
from collections.abc import Collection

from registry.support.names.addresses import canonical_host

_SOCK_DIAG = 4
_BY_FAMILY, _DUMP_REQUEST = 20, 0x301
# Bit masks of TCP states: ``_LISTENS`` is LISTEN, and ``_CONNECTED`` is ESTABLISHED or
# CLOSE_WAIT.
_LISTENS, _CONNECTED = 1 << 10, 1 << 1 | 1 << 8
# The layouts of a netlink message header, of a sock_diag request, and of the start of a
# socket's description in the response (its family and its local address).
_HEAD = struct.Struct("=IHHII")
_REQUEST = struct.Struct("=BBxxI2s46x")
_SOCKET = struct.Struct("=Bxxx4x16s")
# The encoded attribute INET_DIAG_SKV6ONLY. It marks a socket that is bound to "::" but
# accepts no IPv4 connections. asyncio creates such sockets.
_ONLY_IPV6 = struct.pack("=HHB", 5, 11, 1)
_ANY = {socket.AF_INET: "0.0.0.0", socket.AF_INET6: "::"}
_MAX_BYTES = 64 * 1024
_WITHIN_S = 0.1


def listening_hosts(port: int) -> set[str]:
    """Return the local addresses on which the port is listening.

    Only Linux provides these addresses. On other systems the set is always empty. So an
    empty set does not prove that nothing listens.
    """
    return _hosts(port, _LISTENS)


def is_idle(port: int) -> bool:
    """True if the port is listening and has no connections; False if unknown."""
    return bool(_hosts(port, _LISTENS)) and not _hosts(port, _CONNECTED)


def _hosts(port: int, states: int) -> set[str]:
    found: set[str] = set()
    if sys.platform == "linux":
        for family in (socket.AF_INET, socket.AF_INET6):
            try:
                found |= _ask_kernel(family, port, states)
            except OSError, struct.error:
                continue
    return found


def is_reached_at(host: str, listening: Collection[str]) -> bool:
    """True if a port accepts connections at ``host``.

    ``listening`` holds the local addresses to which the port is bound.
    """
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    return host in listening or _ANY[family] in listening


def _ask_kernel(family: int, port: int, states: int) -> set[str]:
    wanted = _REQUEST.pack(family, socket.IPPROTO_TCP, states, port.to_bytes(2))
    head = _HEAD.pack(_HEAD.size + len(wanted), _BY_FAMILY, _DUMP_REQUEST, 0, 0)
    with socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM, _SOCK_DIAG) as kernel:
        kernel.settimeout(_WITHIN_S)
        kernel.send(head + wanted)
        answer = kernel.recv(_MAX_BYTES)
    found: set[str] = set()
    while answer:
        length, kind, *_ = _HEAD.unpack_from(answer)
        if kind != _BY_FAMILY:  # The end of the list, or an error.
            break
        its_family, address = _SOCKET.unpack_from(answer, _HEAD.size)
        packed = address[: 4 if its_family == socket.AF_INET else 16]
        host = canonical_host(str(ipaddress.ip_address(packed)))
        found.add(host)
        if host == "::" and _ONLY_IPV6 not in answer[:length]:
            found.add("0.0.0.0")
        answer = answer[(length + 3) & ~3 :]
    return found
