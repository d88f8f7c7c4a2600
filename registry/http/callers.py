"""Identifies the caller of a request, and records which services it looks up."""

import re
from collections.abc import Mapping
from typing import Any

from registry.health.leases.batch_delay import IN_A_ROW, Pace, Sender
from registry.http.access.forwarded import named_address
from registry.http.access.gate import LOCAL
from registry.http.guard import is_forwarded, judged_grant
from registry.http.problems import PAGE_HEADER
from registry.http.request import (
    ASKED,
    SENDER,
    PlainRequest,
    Request,
    Services,
    seen_in,
)
from registry.routing.callers.lookups import Lookups, said_name
from registry.routing.callers.naming import Client
from registry.support.names.addresses import is_loopback

CALLER_HEADER = "X-Registry-Caller"
# The user agents of observers: programs such as monitoring tools, which look up
# services but do not depend on them.
_OBSERVER = re.compile(
    r"registry-(?:cli|import|sync)\b|service-registry-health-check|prometheus|vmagent"
    r"|vm_promscrape|grafana|alloy/|otelcol|telegraf|datadog|zabbix|check_http"
    r"|blackbox.exporter|uptime-kuma|kube-probe|consul health check",
    re.IGNORECASE,
).match


def said_in(headers: Mapping[str, str]) -> str | None:
    """Return the name that a client gives itself, or "" if it gives none.

    Returns None if the client is an observer, such as a monitoring tool or the console.
    A client that gives the name "-" also counts as an observer.
    """
    if said := headers.get(CALLER_HEADER):
        return said_name(said)
    is_observer = PAGE_HEADER in headers or _OBSERVER(headers.get("User-Agent", ""))
    return None if is_observer else ""


def origin_in(headers: Mapping[str, str]) -> str | None:
    """Return the address of a client whose request came through a proxy.

    The proxy names that address in a header. There are two special cases:

    - If the proxy names a loopback address, return None. The client runs on the proxy's
      machine, so the proxy's own address is also the client's.
    - If the proxy names no address, return "". Falling back to the proxy's address
      would wrongly attribute the request to a service on the proxy's machine.
    """
    named = named_address(headers)
    return None if named and is_loopback(named) else named


def client_of(request: Request) -> Client | None:
    """Return the caller's declared name, token name and address.

    Return None for an observer: a client, such as a monitoring tool or the console,
    that looks up services but does not call them. Its lookups are not recorded.
    """
    # The fast path has already extracted these values.
    if type(request) is PlainRequest:
        head = request.sent.head
        said = head.said
        address = request.protocol.remote if head.origin is None else head.origin
    else:
        said, address = said_in(request.headers), address_of(request)
    if said is None:
        return None
    grant = judged_grant(request)
    return said, "" if grant is None or grant is LOCAL else grant.name, address


def address_of(request: Request) -> str:
    """Return the caller's own address; empty if it is not known."""
    origin = origin_in(request.headers) if is_forwarded(request) else None
    return request.remote or "" if origin is None else origin


def sender_of(request: Request, now_s: float) -> Sender:
    """Return the sender of a request that renews a lease, such as a heartbeat."""
    connection: Any = request.protocol
    if (pace := connection.pace) is not None and now_s < pace.busy_until_s:
        return IN_A_ROW
    if type(request) is PlainRequest:
        head = request.sent.head
        address = connection.remote if head.origin is None else head.origin
        is_proxied = head.is_forwarded
    else:
        address, is_proxied = address_of(request), is_forwarded(request)
    if is_proxied:  # A proxy's connection carries the requests of any client.
        pace = Pace()
    elif pace is None:
        pace = connection.pace = Pace()
    sender = request[SENDER] = Sender(address, pace)
    return sender


def note(
    lookups: Lookups, request: Request, way: str, services: Services, name: str = ""
) -> None:
    """Record which services an authorized request looks up.

    The lookup is also stored in the request, so that it can be recorded again later: by
    ``CachedAnswers`` when it serves the same response from its cache, and by
    ``Watchers`` while the request waits for changes.

    ``name`` is the name that the caller gives itself in the request's body.
    """
    if (client := client_of(request)) is None:
        return
    said, token, address = client
    if name and not said:
        if (named := said_name(name)) is None:
            return
        said = named
    asked = (services, way, said, token)
    request[ASKED] = asked, address
    if type(services) is str:
        lookups.note(asked, address)  # type: ignore[arg-type]
    else:
        for seen in seen_in(asked, address):
            lookups.note(*seen)
