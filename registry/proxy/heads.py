"""Writes the start line and headers of relayed requests and responses. No I/O.

This module copies the header bytes that the proxy received. aiohttp's own writer would
add headers, and would drop bytes that are not UTF-8, such as those of a Latin-1 file
name.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Protocol

from aiohttp import web
from aiohttp.http import RawRequestMessage, RawResponseMessage
from multidict import CIMultiDictProxy

from registry.client.instance import Instance
from registry.client.integrations.target import host_header
from registry.proxy.addressing import Target, is_forwarded
from registry.proxy.errors import ERROR_HEADER
from registry.support.private_apis.parsers import SUFFIX, unhidden

CONTINUE = b"HTTP/1.1 100 Continue\r\n\r\n"
UPGRADE = b"Connection: Upgrade\r\nUpgrade: websocket\r\n"
# Hop-by-hop headers, which are not forwarded (RFC 9110, 7.6.1).
_HOP_BY_HOP = frozenset(
    b"connection keep-alive proxy-connection proxy-authorization proxy-authenticate"
    b" te trailer upgrade http2-settings".split()
)
_NOT_IN_REQUESTS = _HOP_BY_HOP | {b"host", b"upgrade" + SUFFIX}
_NOT_IN_ANSWERS = _HOP_BY_HOP | {b"transfer-encoding", ERROR_HEADER.lower().encode()}
# Headers that are never dropped, even if `Connection` names them. Without them, the
# receiver would read a body as the next message.
_FRAMING = frozenset((b"content-length", b"transfer-encoding"))
_COOKIE_PATH = re.compile(rb"(?i)(.*;\s*path\s*=\s*)(/[^;]*)(.*)")
_SECURE = re.compile(rb"(?i);\s*secure\s*(=[^;]*)?(?=;|$)")
# Matches the cookies that strict clients, such as curl, refuse without `Secure`.
_NEEDS_SECURE = re.compile(
    rb"(?i)__(secure|host|http)-|.*;\s*(samesite\s*=\s*none|partitioned)"
)
# These headers suggest that another server has forwarded the request. If the request
# has one of them, we do not remove `Secure` from the response's cookies.
#
# ``_may_be_relayed`` looks for stronger signs of such a server. Only those signs also
# make ``_with_cookie_prefix`` send each cookie twice, with the rewritten path and with
# the original path. That needs more certainty, because some clients raise an error when
# two cookies share a name.
_FORWARDING_HINTS = ("X-Forwarded-Proto", "X-Forwarded-Host", "X-Real-IP", "Via")
# The `traceparent` header of W3C Trace Context. Only versions after 00 may have extra
# fields.
_TRACEPARENT = re.compile(
    r"(?!ff|00.{53}-)[0-9a-f]{2}-(?!0{32})([0-9a-f]{32})"
    r"-(?!0{16})[0-9a-f]{16}-[0-9a-f]{2}(-.*)?"
)
_URL = re.compile(r"(?:(https?:)?//([^/?#]*))?(.*)", re.IGNORECASE | re.DOTALL)


class Request(Protocol):
    """Either an aiohttp request, or a ``PlainRequest`` of the fast path."""

    @property
    def method(self) -> str: ...

    @property
    def headers(self) -> CIMultiDictProxy[str]: ...


def is_websocket(request: web.BaseRequest) -> bool:
    """True for the handshake of a WebSocket. Other upgrades are ignored."""
    headers = request.headers
    return headers.get("Upgrade", "").lower() == "websocket" and (
        b"upgrade" in _words(headers.getall("Connection", ()))
    )


def trace_id_in(headers: CIMultiDictProxy[str]) -> str:
    """Return the caller's trace id; empty without exactly one valid `traceparent`."""
    values = headers.getall("traceparent", ())
    found = len(values) == 1 and _TRACEPARENT.fullmatch(values[0].strip(" \t"))
    return found[1] if found else ""


def request_head(
    request: web.BaseRequest,
    target: Target,
    instance: Instance,
    *,
    has_stream: bool,
    replaced: Mapping[str, str] | None = None,
) -> bytes:
    """Return the request line and headers to send to an instance.

    ``has_stream`` means that the body has not been read yet. An empty value in
    ``replaced`` removes that header.
    """
    headers, host = request.headers, host_header(instance.netloc)
    if target.has_port:
        host = headers.get("Host", host)
    head = _raw(f"{request.method} {target.path} HTTP/1.1\r\nHost: {host}\r\n")
    dropped = _dropped(_NOT_IN_REQUESTS, headers.getall("Connection", ()))
    if "Expect" in headers and not has_stream:
        dropped |= {b"expect"}
    if replaced:
        dropped |= {_raw(name.lower()) for name in replaced}
        head += _raw("".join(f"{k}: {v}\r\n" for k, v in replaced.items() if v))
    if is_websocket(request):
        head += UPGRADE
        # Many servers accept a WebSocket only if its `Origin` matches their `Host`.
        if headers.get("Origin") == f"http://{headers.get('Host')}":
            dropped |= {b"origin"}
            head += _raw(f"Origin: {instance.scheme}://{host}\r\n")
    return head + unhidden(_lines(request.raw_headers, dropped)) + b"\r\n"


def answer_head(
    answer: RawResponseMessage,
    request: web.BaseRequest,
    target: Target,
    instance: Instance,
    *,
    rewrites_cookies: bool,
) -> bytes:
    """Return the status line and headers for the caller.

    Transfer-Encoding, Connection and the final empty line are left to the relay.
    """
    head = _raw(f"HTTP/1.1 {answer.code} {answer.reason}\r\n")
    dropped = _dropped(_NOT_IN_ANSWERS, answer.headers.getall("Connection", ()))
    if location := answer.headers.get("Location"):
        dropped |= {b"location"}
        location = _through_proxy(location, request.host, target.prefix, instance)
        if target.has_port and instance.scheme == "https" and not is_forwarded(request):
            # The instance builds the URL from the caller's `Host` and its own scheme,
            # https. But the proxy's port speaks http, so change the scheme.
            own = rf"^https(?=://{re.escape(request.host)}([/?#]|$))"
            location = re.sub(own, "http", location)
        head += _raw(f"Location: {location}\r\n")
    headers: Iterable[tuple[bytes, bytes]] = answer.raw_headers
    if rewrites_cookies and "Set-Cookie" in answer.headers:
        # Do not add a prefix that contains a tag (`;tag=`), as a cookie's path cannot
        # contain a semicolon.
        if target.prefix and ";" not in target.prefix:
            headers = _with_cookie_prefix(headers, _raw(target.prefix), request)
        if instance.scheme == "https" and not _keeps_secure(request):
            headers = _without_secure(headers)
    return head + _lines(headers, dropped)


def request_lines(message: RawRequestMessage) -> bytes:
    """Return the header lines to relay on the fast path.

    Unlike ``request_head``, this only drops headers and adds none. The result has no
    request line and no `Host`.
    """
    dropped = _dropped(_NOT_IN_REQUESTS, message.headers.getall("Connection", ()))
    return _lines(message.raw_headers, dropped)


def response_lines(answer: RawResponseMessage) -> bytes:
    """Like ``answer_head``, for a response without a redirect or a cookie."""
    dropped = _dropped(_NOT_IN_ANSWERS, answer.headers.getall("Connection", ()))
    head = _raw(f"HTTP/1.1 {answer.code} {answer.reason}\r\n")
    return head + _lines(answer.raw_headers, dropped)


def codings(answer: RawResponseMessage) -> bytes:
    """Return the transfer codings other than chunked, each followed by a comma.

    The proxy does not decode these codings, so it must declare them to the caller.
    """
    words = _raw(answer.headers.get("Transfer-Encoding", "")).lower().split(b",")
    undone = b"", b"chunked", b"identity"
    return b"".join([word + b", " for word in words if word.strip() not in undone])


def _with_cookie_prefix(
    headers: Iterable[tuple[bytes, bytes]], prefix: bytes, request: web.BaseRequest
) -> Iterator[tuple[bytes, bytes]]:
    """Add the service's path prefix to each cookie's `Path`, unless that is needless.

    A path of `/`, or one that equals the prefix, already covers the whole service.
    """
    for name, value in headers:
        found = name.lower() == b"set-cookie" and _COOKIE_PATH.match(value)
        if found and found[2].rstrip(b"/ \t") not in (b"", prefix):
            yield name, found[1] + prefix + found[2] + found[3]
            # The cookie's original path may already be right, so in two cases we send
            # the original cookie as well. Either that path already begins with the
            # prefix, or the request may have come through another server, which may
            # hide the prefix from the client.
            if not (found[2].startswith(prefix + b"/") or _may_be_relayed(request)):
                continue
        yield name, value


def _without_secure(
    headers: Iterable[tuple[bytes, bytes]],
) -> Iterator[tuple[bytes, bytes]]:
    """Remove `Secure` from cookies, so that the caller sends them to our http port.

    A cookie that is invalid without `Secure` is sent twice: first unchanged, then
    without `Secure`. A strict client keeps the first cookie and refuses the second. Any
    other client replaces the first with the second.
    """
    for name, value in headers:
        plain = _SECURE.sub(b"", value) if name.lower() == b"set-cookie" else value
        if plain != value and _NEEDS_SECURE.match(value):
            yield name, value
        yield name, plain


def _may_be_relayed(request: web.BaseRequest) -> bool:
    """True if the request may have come through another server, such as nginx.

    A forwarding header is one sign of that. But nginx adds no such header by default,
    so we accept two more signs: the request uses HTTP/1.0, or it has a browser's
    User-Agent.
    """
    is_browser = request.headers.get("User-Agent", "").startswith("Mozilla/")
    return is_browser or request.version < (1, 1) or is_forwarded(request)


def _keeps_secure(request: web.BaseRequest) -> bool:
    has_hint = any(name in request.headers for name in _FORWARDING_HINTS)
    return has_hint or _may_be_relayed(request)


def _through_proxy(location: str, host: str, prefix: str, instance: Instance) -> str:
    """Make a redirect go through the proxy if it points to the instance itself."""
    found = _URL.fullmatch(location)
    assert found is not None
    scheme, at, path = found.groups()
    if at is None:
        return prefix + path if path.startswith("/") else location
    usual_port = ":443" if instance.scheme == "https" else ":80"
    own = host_header(instance.netloc).removesuffix(usual_port)
    is_same_scheme = not scheme or scheme.lower() == f"{instance.scheme}:"
    if is_same_scheme and at.lower().removesuffix(usual_port) == own:
        return f"http://{host}{prefix}{path}"
    return location


def _dropped(always: frozenset[bytes], connection: Iterable[str]) -> frozenset[bytes]:
    return always | (_words(connection) - _FRAMING) if connection else always


def _words(values: Iterable[str]) -> set[bytes]:
    return {word.strip() for word in _raw(",".join(values)).lower().split(b",")}


def _lines(headers: Iterable[tuple[bytes, bytes]], dropped: frozenset[bytes]) -> bytes:
    kept = [b"%b: %b\r\n" % line for line in headers if line[0].lower() not in dropped]
    return b"".join(kept)


def _raw(text: str) -> bytes:
    return text.encode("utf-8", "surrogateescape")
