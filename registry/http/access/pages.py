"""CSRF protection: only the registry's own web page may write or read secrets.

A browser sends requests on behalf of any page, from inside the user's network and with
the user's credentials, such as a client certificate. The browser also adds headers that
identify the page. No page can change these headers:

- ``Origin``, with each write: the scheme, host and port of the page, or ``null``.
- ``Sec-Fetch-Site``, only over https or to localhost: how the page's origin and ours
  are related. After redirects, it gives the most distant relation of any step.

A site can make its own name point to a replica (DNS rebinding). Its page then has the
same origin as the registry. If tokens are on, that page is refused because it has no
token. If tokens are off, a page is accepted only at a host name that no other site can
have, such as localhost.

A page that uses DNS rebinding can also read responses, and over plain http its reads
have neither ``Origin`` nor ``Sec-Fetch-Site``. So any read of secrets by a browser is
treated as sent by a page.
"""

import re
from collections.abc import Container, Mapping
from ipaddress import ip_address
from typing import TYPE_CHECKING, NamedTuple

from aiohttp import web

from registry.support.names.addresses import canonical_host, is_loopback
from registry.support.wording.visible import visible

# A runtime import would load the catalog's modules into `registry proxy`.
if TYPE_CHECKING:
    from registry.http.request import Request

READS = frozenset(("GET", "HEAD"))
# Two values of Sec-Fetch-Site. "none" means that no web page sent the request: the user
# sent it, for example from the address bar.
_NO_PAGE = "none"
_OWN = "same-origin"
_LOCALHOST = re.compile(r"(.+\.)?localhost\.?")
# A host and port as browsers write them: an ASCII name, or an IPv6 address in brackets.
_AT = re.compile(r"([\w.~-]+|\[[0-9a-f:.]+\])(?::(\d{1,5}))?", re.IGNORECASE | re.ASCII)
_PORTS = {"http": 80, "https": 443}
_MAX_SHOWN_CHARS = 200
_USUAL_PORT = 8100


class _Address(NamedTuple):
    """The host and port of a web page or of the registry."""

    host: str
    port: int | None


def is_by_page(request: Request) -> bool:
    """Return True if a web page sends this write from a browser."""
    if request.method in READS:
        return False
    headers = request.headers
    return "Origin" in headers or headers.get("Sec-Fetch-Site", _NO_PAGE) != _NO_PAGE


def is_by_browser(headers: Container[str]) -> bool:
    """Return True if these header names (in lower case) come from a browser.

    Most browsers add ``Accept-Language`` to each request. Node.js's ``fetch`` adds that
    header too. But unlike any browser, it sends ``Sec-Fetch-Mode`` without
    ``Sec-Fetch-Site``.
    """
    return (
        "origin" in headers
        or "sec-fetch-site" in headers
        or ("accept-language" in headers and "sec-fetch-mode" not in headers)
    )


def may_be_browser(headers: Mapping[str, str]) -> bool:
    """Like ``is_by_browser``, but also True for a read by a headless Chromium.

    Headless Chromium sends no ``Accept-Language``. That browser is recognized by its
    ``User-Agent`` and ``Accept-Encoding`` instead, since a web page can neither change
    ``User-Agent`` nor remove ``Accept-Encoding``. The user agents of other browsers are
    not checked, because ordinary programs copy them.
    """
    return is_by_browser(headers) or (
        "HeadlessChrome/" in headers.get("user-agent", "")
        and "accept-encoding" in headers
        and "sec-fetch-mode" not in headers
    )


def foreign_reader(request: web.Request, *, is_known_by_token: bool) -> str:
    """Return why a browser's read is refused, or "" if it is safe.

    A read is refused if a web page of another site may have sent it.
    """
    if request.headers.get("Sec-Fetch-Site", _OWN) not in (_OWN, _NO_PAGE):
        return "another web page asked for this, and only the registry's own may"
    here = _address(request.host)
    if is_known_by_token or (here and (is_localhost(here.host) or is_ip(here.host))):
        return ""
    return (
        "without tokens, a browser may read this only at localhost or an IP address, as"
        " a foreign site could point any name of its own to this replica. A program"
        " counts as a browser if it sends the header Accept-Language"
    )


def is_localhost(host: str) -> bool:
    """True for the hosts that a browser treats as its own machine."""
    return is_loopback(host) or _LOCALHOST.fullmatch(host) is not None


def is_ip(host: str) -> bool:
    """True for an IP address without brackets."""
    try:
        ip_address(host)
    except ValueError:
        return False
    return True


def page_of(request: Request) -> str:
    """Return the origin of the web page that sent a write, or "" if none did."""
    if not is_by_page(request):
        return ""
    return visible(request.headers.get("Origin", "unknown")[:_MAX_SHOWN_CHARS])


def foreign(request: web.Request) -> str:
    """Return why a write is not from the registry's own web page, or "" if it is."""
    headers, page = request.headers, page_of(request)
    if any(site != _OWN for site in headers.getall("Sec-Fetch-Site", ())):
        return f"another web page sent this ({page}), and only the registry's own may"
    origins = headers.getall("Origin", ())
    if not origins:  # Privacy settings can suppress the header.
        return ""
    scheme, _, at = origins[0].partition("://")
    # If the Host header has no port, assume the default port of the web page's scheme.
    # Our own scheme may differ, because a proxy may terminate TLS for us.
    usual = _PORTS.get(scheme)
    there, here = _address(at, usual), _address(request.host, usual)
    if there is None or usual is None or len(origins) > 1:
        return (
            f"the browser does not tell which page sent this (Origin: {page}): open"
            " the registry's page in a tab of its own"
        )
    if there != here:
        return (
            f"a web page of {page} sent this to {visible(request.host)}, and only the"
            " registry's own page may. If this is its own page, a proxy in between"
            " changes the header Host: let it pass on what the browser sends (in nginx:"
            " proxy_set_header Host $http_host)"
        )
    if request.secure and scheme != "https":
        return f"the page was opened without https: open https://{request.host}"
    return ""


def unsafe_address(request: web.Request) -> str:
    """Return why a web page without a token may not write, or "" if it may.

    It may write only if the request's Host header names localhost.
    """
    here = _address(request.host)
    if here is not None and is_localhost(here.host):
        return ""
    port = (here and here.port) or _own_port(request)
    url = f"{request.scheme}://localhost:{port}"
    return (
        "without tokens, pages may only write at the address localhost, which no other"
        f" site can have. Open {url} on the replica's machine, or on yours after"
        f" `ssh -L {port}:localhost:{port} MACHINE`. Or set up tokens"
    )


def _address(text: str, usual_port: int | None = None) -> _Address | None:
    """Parse ``host`` or ``host:port``. Return None for anything else."""
    found = _AT.fullmatch(text)
    if found is None:
        return None
    return _Address(canonical_host(found[1]), int(found[2]) if found[2] else usual_port)


def _own_port(request: web.Request) -> int:
    """Return the port at which a request has arrived."""
    transport = request.transport
    at = None if transport is None else transport.get_extra_info("sockname")
    return int(at[1]) if isinstance(at, tuple) else _USUAL_PORT
