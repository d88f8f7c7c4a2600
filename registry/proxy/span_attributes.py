"""Builds span attributes by OpenTelemetry's semantic conventions for HTTP. No I/O."""

import re

from aiohttp import web

from registry.client.calling.calls import Call
from registry.support.names.addresses import split_host_port
from registry.telemetry.log_format import safe_text

Attributes = dict[str, str | int]

KNOWN_METHODS = "CONNECT,DELETE,GET,HEAD,OPTIONS,PATCH,POST,PUT,QUERY,TRACE"
MAX_TEXT_CHARS = 1_024
# Matches a query parameter. A parameter without a value may itself be a token, so its
# name is redacted.
_PARAMETER = re.compile(r"([^&=]+=(?=[^&=]))?[^&]+")


def of_method(method: str, known: list[str]) -> Attributes:
    """Return the attributes for an HTTP method, for both server and client spans."""
    if method in known:
        return {"http.request.method": method}
    original = safe_text(method, 32)
    return {"http.request.method": "_OTHER", "http.request.method_original": original}


def of_request(request: web.BaseRequest, path: str) -> Attributes:
    """Return the attributes of the server span, except for the method."""
    is_https = _original(request, "proto").lower() == "https"
    host = _original(request, "host") or request.headers.get("Host", "")
    host = host.rpartition("@")[2]
    host, port = split_host_port(host) or (host, 443 if is_https else 80)
    peer, peer_port = (request.get_extra_info("peername") or ("", 0))[:2]
    client = _original(request, "for") or peer
    if client.count(":") == 1 or "]:" in client:
        client = client.rpartition(":")[0]
    attributes: Attributes = {
        "url.scheme": "https" if is_https else "http",
        "url.path": _text(path),
        "url.query": _redacted(request.rel_url.raw_query_string),
        "server.address": _text(host.strip("[]")),
        "server.port": port if host else 0,
        "client.address": _text(client.strip("[]")),
        "network.peer.address": peer,
        "network.peer.port": peer_port,
        "network.protocol.version": "{}.{}".format(*request.version),
        "user_agent.original": _text(request.headers.get("User-Agent", "")),
    }
    return {name: value for name, value in attributes.items() if value}


def of_try(call: Call, resend_count: int) -> Attributes:
    """Return the HTTP attributes that the library's span for a try lacks."""
    path, mark, query = call.path.partition("#")[0].partition("?")
    origin = f"{call.instance.scheme}://{call.instance.netloc}"
    return {
        "url.full": origin + _text(path) + mark + _redacted(query),
        "network.protocol.version": "1.1",
        **({"http.request.resend_count": resend_count} if resend_count else {}),
    }


def _original(request: web.BaseRequest, name: str) -> str:
    """Return a field of Forwarded or X-Forwarded-*, or "" if there is none."""
    if request.forwarded and name in request.forwarded[0]:
        return request.forwarded[0][name]
    return request.headers.get(f"X-Forwarded-{name}", "").partition(",")[0].strip()


def _redacted(query: str) -> str:
    """Redact all values in a query, as the proxy cannot know which are secret."""
    return _text(_PARAMETER.sub(r"\1REDACTED", query))


def _text(text: str) -> str:
    return safe_text(text, MAX_TEXT_CHARS)
