"""Lets Django accept calls and health checks whose Host header is an IP address.

ALLOWED_HOSTS = ["shop.example.com", *own_hosts()]
"""

import ctypes
import ipaddress
import socket
import sys
from collections.abc import Iterator


class _Interface(ctypes.Structure):
    """The start of ``struct ifaddrs``; see ``man 3 getifaddrs``."""

    _fields_ = (
        ("next", ctypes.c_void_p),
        ("name", ctypes.c_char_p),
        ("flags", ctypes.c_uint),
        ("address", ctypes.c_void_p),
    )


def own_hosts() -> list[str]:
    """Return ``localhost`` and this machine's IP addresses, as in a Host header.

    This sends no request, so ``manage.py`` works without a registry.
    """
    try:
        found = list(_of_interfaces())
    except OSError, TypeError:  # A sandbox forbids ``getifaddrs``, or this is Windows.
        found = _of_host_name()
    hosts = (f"[{one}]" if ":" in one else one for one in found)
    return list(dict.fromkeys(["localhost", "127.0.0.1", *hosts]))


def _of_interfaces() -> Iterator[str]:
    libc, first = ctypes.CDLL(None), ctypes.c_void_p()
    if libc.getifaddrs(ctypes.byref(first)):
        raise OSError("getifaddrs failed")
    try:
        at = first.value
        while at:
            interface = _Interface.from_address(at)
            at, address = interface.next, interface.address
            head = ctypes.string_at(address, 2) if address else bytes(2)
            # On macOS and BSD, ``sockaddr`` has a length byte before the address
            # family.
            is_linux = sys.platform == "linux"
            family = int.from_bytes(head if is_linux else head[1:], sys.byteorder)
            if family == socket.AF_INET:
                yield str(ipaddress.ip_address(ctypes.string_at(address + 4, 4)))
            elif family == socket.AF_INET6:
                yield str(ipaddress.ip_address(ctypes.string_at(address + 8, 16)))
    finally:
        libc.freeifaddrs(first)


def _of_host_name() -> list[str]:
    try:
        return socket.gethostbyname_ex(socket.gethostname())[2]
    except OSError:
        return []
