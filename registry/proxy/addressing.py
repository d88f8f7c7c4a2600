"""Finds the service that a request names, and refuses cross-site browser requests.

A request can name the service in four ways:

    GET /shop/cart          Host is ignored: a server may forward its own client's Host
    GET /cart               only with --by-host; Host: shop, or shop.localhost
    GET /cart               at a port that --http has dedicated to the service
    GET http://shop/cart    from a client that has ``http_proxy`` set
"""

import re
from functools import lru_cache
from typing import NamedTuple

import msgspec
from aiohttp import web

from registry.client.calling.names import UrlName, url_name
from registry.client.errors import InvalidRequest
from registry.http.access.pages import (
    is_by_browser,
    is_ip,
    is_localhost,
    may_be_browser,
)
from registry.proxy.errors import ProxyError, TokenRefused
from registry.support.names.addresses import (
    canonical_host,
    is_loopback,
    split_host_port,
)
from registry.support.private_apis.request_handler import target_as_sent

# The path prefix of the proxy's own routes. No service's name begins with a dash.
OWN_PREFIX = "/-"
_PREFIXED = re.compile(r"/+([^/?]*)(.*)")
_ABSOLUTE = re.compile(r"http://([^/?]*)(.*)", re.IGNORECASE)
# Matches the host names that no public web site can have.
_PRIVATE_NAME = re.compile(r"[^.]*|.*\.(svc|local|internal)\.?")
_ABOUT_THE_NAME = ("no_instance", "not_offered", "not_permitted")
_MAX_NAME_CHARS = 1_024
_MAX_CACHED = 1_024


class Target(msgspec.Struct, frozen=True, gc=False):
    """What a request asks for."""

    name: UrlName
    # The part of the caller's path that names the service, such as ``/shop``. It is
    # empty if the service is named in another way.
    prefix: str
    # The path for the instance. It includes the query, and is encoded as the caller
    # sent it.
    path: str
    # True at a service's dedicated port, where `Host` is passed on unchanged.
    has_port: bool = False


class _Host(NamedTuple):
    name: str
    port: int
    is_address: bool


def target_of(
    request: web.BaseRequest,
    *,
    is_local: bool,
    by_host: bool,
    only: UrlName | None = None,
) -> Target:
    """Return the service and path that a request asks for. Raises ProxyError.

    ``is_local`` is True if the port is on loopback. ``only`` is the service of a
    dedicated port.
    """
    if request.method == "CONNECT":
        detail = "the proxy opens no tunnels: call http://PROXY/SERVICE/PATH"
        raise ProxyError("method_not_allowed", detail)
    path = target_as_sent(request)
    if path.startswith("/"):
        host = _host_in(request.headers.get("Host") or "localhost")
        is_own = host.is_address or not by_host
    elif absolute := _ABSOLUTE.fullmatch(path):
        host, path = _host_in(absolute[1]), absolute[2]
        is_own = is_loopback(host.name) and host.port == _own_port(request)
    else:
        raise ProxyError("bad_request", "the target must be a path or an http:// URL")
    if may_be_browser(request.headers):
        if is_own or only:
            _refuse_rebinding(request, host, is_local=is_local)
        if is_by_browser(request.headers):
            _refuse_foreign_page(request, host)
    return _target(path, host, is_own, only)


def plain_target(path: str, host: str, by_host: bool, only: UrlName | None) -> Target:
    """Like ``target_of``, for a request that is known not to come from a browser.

    ``path`` must be a path, and not an absolute URL.
    """
    known = _host_in(host or "localhost")
    return _target(path, known, known.is_address or not by_host, only)


def _target(path: str, host: _Host, is_own: bool, only: UrlName | None) -> Target:
    if only:
        return Target(only, "", path if path[:1] == "/" else f"/{path}", has_port=True)
    if not is_own:
        name, prefix = host.name.removesuffix(".localhost"), ""
    elif (parts := _PREFIXED.fullmatch(path)) and parts[1]:
        name, prefix, path = parts[1], f"/{parts[1]}", parts[2]
    else:
        raise ProxyError("invalid_name", "the path names no service: use /SERVICE/PATH")
    return Target(_name_in(name), prefix, path if path[:1] == "/" else f"/{path}")


def with_advice(error: ProxyError, target: Target) -> ProxyError:
    """Add advice to an error if a missing or mistyped service name may be its cause."""
    if error.code not in _ABOUT_THE_NAME or isinstance(error, TokenRefused):
        return error
    part = "path's first part" if target.prefix else "host"
    part = "port" if target.has_port else part
    advice = f"The {part} names the service; see `registry why {target.name.name}`"
    return ProxyError(error.code, f"{error.detail}. {advice}")


def _own_port(request: web.BaseRequest) -> int:
    return int(request.get_extra_info("sockname", ("", 0))[1])


@lru_cache(_MAX_CACHED)
def _host_in(text: str) -> _Host:
    _check_length(text)
    name, port = split_host_port(text) or (text, 80)
    return _Host(name, port, is_loopback(name) or is_ip(canonical_host(name)))


@lru_cache(_MAX_CACHED)
def _name_in(text: str) -> UrlName:
    _check_length(text)
    try:
        return url_name(text, keeps_case=True)
    except InvalidRequest:
        detail = f"{text} must have the form SERVICE or SERVICE;tag=TAG"
        raise ProxyError("invalid_name", detail) from None


def _check_length(text: str) -> None:
    if len(text) > _MAX_NAME_CHARS:
        detail = f"a name with its tags may have {_MAX_NAME_CHARS} characters"
        raise ProxyError("invalid_name", detail)


def is_forwarded(request: web.BaseRequest) -> bool:
    """True if the caller is a server that forwards its own client's request."""
    return "X-Forwarded-For" in request.headers or "Forwarded" in request.headers


def _refuse_rebinding(request: web.BaseRequest, host: _Host, *, is_local: bool) -> None:
    if is_local:
        # In DNS rebinding, a web site points its own host name at this proxy. Its page
        # can then add `X-Forwarded-For` itself, so that header alone does not prove
        # that a server has forwarded the request. But the page's `Host` always has the
        # proxy's port. So we also require that `Host` has the default port 80, and that
        # the proxy listens on a different port.
        is_safe = is_forwarded(request) and host.port == 80 != _own_port(request)
    else:
        is_safe = _PRIVATE_NAME.fullmatch(host.name) is not None
    if not (is_safe or host.is_address or is_localhost(host.name)):
        raise ProxyError(
            "sent_by_page",
            f"a foreign site could point the name {host.name} to this proxy. With"
            " a browser's headers, set Host to the proxy's IP address and port",
        )


def _refuse_foreign_page(request: web.BaseRequest, host: _Host) -> None:
    """Refuse a request from another site's web page; see ``http/access/pages.py``."""
    headers = request.headers
    if is_forwarded(request):
        # Another server has forwarded this request. A web page of another site could
        # add a forwarding header only after a CORS preflight, and the proxy refuses
        # preflights.
        return
    if site := headers.get("Sec-Fetch-Site"):
        is_foreign = site not in ("same-origin", "none")
    elif origin := headers.get("Origin"):
        is_foreign = origin != f"http://{headers.get('Host')}"
    else:
        # Over plain http, browsers send `Sec-Fetch-Site` only to localhost. For other
        # hosts, a GET from another site's web page looks like a GET from the address
        # bar, so refuse both.
        is_browser = headers.get("User-Agent", "").startswith("Mozilla/")
        is_foreign = is_browser and not is_localhost(host.name)
    if is_foreign:
        raise ProxyError(
            "sent_by_page",
            "a foreign web page may have sent this. A server that passes on a"
            " browser's headers must add X-Forwarded-For",
        )
