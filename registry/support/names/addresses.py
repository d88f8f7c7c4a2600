"""Parses and normalizes addresses, so that equal addresses compare equal."""

import ipaddress
import re
from collections.abc import Mapping
from enum import StrEnum
from functools import lru_cache

# The cache size for canonical IPv6 hosts. It is enough for all hosts that are in
# frequent use at one time.
MAX_REMEMBERED = 4_096
# When a caller reports a call that found no instance, it sends this text in place of
# the instance. The text is not a valid id or address, so it affects no breaker.
# Replicas of every version accept it.
NO_INSTANCE = "(none)"
HTTPS_PORT = 443
# Istio's sidecar uses these source addresses when it forwards connections that come
# from other machines.
SIDECARS = ("127.0.0.6", "::6")

_PORT_DIGITS = 5
_TRUE, _FALSE = ("true", "yes", "1"), ("false", "no", "0")

# Matches every spelling of 0.0.0.0 that the system's resolver accepts, such as 0 and
# 0x0. It also matches the symbols that web servers print for "all addresses".
_WILDCARD = re.compile(r"(?:0x)?0+(?:\.(?:0x)?0+){0,3}|::|\*|\+")
_LOOPBACK = re.compile(
    r"localhost\.?|::1|127(?:\.(?:25[0-5]|2[0-4][0-9]|1[0-9]{2}|[1-9]?[0-9])){3}"
)


class AppProtocol(StrEnum):
    """What a port serves: HTTP/1.1, HTTP/2, or gRPC and perhaps HTTP/1.1."""

    HTTP = "http"
    HTTP2 = "http2"
    HTTP_AND_GRPC = "http+grpc"


def canonical_host(host: str) -> str:
    """Return the canonical form of a host, which is the same for all its spellings.

    Letter case is ignored, and the brackets of URLs are removed. An IPv6 address gets
    its shortest form (RFC 5952), and an IPv4-mapped address becomes the IPv4 address. A
    dot at the end of a name stays: it tells resolvers not to try their search domains.

    All replicas store the result, so it must not depend on the machine or the release
    of Python.
    """
    if ":" in host:
        return _canonical_ipv6(host)
    return host.lower().strip("[]")


@lru_cache(MAX_REMEMBERED)
def _canonical_ipv6(host: str) -> str:
    bare = host.strip("[]")
    try:
        address = ipaddress.IPv6Address(bare)
    except ValueError:
        return bare.lower()
    # Do not convert to lower case. The part after % in fe80::1%eth0 is the name of a
    # network interface, which is case-sensitive.
    return str(address.ipv4_mapped or address)


def is_wildcard(host: str) -> bool:
    """True for a listen address that means "all addresses", such as 0.0.0.0.

    No caller can use such an address, because it does not identify a machine.
    """
    return _WILDCARD.fullmatch(canonical_host(host)) is not None


def is_loopback(host: str) -> bool:
    """True if connections to the host certainly stay on this machine."""
    return _LOOPBACK.fullmatch(canonical_host(host)) is not None


def host_port(host: str, port: int | str) -> str:
    """Return ``host:port`` as in a URL: an IPv6 address is in brackets.

    >>> host_port("fd00::a", 9000)
    '[fd00::a]:9000'
    """
    if ":" in host and not host.startswith("["):
        return f"[{host}]:{port}"
    return f"{host}:{port}"


def split_host_port(text: str) -> tuple[str, int] | None:
    """Parse ``host:port``, or a URL that has both; None if it is something else.

    >>> split_host_port("[fd00::a]:9000"), split_host_port("http://shop:80/health")
    (('[fd00::a]', 9000), ('shop', 80))
    """
    _, is_url, rest = text.partition("://")
    host, _, port = (rest.partition("/")[0] if is_url else text).rpartition(":")
    # Check the digits first, as int() also accepts signs and spaces, and is slow on
    # long text.
    is_port = port.isascii() and port.isdigit() and len(port) <= _PORT_DIGITS
    return (host, int(port)) if host and is_port else None


def scheme_at(port: int, metadata: Mapping[str, object], known_url: str) -> str:
    """Return an instance's scheme, "http" or "https".

    The metadata decides first, then the scheme of ``known_url``, and then the port.
    ``known_url`` must be empty, or a URL of that port.
    """
    if metadata:
        for name in ("scheme", "protocol"):
            said = str(metadata.get(name, "")).strip().lower()
            if said in ("http", "https"):
                return said
        secure = str(metadata.get("secure", "")).strip().lower()
        if secure in _TRUE or secure in _FALSE:
            return "https" if secure in _TRUE else "http"
    checked = known_url[:8].lower()
    if checked.startswith("http:"):
        return "http"
    is_https = checked == "https://" or port == HTTPS_PORT
    return "https" if is_https else "http"
