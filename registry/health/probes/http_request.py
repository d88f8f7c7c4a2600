"""What an HTTP check sends, and what it sends next after a redirect. No I/O.

A *plain* check is a registration's single check. It follows a few redirects on its own
host and port. A *named* check is one of a registration's list of checks. It can be
aimed at any host anyway, and the programs that register such checks expect redirects to
be followed as in a browser. So a named check also follows redirects to other hosts and
ports, but does not send its headers or body there, because they may hold secrets.

A request may use an alias for its host, such as localhost. The alias is sent as the
Host header and as the TLS server name. A redirect to the alias goes to the same host as
the request.
"""

import re

import msgspec
from msgspec.structs import replace
from yarl import URL

from registry.health.networks import packed
from registry.model import PROBE_HEADER, WRITTEN_AS, NamedCheck
from registry.ports import ProbeTarget
from registry.support.names.addresses import host_port

USER_AGENT = "service-registry-health-check"
MAX_REDIRECTS = 3
MAX_REDIRECTS_OF_NAMED = 10
REDIRECTS = frozenset({301, 302, 303, 307, 308})
# Redirects that keep the method. All other redirects are followed with a GET.
_KEEP_THE_METHOD = frozenset({307, 308})
_HEADERS = (
    ("User-Agent", USER_AGENT),
    ("Accept", "*/*"),
    (PROBE_HEADER, "1"),
    ("Accept-Encoding", "gzip, deflate"),
)
_HEADER_LINES = "".join(f"{name}: {value}\r\n" for name, value in _HEADERS)
# These headers describe the message's framing, so the client always sets them itself.
_FRAMING = frozenset({"content-length", "transfer-encoding"})
# These methods send no Content-Length if they have no body.
_BODILESS = frozenset({"GET", "HEAD", "OPTIONS", "TRACE"})
_DEFAULT_PORTS = {"http": ":80", "https": ":443"}
# The scheme, path and query of a URL or a path.
_PARTS = re.compile(r"(?:(\w+)://[^/?#]*)?([^?#]*)(\?[^#]+)?")
_CONTROL = re.compile(r"[\x00-\x08\x0a-\x1f\x7f]")
_ELSEWHERE = "redirect to another host"


class NotSent(Exception):
    """Raised if a request cannot be sent, which ends the probe.

    The exception's message is the cause of the probe's failure.
    """


class Request(msgspec.Struct, frozen=True, gc=False):
    """One request of a probe."""

    scheme: str
    # A host name or an IP address. An IPv6 address has no brackets here.
    host: str
    port: int
    # Includes the query string.
    path: str
    # The check's own headers. They replace default headers of the same name.
    headers: tuple[tuple[str, str], ...] = ()
    method: str = "GET"
    body: bytes = b""
    # The name that the server's certificate must have, if it differs from the host.
    server_name: str = ""
    alias: str = ""

    def __repr__(self) -> str:
        return "Request(...)"  # Show no fields, since they may hold secrets.

    @property
    def place(self) -> tuple[str, str, int]:
        return self.scheme, self.host, self.port

    @property
    def may_be_repeated(self) -> bool:
        """True if the request changes nothing, and so is safe to repeat."""
        return self.method in ("GET", "HEAD")

    def encoded(self, *, keeps_alive: bool) -> bytes:
        """Return the bytes to send. Raises ValueError for a control character."""
        name = self.alias or self.host.rstrip(".")
        host = host_port(name, self.port)
        if not name.isdigit():
            host = host.removesuffix(_DEFAULT_PORTS[self.scheme])
        lines, given, own = _HEADER_LINES, f"{self.method}{self.path}{host}", {}
        if self.headers:
            own = {name.lower(): value for name, value in self.headers}
            host = host if self.alias else own.get("host", host)
            sent = [pair for pair in _HEADERS if pair[0].lower() not in own]
            sent += [pair for pair in self.headers if pair[0].lower() != "host"]
            lines = "".join(f"{name}: {value}\r\n" for name, value in sent)
            given += "".join(map("".join, self.headers))
        if not given.isprintable() and _CONTROL.search(given):
            raise ValueError("control character in a request")
        if self.body or self.method not in _BODILESS:
            lines += f"Content-Length: {len(self.body)}\r\n"
        if not keeps_alive and "connection" not in own:
            lines += "Connection: close\r\n"
        head = f"{self.method} {self.path} HTTP/1.1\r\nHost: {host}\r\n{lines}\r\n"
        return head.encode(errors="ignore") + self.body


def first_request(target: ProbeTarget, alias: str = "") -> Request:
    """Return the request with which a probe begins, or raise NotSent.

    If the target's path is a URL, the host and port in that URL are ignored.
    """
    scheme, path, query = "", target.path, ""
    if not path.startswith("/") or "?" in path or "#" in path:
        scheme, path, query = _PARTS.findall(path)[0]
    scheme, host = scheme.lower() or "http", target.host.strip("[]")
    # Refuse odd numeric hosts such as 127.1. But allow a host of digits alone, which
    # may be the id of a container.
    is_odd = _is_old_form_of_address(host) and not host.removesuffix(".").isdigit()
    if is_odd or scheme not in _DEFAULT_PORTS:
        raise NotSent("not a usable address")
    url = (scheme, host, target.port, (path or "/") + query)
    check = target.check
    if check is None:
        return Request(*url)
    own = _own_headers(check) if check.headers else ()
    method = check.method.upper() or "GET"
    return Request(*url, own, method, check.body.encode(), check.server_name, alias)


def _own_headers(check: NamedCheck) -> tuple[tuple[str, str], ...]:
    """Return the check's own headers to send.

    If several header names differ only in case, the spelling that comes last wins, and
    the headers with other spellings are not sent.
    """
    mark = (PROBE_HEADER, WRITTEN_AS + check.alias)
    own = [h for h in check.headers if h[0].lower() not in _FRAMING and h != mark]
    spellings = {name.lower(): name for name, _ in own}
    return tuple(pair for pair in own if pair[0] == spellings[pair[0].lower()])


def redirected(
    request: Request, status: int, location: str, *, may_leave: bool
) -> Request:
    """Return the request that follows a redirect, or raise NotSent."""
    bad_location = f"{status} with a bad Location"
    former = f"{request.scheme}://{host_port(request.host, request.port)}{request.path}"
    try:
        url = URL(former, encoded=True).join(URL(location))
    except ValueError:
        raise NotSent(bad_location) from None
    if not location or url.scheme not in ("http", "https") or not url.raw_host:
        raise NotSent(bad_location)
    host = request.host if url.raw_host.lower() == request.alias else url.raw_host
    if status not in _KEEP_THE_METHOD:
        method = "HEAD" if request.method == "HEAD" else "GET"
        request = replace(request, method=method, body=b"")
    is_same_host = host.lower() == request.host.lower()
    is_same_place = is_same_host and url.port == request.port
    if url.user or not (is_same_place or may_leave):
        raise NotSent(_ELSEWHERE)
    moved = replace(
        request, scheme=url.scheme, host=host, port=url.port, path=url.raw_path_qs
    )
    if is_same_place and (url.scheme == request.scheme or not may_leave):
        return moved
    if request.body or not request.may_be_repeated:
        raise NotSent(_ELSEWHERE)
    if is_same_host:
        return replace(moved, headers=())
    if _is_old_form_of_address(host):
        raise NotSent(bad_location)
    return replace(moved, headers=(), server_name="", alias="")


def _is_old_form_of_address(host: str) -> bool:
    """True for forms such as 127.1, which programs parse in different ways."""
    return not packed(host) and (":" in host or host.replace(".", "").isdigit())
