"""Configures a named check from the URL that a client has given for it. No I/O.

Everything here raises InvalidField, with the ``field`` in which the URL was sent.
"""

from base64 import b64encode
from string import punctuation
from typing import NamedTuple
from urllib.parse import SplitResult, quote, unquote_to_bytes, urlsplit

from msgspec.structs import replace

from registry.http.reading.hosts import HOST_RULE, is_host
from registry.model import PROBE_HEADER, WRITTEN_AS, NamedCheck
from registry.state.catalog import limits
from registry.support.names.addresses import (
    canonical_host,
    host_port,
    is_loopback,
    is_wildcard,
)
from registry.wire.fields import invalid

_DEFAULT_PORTS = {"http": 80, "https": 443}
_THIS_MACHINE = frozenset(("", "localhost", "localhost.", "127.0.0.1", "::1"))


class Address(NamedTuple):
    """The address of the checked service, or the address that its probe connects to."""

    host: str
    port: int


def requesting(check: NamedCheck, text: str, field: str, own: Address) -> NamedCheck:
    """Return an HTTP check that requests this URL."""
    rule = "must be a URL that begins with http:// or https://"
    url, target = target_of(text, field, own, rule)
    if url.scheme not in _DEFAULT_PORTS:
        raise invalid(field, rule)
    path = f"{url.path or '/'}{url.query and '?'}{url.query}"
    # Leave out a default port that the URL did not spell out, so that the probe's Host
    # header has no port either, as with Go's HTTP client.
    authority = host_port(*target).removesuffix("" if url.port else f":{target.port}")
    written = f"{url.scheme}://{authority}{quote(path, safe=punctuation)}"
    if len(written) > limits.MAX_HEALTH_ENDPOINT_LENGTH:
        longest = limits.MAX_HEALTH_ENDPOINT_LENGTH
        raise invalid(field, f"may have at most {longest} characters")
    headers = _with_login(check.headers, url)
    return replace(aimed(check, target, own), path=written, headers=headers)


def with_alias(check: NamedCheck, text: str, own: Address) -> NamedCheck:
    """Store the host name from the client's URL in the check, as its alias.

    ``requesting`` replaces a host such as ``localhost`` with the service's own host.
    The original name is then kept in a header of the check; see ``WRITTEN_AS``. Nothing
    is stored if the host was not replaced, or if the check sets its own Host header.
    """
    written = urlsplit(text).hostname
    if (
        not written
        or canonical_host(written) == canonical_host(check.host or own.host)
        or any(name.lower() == "host" for name, _ in check.headers)
    ):
        return check
    mark = (PROBE_HEADER, WRITTEN_AS + written)
    return replace(check, headers=(*check.headers, mark))


def target_of(
    text: str, field: str, own: Address, rule: str
) -> tuple[SplitResult, Address]:
    """Parse a URL, and return it with the address that its probe connects to."""
    try:
        url = urlsplit(text)
        if (port := url.port) is None:
            port = _DEFAULT_PORTS.get(url.scheme)
    except ValueError as error:
        raise invalid(field, rule) from error
    if not port or not url.netloc:
        raise invalid(field, rule)
    host = url.hostname or ""
    if _means_own_host(host, own.host):
        return url, Address(own.host, port)
    if not is_host(host):
        raise invalid(field, f"has a host that {HOST_RULE}")
    return url, Address(host, port)


def aimed(check: NamedCheck, target: Address, own: Address) -> NamedCheck:
    """Return a check that connects to the target."""
    return replace(
        check,
        host="" if target.host == own.host else target.host,
        port=0 if target.port == own.port else target.port,
    )


def _means_own_host(host: str, own: str) -> bool:
    """True if the host in a check's URL means the service's own host, ``own``.

    ``localhost`` counts, because to a client it means the service's machine, not the
    registry's.
    """
    if host == own or canonical_host(host) in _THIS_MACHINE or is_wildcard(host):
        return True
    is_same = canonical_host(host) == canonical_host(own)
    return is_same or (is_loopback(host) and not is_loopback(own))


def _with_login(
    headers: tuple[tuple[str, str], ...], url: SplitResult
) -> tuple[tuple[str, str], ...]:
    """Add an Authorization header with the user and password from the URL.

    The credentials must not stay in the check's URL, because clients that read the
    registration can see that URL.
    """
    if "@" not in url.netloc or any(n.lower() == "authorization" for n, _ in headers):
        return headers
    login = b64encode(unquote_to_bytes(f"{url.username}:{url.password or ''}"))
    return (*headers, ("Authorization", f"Basic {login.decode()}"))
