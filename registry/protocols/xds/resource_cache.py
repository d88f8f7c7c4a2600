"""The resources of all services, each built once per change and shared by all clients.

A resource is cached with a version stamp of its inputs, and is rebuilt by the first
read that finds a different stamp. A heartbeat changes no stamp.

Every valid service name gets a resource, even if no such service exists; its list of
endpoints is then empty. Otherwise gRPC would wait 15 s for the resource, and Envoy
would not finish starting.
"""

import asyncio
from collections.abc import Hashable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from hashlib import sha256
from itertools import chain, count

from registry.http.access.grants import EVERY
from registry.limits.budgets.cache import Cache
from registry.protocols.frontend import Context
from registry.protocols.schemes import app_protocol_of
from registry.protocols.spellings import absent
from registry.protocols.xds import clusters, routes, tls
from registry.protocols.xds.changes import Changes, OnChange
from registry.protocols.xds.endpoints import Endpoints
from registry.protocols.xds.resources import (
    ALL_ROUTES,
    ANY_CALLER,
    END,
    VERSION_CHARS,
    Client,
    ClientContext,
    Listing,
    Resource,
    ResourceType,
    encoded,
)
from registry.protocols.xds.subsets import (
    WEBSOCKET,
    is_cluster_name,
    is_subset,
    service_in,
    subset_clusters,
)
from registry.state.catalog.instances.name_claims import PORT
from registry.state.catalog.outages.callers import EVERYTHING
from registry.state.catalog.policies.policy import Policy
from registry.support.names.remote_names import is_remote

# Beyond this size, the least recently read resources are evicted. They are rebuilt when
# needed.
MAX_CACHED_BYTES = 64 * 1024**2
_ENTRY_BYTES = 600
_PIECE_VIRTUAL_HOSTS = 20


# The part of a cache key that depends on the caller. For endpoints: its zone and
# ``has_opted_in``. For routes: its ``Listing``. For clusters: its REST cluster,
# ``has_opted_in``, and whether it has a zone, is a gateway, and passes HTTP/2.
_Detail = tuple[str | bool, ...] | Listing | None
_Key = tuple[ResourceType, str, Client, _Detail]


@dataclass(frozen=True, slots=True)
class _CachedResource:
    resource: Resource | None
    stamp: Hashable
    # The value of the cache's counter when this resource's build began.
    begun: int


class ResourceCache:
    """Builds and caches xDS resources. It is idle until the first request.

    The calling code must check that this replica may serve reads (invariant I10 in
    docs/internals/architecture.md), and that the client has permission.
    """

    def __init__(self, context: Context, max_bytes: int = MAX_CACHED_BYTES) -> None:
        self._catalog = context.catalog
        self._hosts = context.hosts
        self._defaults = context.config.load_balancing
        self.lane = context.pacer.lane("xDS")
        # Callbacks that are told about changes, at most once per iteration of the event
        # loop. The argument is the set of services whose resources may have changed, or
        # None for all services. The set also contains ``EVERY`` if something that spans
        # all services may have changed: the result of ``names``, or the route
        # configuration ``ALL_ROUTES``.
        self.on_change: list[OnChange] = []
        self._changes = Changes(context, self._notify)
        self.former = self._changes.former
        self._endpoints = Endpoints(
            context.catalog,
            context.hosts,
            self.former,
            self.lane,
            self._defaults.strategy,
        )
        self._entries: Cache[_Key, _CachedResource] = Cache(
            max_bytes, overhead=_ENTRY_BYTES, keeps_newest=True
        )
        self._building: dict[_Key, asyncio.Event] = {}
        self._counter = count()
        # Caches the result of ``names`` for each kind of client (``Listing``). A value
        # is (version, names of all clusters). It is valid while its version equals
        # ``Changes.outline``, which rises when the set of clusters changes.
        self._clusters: dict[Listing, tuple[int, Sequence[str]]] = {}
        context.listen(self.former)
        context.listen(self._changes)

    async def run(self) -> None:
        """Follow the catalog, until cancelled."""
        await self._changes.run()

    def service_of(self, kind: ResourceType, name: str) -> str:
        """Return the service that a resource belongs to, or ``EVERY`` for all services.

        A client needs permission for that service to get the resource.

        For a listener, the result can change when services are added or removed,
        because a name such as ``Shop`` or ``shop:80`` may then lead to another service.
        """
        if kind is ResourceType.LISTENER:
            return self._changes.service_at(name)
        return (
            EVERY
            if (kind, name) == (ResourceType.ROUTE, ALL_ROUTES)
            else service_in(name)
        )

    def called(self, kind: ResourceType, names: Iterable[str]) -> Iterator[str]:
        """Yield the services that the subscriber of these resources calls."""
        for name in names:
            service = self.service_of(kind, name)
            if (kind, name) == (ResourceType.ROUTE, ALL_ROUTES):
                yield EVERYTHING
            elif kind is ResourceType.LISTENER and not self._catalog.counts(service)[0]:
                yield from absent(self._catalog, service, lambda _: True)
            elif is_cluster_name(service if kind is ResourceType.LISTENER else name):
                yield service

    def has_stable_names(self, client: Client, caller: ClientContext) -> bool:
        """True if this client gets stable cluster names instead of positional ones.

        A stable name, such as ``shop/1.0/v2,v1``, keeps its meaning when the policy
        changes. See ``subsets``.
        """
        return self.former.allows_stable_names and _takes_stable_names(client, caller)

    def listing_for(self, client: Client, caller: ClientContext) -> Listing:
        """Return the client's properties that affect its wildcards and routes."""
        return Listing(
            self.has_stable_names(client, caller),
            caller.wants_remote_services,
            caller.has_opted_in,
            caller.wants_sticky_splits,
        )

    async def names(
        self, kind: ResourceType, client: Client, caller: ClientContext = ANY_CALLER
    ) -> Sequence[str]:
        """Return the resource names that a wildcard subscription covers.

        These are the clusters of all services that have an instance or a policy.
        """
        await self._changes.use()
        if kind in (ResourceType.LISTENER, ResourceType.ROUTE):
            return ()
        outline, listing = self._changes.outline, self.listing_for(client, caller)
        known, is_stable = self._clusters.get(listing), listing.has_stable_names
        if known is None or known[0] != outline:
            names: list[str] = self._services(listing)
            async for service in self.lane.paced(self._catalog.policies.names()):
                policy = self._catalog.policies.in_force(service)
                names += subset_clusters(service, policy, is_stable=is_stable)
            known = self._clusters[listing] = (outline, tuple(names))
        return known[1]

    async def former_clusters(self, client: Client, caller: ClientContext) -> list[str]:
        """Return the clusters used by routes that were replaced a few seconds ago."""
        names: list[str] = []
        async for each in self.lane.paced(self.former.all_recent()):
            is_stable = each.had_stable_names and _takes_stable_names(client, caller)
            names += subset_clusters(each.service, each.policy, is_stable=is_stable)
        return names

    def former_grpc_routes(self, service: str, index: int) -> Resource | None:
        """Return the routes that a gRPC client got at ``index``.

        Return None if those routes are still current, or are not known.
        """
        if (former := self.former.in_force_at(service, index)) is None:
            return None
        return self._routes(
            service, former.policy, Client.GRPC, Listing(former.had_stable_names)
        )

    async def get(
        self,
        kind: ResourceType,
        name: str,
        client: Client,
        caller: ClientContext = ANY_CALLER,
    ) -> Resource | None:
        """Return a resource. It is the same object while its content is unchanged.

        Return None if no resource can have this name, or if no address of its instances
        is known yet. This may wait for the first DNS lookup of a host name.
        """
        await self._changes.use()
        await self.lane.pause()
        detail: dict[ResourceType, _Detail] = {
            ResourceType.ROUTE: self.listing_for(client, caller),
            ResourceType.ENDPOINTS: (caller.zone, caller.has_opted_in),
            ResourceType.CLUSTER: (
                caller.rest_cluster,
                caller.has_opted_in,
                bool(caller.zone),
                caller.is_gateway,
                caller.passes_http2,
            ),
        }
        key = (kind, name, client, detail.get(kind))
        if self._entries.get(key) is None and not _can_exist(kind, name, client):
            return None
        asked = next(self._counter)
        while True:
            stamp, entry = self._stamp(kind, name), self._entries.get(key)
            # Also accept a resource whose build began after this call, even if it is
            # already outdated. Otherwise a service that changes all the time would keep
            # us waiting.
            if entry is not None and (entry.stamp == stamp or entry.begun > asked):
                self._entries.touch(key)
                return entry.resource
            if key not in self._building:
                return await self._renew(key, stamp, caller)
            await self._building[key].wait()

    def _notify(self, services: set[str] | None) -> None:
        for notify in self.on_change:
            notify(services)

    def _services(self, listing: Listing) -> list[str]:
        catalog = self._catalog
        with_policy = catalog.policies.names()
        away = [name for name in with_policy if not catalog.counts(name)[0]]
        remote_names = catalog.instances.remote_names
        remote = remote_names.all() if listing.has_remote_services else ()
        return sorted([*catalog.names(), *away, *remote])

    def _stamp(self, kind: ResourceType, name: str) -> Hashable:
        service = self.service_of(kind, name)
        if kind is ResourceType.LISTENER:
            return service
        if service == EVERY:
            return self._changes.outline
        if kind in (ResourceType.CLUSTER, ResourceType.ENDPOINTS):
            failover = self._catalog.policies.in_force(service).failover
            # The stamp depends on the set of addresses that failovers must avoid. Use a
            # hash of that set, so that old stamps in the cache do not keep old sets in
            # memory.
            vacated = hash(self._catalog.vacated(service)) if failover else 0
            return vacated, *map(self._changes.stamp, (service, *failover))
        return self._changes.stamp(service)

    async def _renew(
        self, key: _Key, stamp: Hashable, caller: ClientContext
    ) -> Resource | None:
        begun, entry = next(self._counter), self._entries.get(key)
        former = None if entry is None else entry.resource
        self._building[key] = asyncio.Event()
        try:
            resource = await self._build(key, caller, is_first=former is None)
        finally:
            self._building.pop(key).set()
        if resource == former:
            resource = former
        size = sum(map(len, resource.pieces if resource else ()))
        self._entries.put(key, _CachedResource(resource, stamp, begun), size)
        return resource

    async def _build(
        self, key: _Key, caller: ClientContext, *, is_first: bool
    ) -> Resource | None:
        kind, name, client, detail = key
        service = self.service_of(kind, name)
        if kind is ResourceType.ENDPOINTS:
            return await self._build_endpoints(name, client, caller, is_first=is_first)
        if kind is ResourceType.LISTENER:
            return Resource.of(name, routes.listener(name, service))
        policy = self._catalog.policies.in_force(service)
        if isinstance(detail, Listing):
            if service == EVERY:
                return await self._build_all_routes(client, detail)
            return self._routes(service, policy, client, detail)
        views = [*filter(None, map(self._catalog.service, (service, *policy.failover)))]
        groups = [tuple(view.every()) for view in views if client is Client.ENVOY]
        # While a service has no instance, the instances of its failover take the calls.
        called = groups[0] if groups else ()
        own = called if caller.has_opted_in and caller.zone else ()
        first = next((one for view in views for one in view.listed), None)
        protocols = {
            app_protocol_of(one.registration) async for one in self.lane.paced(called)
        }
        document = clusters.cluster(
            name.removesuffix(WEBSOCKET),
            policy,
            self._defaults,
            client,
            caller,
            protocols=protocols,
            spans_zones=len({one.registration.zone for one in own}) > 1,
            is_remote=bool(first and first.registration.datacenter),
        )
        if name.endswith(WEBSOCKET):
            document = clusters.for_websockets(document)
        if caller.has_opted_in:
            document |= await tls.tls_options(self.lane.paced(chain(*groups)))
        return Resource.of(name, document)

    async def _build_endpoints(
        self, name: str, client: Client, caller: ClientContext, *, is_first: bool
    ) -> Resource | None:
        cluster = name.removesuffix(WEBSOCKET)
        priorities = await self._endpoints.priorities(cluster, caller)
        hosts = [
            self._hosts.name_of(each.registration.host, each.registration.datacenter)
            async for part in self.lane.paced(chain.from_iterable(priorities))
            for each in part.instances
        ]
        # Wait for DNS only on the first build, or if no host has an address yet.
        # Otherwise the lookup of a new host would delay the update that removes a
        # failed instance.
        if is_first or not any(map(self._hosts.of, hosts)):
            await self._hosts.first_lookups(hosts)
        document = await self._endpoints.document(name, priorities, client, caller)
        is_empty = not document["endpoints"]
        if is_first and is_empty and any(self._hosts.of(h) is None for h in hosts):
            # Send nothing, so that the client keeps the endpoints that it may have got
            # from another replica.
            return None
        await self.lane.pause()
        return Resource.of(name, document)

    async def _build_all_routes(self, client: Client, listing: Listing) -> Resource:
        """Build the routes of all services, in slices: they may take many megabytes."""
        first = routes.route_configuration(ALL_ROUTES, [routes.UNKNOWN_HOST])
        pieces = [encoded(first).removesuffix(END)]
        digest = sha256(pieces[0])
        taken: set[str] = set()
        routed: set[str] = set()
        strategy = self._defaults.strategy
        # Envoy ignores letter case in the Host header, so only one spelling of a name
        # can have a route. Reverse order makes the lower-case spelling win.
        services = self._services(listing)[::-1]
        async for part in self.lane.slices(services, _PIECE_VIRTUAL_HOSTS):
            some = []
            for service in part:
                if (domain := service.lower()) not in taken:
                    taken.add(domain)
                    domains = [domain, f"{domain}:*"]
                    holder = self._changes.holder_of(service)
                    policy = self._catalog.policies.in_force(holder)
                    host = routes.virtual_host(
                        holder, domains, policy, strategy, client, listing
                    )
                    some.append(host)
            if some:
                routed |= routes.clusters_in(some)
                pieces.append(b"," + encoded(some)[1:-1])
                digest.update(pieces[-1])
        version = digest.hexdigest()[:VERSION_CHARS]
        return Resource(ALL_ROUTES, version, (*pieces, END), frozenset(routed))

    def _routes(
        self, service: str, policy: Policy, client: Client, listing: Listing
    ) -> Resource:
        host = routes.virtual_host(
            service, ["*"], policy, self._defaults.strategy, client, listing
        )
        resource = Resource.of(service, routes.route_configuration(service, [host]))
        # Record which clusters these routes need. A wildcard subscription keeps those
        # clusters for as long as the client has the routes. Leave out the main cluster
        # of a local service, such as `shop`, because that cluster should disappear
        # together with the service.
        needed = [c for c in routes.clusters_in([host]) if is_subset(c) or is_remote(c)]
        return replace(resource, clusters=frozenset(needed))


def _takes_stable_names(client: Client, caller: ClientContext) -> bool:
    """True if a client accepts stable cluster names.

    An Envoy must opt in, because its own configuration may refer to positional names
    such as ``shop/0``.
    """
    return client is Client.GRPC or caller.wants_stable_names


def _can_exist(kind: ResourceType, name: str, client: Client) -> bool:
    if kind in (ResourceType.CLUSTER, ResourceType.ENDPOINTS):
        return is_cluster_name(name)
    if kind is ResourceType.LISTENER and client is Client.ENVOY:
        return False
    if kind is ResourceType.ROUTE and name == ALL_ROUTES:
        return True
    if kind is ResourceType.LISTENER and is_remote(name):
        # A listener's name may end with a port, as in `shop@west:80`. Remove the port
        # before we validate the name. This is needed only for a service of another
        # datacenter, because a local name such as `shop:80` is valid as it is.
        name = PORT.sub("", name)
    return "/" not in name and is_cluster_name(name)
