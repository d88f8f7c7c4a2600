"""Records which services Consul's clients look up, and so are likely to call.

Traefik, Fabio and some templates list all services, and then read each of them. For
such a client, we record "fetches everything" instead of each name. Otherwise the client
would seem to ask for a missing service whenever a short-lived job starts or ends.

But listing all services is not enough to recognize such a client. Every Spring
application also watches that list, although it calls only a few services. So we record
"fetches everything" only if the client's User-Agent is that of a Go program
(``_GO_AGENTS``). If a client sends its name in CALLER_HEADER, we record only the
services that it reads, whatever its User-Agent is.
"""

from collections.abc import Iterable
from functools import partial
from math import inf

from registry.http.callers import CALLER_HEADER, note
from registry.http.request import Request
from registry.limits.budgets.cache import Cache
from registry.protocols.consul.reading import queries
from registry.protocols.consul.reading.queries import Query
from registry.protocols.consul.reading.query_cache import UNUSED_S, CoveredServices
from registry.protocols.frontend import Context
from registry.protocols.spellings import absent
from registry.routing.callers.lookups import BY_CONSUL, UNMATCHED, with_tags
from registry.state.catalog.outages.callers import EVERYTHING
from registry.support.names.remote_names import is_remote

MAX_FOLLOWERS = 10_000
_GO_AGENTS = ("Go-http-client", "consul-template", "Consul Template")
# Consul lists its own servers under this name. Tools ask for it to test a connection.
_SERVERS = "consul"

_Caller = tuple[str, str, str]


class Callers:
    def __init__(self, context: Context, covered: CoveredServices) -> None:
        self._context = context
        self._covered = covered
        # For each client, the time until which it counts as watching all services.
        self._followers: Cache[_Caller, float] = Cache(MAX_FOLLOWERS, unit_bytes=0)

    def note(self, request: Request, way: str, query: Query, *, is_miss: bool) -> None:
        """Record a read, unless it cannot lead to a call to one of our services.

        Reads of nodes, of a service's checks and of other datacenters are ignored.
        """
        if query.is_remote or is_remote(query.service):
            return
        lookups, listing = self._context.lookups, query.listing
        way += BY_CONSUL
        if is_miss:
            way += UNMATCHED
        elif query.tags:
            way = with_tags(way, query.tags)
        is_go = request.headers.get("User-Agent", "").startswith(_GO_AGENTS)
        is_go = is_go and CALLER_HEADER not in request.headers
        if query.service and listing is not queries.CHECKS:
            note(lookups, request, way, partial(self._named, query, is_go))
        elif (
            is_go
            and not query.node
            and listing in (queries.SERVICES, queries.ALL_CHECKS)
        ):
            note(lookups, request, way, self._follow)

    def _follow(self, caller: _Caller) -> Iterable[str]:
        self._followers.put(caller, self._context.clock.now_s() + UNUSED_S, 1)
        return (EVERYTHING,)

    def _named(self, query: Query, is_go: bool, caller: _Caller) -> Iterable[str]:
        if is_go and self._context.clock.now_s() < self._followers.get(caller, -inf):
            return (EVERYTHING,)
        catalog, name = self._context.catalog, query.service

        def is_answered(service: str) -> bool:
            senior = catalog.senior_of(service)
            is_barred = senior and query.may_see(senior)
            return bool(catalog.counts(service)[0]) and not is_barred

        if is_answered(name):
            return (name,)
        present = [*filter(is_answered, self._covered.of(query) or ())]
        if present or name == _SERVERS:
            return present
        return absent(catalog, name, query.may_see)
