"""What an HTTP check sends, and what it sends next after a redirect. No I/O.

A plain check follows a few redirects on its own host and port. A named check may name
any host itself, and comes from programs that expect redirects to be followed as a
browser does. So it also follows them to other places, but its headers and its body may
hold secrets and stay behind.

A request may call its host by an alias, such as localhost. The alias is sent as Host
and as the server name of TLS, and a redirect to the alias stays at that host.
"""

import ipaddress
from dataclasses import dataclass, replace

from yarl import URL

from registry.budgets.cache import Cache
from registry.health.probes.resolver import NUMBER_MARK
from registry.model import PROBE_HEADER, WRITTEN_AS
from registry.names.addresses import host_port
from registry.ports import ProbeTarget

USER_AGENT = "service-registry-health-check"
MAX_REDIRECTS = 3
MAX_REDIRECTS_OF_NAMED = 10
REDIRECTS = frozenset({301, 302, 303, 307, 308})
# The others are followed with a GET.
_KEEP_THE_METHOD = frozenset({307, 308})
_HEADERS = (("User-Agent", USER_AGENT), ("Accept", "*/*"), (PROBE_HEADER, "1"))
# They describe the message, so only the library can get them right.
_FRAMING = frozenset({"content-length", "transfer-encoding"})
_ELSEWHERE = "redirect to another host"


class NotFollowed(Exception):
    """A redirect ends the probe. Its text is the cause."""


@dataclass(frozen=True, slots=True, repr=False)
class Request:
    """One request of a probe. It has no ``repr``, as it may hold secrets."""

    url: URL
    headers: tuple[tuple[str, str], ...]
    method: str = "GET"
    body: bytes = b""
    # The name in the certificate, if it is not the host.
    server_name: str = ""
    alias: str = ""

    @property
    def sent_headers(self) -> tuple[tuple[str, str], ...]:
        if not self.alias:
            return self.headers
        host = host_port(self.alias, self.url.port or 0)
        if self.url.is_default_port():
            host = host.rpartition(":")[0]
        return (("Host", host), *[h for h in self.headers if h[0].lower() != "host"])

    @property
    def may_be_repeated(self) -> bool:
        """True if it changes nothing at the target."""
        return self.method in ("GET", "HEAD")


def first_request(target: ProbeTarget, alias: str = "") -> Request:
    """Return the request with which a probe begins."""
    url = _url(target.host, target.port, target.path)
    headers: tuple[tuple[str, str], ...] = _HEADERS
    if number := _number(target.host):
        headers = (*headers, ("Host", f"{number}:{target.port}"))
    check = target.check
    if check is None:
        return Request(url, headers)
    mark = (PROBE_HEADER, WRITTEN_AS + check.alias)
    own = [h for h in check.headers if h[0].lower() not in _FRAMING and h != mark]
    replaced = {name.lower() for name, _ in own}
    headers = (*[pair for pair in headers if pair[0].lower() not in replaced], *own)
    method = check.method.upper() or "GET"
    return Request(url, headers, method, check.body.encode(), check.server_name, alias)


def redirected(
    request: Request, status: int, location: str, *, may_leave: bool
) -> Request:
    """Return the request that follows a redirect, or raise NotFollowed.

    The caller must apply the network rules if its host is another one.
    """
    bad_location = NotFollowed(f"{status} with a bad Location")
    try:
        url = request.url.join(URL(location))
    except ValueError:
        raise bad_location from None
    if not location or url.scheme not in ("http", "https") or not url.raw_host:
        raise bad_location
    host, former_host = url.raw_host, request.url.raw_host or ""
    if host.lower() == request.alias:
        url, host = url.with_host(former_host), former_host
    if status not in _KEEP_THE_METHOD:
        method = "HEAD" if request.method == "HEAD" else "GET"
        request = replace(request, method=method, body=b"")
    is_same_host = host.lower() == former_host.lower()
    is_same_place = is_same_host and url.port == request.url.port
    if url.user or not (is_same_place or may_leave):
        raise NotFollowed(_ELSEWHERE)
    if is_same_place and (url.scheme == request.url.scheme or not may_leave):
        return replace(request, url=url)
    if request.body or not request.may_be_repeated:
        raise NotFollowed(_ELSEWHERE)
    if _is_old_form_of_address(host):
        raise bad_location
    if is_same_host:
        return replace(request, url=url, headers=_HEADERS)
    return Request(url, _HEADERS, request.method)


def _is_old_form_of_address(host: str) -> bool:
    """True for the likes of 127.1, which would get past resolver and network rules."""
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return ":" in host or host.replace(".", "").isdigit()
    return False


def _number(host: str) -> str:
    """Return a name of digits alone without its final dot, '' for others."""
    bare = host.removesuffix(".")
    return bare if bare.isdigit() else ""


_urls: Cache[tuple[str, int, str], URL] = Cache(16 * 1024**2, overhead=850)


def _url(host: str, port: int, path: str) -> URL:
    if (url := _urls.get(key := (host, port, path))) is None:
        _urls.put(key, url := _new_url(*key), 2 * len(path))
    return url


def _new_url(host: str, port: int, path: str) -> URL:
    """Return the URL to ask. If ``path`` is a URL, its host and port are ignored."""
    named = f"[{host}]" if ":" in host and not host.startswith("[") else host
    if number := _number(host):
        named = f"{number}{NUMBER_MARK}"
    if not path.startswith("/"):
        given = URL(path, encoded=True)
        tail = given.raw_path_qs or "/"
        return URL(f"{given.scheme}://{named}:{port}{tail}", encoded=True)
    return URL(f"http://{named}:{port}{path}", encoded=True)
