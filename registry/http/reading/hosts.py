"""Validates the host of an instance, and the endpoint of its health check.

A host is anything that a client can put into a URL: a name (also with underscores, as
in compose files), an IPv4 address, or an IPv6 address with or without brackets.
"""

import ipaddress
import re
from urllib.parse import urlsplit

from registry.state.catalog import limits
from registry.support.names.addresses import canonical_host

HOST_RULE = (
    f"must be a name of at most {limits.MAX_HOST_LENGTH} characters (labels of 1 to 63 "
    "letters a-z, digits, - and _), an IPv4 address, or an IPv6 address, bare or in "
    "brackets"
)
ENDPOINT_RULE = (
    "must be a path (begin with one / and hold no space), or an http(s) URL of the "
    "registered host and port"
)

_CHARACTERS = re.compile(limits.HOST_PATTERN)
_OCTET = r"(?:25[0-5]|2[0-4][0-9]|1[0-9]{2}|[1-9]?[0-9])"
_LABEL = r"(?!-)[A-Za-z0-9_-]{1,63}(?<!-)"
# A single number is accepted as a host name, since a container's name is a hash, which
# may be all digits. Numbers with dots between them must form an IPv4 address.
_NAME_OR_IPV4 = re.compile(
    rf"(?:{_OCTET}\.){{3}}{_OCTET}"
    rf"|(?![0-9]+\.[0-9.]+\Z){_LABEL}(?:\.{_LABEL})*\.?"
)
_PATH = re.compile(r"/(?!/)[\x21-\x7e]*")
_URL = re.compile(r"https?://[\x21-\x7e]+", re.IGNORECASE)
_DEFAULT_PORTS = {"http": 80, "https": 443}


def is_host(text: str) -> bool:
    """True if the text is a name or an address."""
    if len(text) > limits.MAX_HOST_LENGTH:
        return False
    if _NAME_OR_IPV4.fullmatch(text) is not None:
        return True
    return _CHARACTERS.fullmatch(text) is not None and _is_ipv6(_bare(text))


def is_endpoint(text: str, host: str, port: int) -> bool:
    """True if a health check of this path or URL reaches the instance itself."""
    if _PATH.fullmatch(text) is not None:
        return True
    if _URL.fullmatch(text) is None:
        return False
    try:
        url = urlsplit(text)
        url_port = url.port
    except ValueError:
        return False
    if "@" in url.netloc or "\\" in url.netloc:
        return False
    if url_port is None:
        url_port = _DEFAULT_PORTS[url.scheme]
    return url_port == port and canonical_host(url.hostname or "") == canonical_host(
        host
    )


def _bare(host: str) -> str:
    if host.startswith("[") and host.endswith("]"):
        return host[1:-1]
    return host


def _is_ipv6(text: str) -> bool:
    try:
        ipaddress.IPv6Address(text)
    except ValueError:
        return False
    return True
