"""Lists services and their instances."""

import asyncio
import zlib
from collections.abc import Callable
from functools import partial

from registry.discovery.copies.linked import link_age_ms, source_of
from registry.discovery.reads import EVERY as EVERY_INSTANCE
from registry.discovery.reads import HEALTHY, PLAIN, InstanceFilter
from registry.discovery.watch import Watched
from registry.errors import Overloaded
from registry.http.access.grants import Permission
from registry.http.access.rules import Rule
from registry.http.answers import (
    INDEX_HEADER,
    JSON_TYPE,
    Answer,
    Held,
    Reply,
    Source,
    age_headers,
    body_of,
    is_unchanged,
    read_headers,
    struct_response,
)
from registry.http.callers import note
from registry.http.connections.request_queue import Priority
from registry.http.request import Request
from registry.http.warnings import warn
from registry.http.watchers import HAS_WAITED
from registry.protocols.frontend import Context
from registry.protocols.native import problems, rules
from registry.protocols.native.endpoints import Endpoint, Endpoints
from registry.protocols.native.messages import (
    datacenters,
    options,
    parameters,
)
from registry.protocols.native.messages.permitted import part_headers, part_of
from registry.protocols.native.messages.service_lists import Body, ServiceBodies
from registry.protocols.native.messages.short_lists import ShortList
from registry.routing.callers.lookups import FOUND, READ, UNMATCHED, WATCH, with_tags
from registry.state.catalog.policies.policy import ZoneUse
from registry.state.catalog.records import POSITION_BITS
from registry.wire.instances import Service, Services

POLICY_HEADER = "X-Registry-Policy"
HIDDEN_HEADER = "X-Registry-Hidden"


class ServicesApi(Endpoints):
    """Handlers for lists."""

    subject = "Finding"

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        self._bodies = ServiceBodies(context)
        self._defaults = context.config.load_balancing.defaults.header()

    @Endpoint(
        "GET /services",
        "All services by name. With `index`, it waits for a change",
        rule=Rule(Permission.DISCOVER, rules.listed),
        priority=Priority.COSTLY,
        is_fast=True,
        takes=(*options.OF_ALL, *options.PAGE, *options.CONSISTENCY, *options.BLOCKING),
        answer=Services,
        headers=(datacenters.LINK_AGE_HEADER,),
        refused=problems.WATCH,
    )
    async def services(self, request: Request) -> Answer:
        page, consistency = options.services_options(request.rel_url)
        blocking = options.blocking_options(request.rel_url)
        added = options.datacenters(request.query, partial(warn, request))
        part = part_of(request)
        if blocking and (held := await self._held(request, added or None, blocking)):
            return held
        provenance = await self._context.reach(consistency)
        answer = self._context.discovery.services(
            after=page.after, limit=page.limit, datacenters=added, part=part
        )
        headers = read_headers(self._context.discovery.index, provenance)
        sources = {*datacenters.asked_for(self._context, request, None, added)}
        sources.update(one.failed_over_to or "" for one in answer.services)
        headers |= datacenters.oldest_link(self._context, filter(None, sources))
        return struct_response(answer, headers | part_headers(part))

    @Endpoint(
        "GET /services/{service_name}",
        "The healthy instances of a service. With `index`, it waits for a change",
        rule=rules.READ,
        is_fast=True,
        takes=(
            *options.FILTERS,
            *options.CONSISTENCY,
            *options.BLOCKING,
            options.UNCHANGED,
            options.POLICIES,
        ),
        answer=Service,
        headers=datacenters.LINK_HEADERS,
        refused=problems.WATCH,
    )
    async def service(self, request: Request) -> Answer:
        name, url = parameters.ANY_NAME.read(request), request.rel_url
        wanted, consistency = options.service_options(url)
        blocking = options.blocking_options(url)
        asked = "" if wanted is HEALTHY else await self._lookup_suffix(name, wanted)
        if blocking and (held := await self._held(request, name, blocking)):
            note(self._context.lookups, request, WATCH + asked, name)
            return held
        deadline_s = self._context.deadline_s()
        provenance = await self._context.discovery.reach(
            consistency, deadline_s=deadline_s
        )
        way = WATCH if blocking and blocking.index else READ
        if way == READ and wanted.status is not HEALTHY.status:
            # The client is inspecting the service, not looking for an instance to call.
            way = FOUND + READ
        follows = options.follows_policies(request.headers)
        if (
            follows
            and way == READ
            and self._context.catalog.policies.in_force(name).failover
        ):
            way = FOUND + READ
        note(self._context.lookups, request, way + asked, name)
        index = self._context.discovery.service_index(name)
        headers = self._headers(name, wanted, index, blocking)
        headers |= age_headers(provenance)
        if datacenters.DATACENTER_HEADER in headers:
            datacenters.asked_for(self._context, request, (name,))
        if url.raw_query_string:
            known = self._context.discovery.candidates(name, EVERY_INSTANCE).instances
            options.warn_of_ignored_filters(url.query, known, partial(warn, request))
        # Decide whether the fast path may repeat this response without running the
        # handler. It may not if the client applies policies itself (`follows`). For
        # such a client, the service's failover policy decides whether an empty list is
        # recorded as a failed lookup (see above). So the handler must run for each of
        # its lookups.
        is_cached = (
            consistency is PLAIN and not follows and self._is_cacheable(name, blocking)
        )
        is_cached &= asked != UNMATCHED
        if is_unchanged(request.headers.get("If-None-Match"), headers.get("ETag")):
            short = self._bodies.short_list(name, wanted) if is_cached else None
            source = None if short is None else self._source(name, wanted, short)
            return Reply(304, tuple(headers.items()), b"", source)
        body = self._bodies.at_once(name, wanted)
        body = body or await self._built(name, wanted, deadline_s)
        if body.index != index:
            headers = self._headers(name, wanted, body.index, blocking)
            headers |= age_headers(provenance)
        # Building a large body takes time, and the service may have changed meanwhile.
        # Do not cache a body that is already outdated.
        is_cached &= body.index == self._context.discovery.service_index(name)
        source = self._source(name, wanted, body.short or body) if is_cached else None
        return Reply(200, (*headers.items(), JSON_TYPE), body_of(body.pieces), source)

    async def _lookup_suffix(self, name: str, wanted: InstanceFilter) -> str:
        """Return a text that says what a lookup asks for, for the record of callers.

        The text is appended to the kind of lookup, such as ``READ``. It normally holds
        the tags that the client asks for. But if the service has failed over, and no
        instance fits the client's filter, the text is ``UNMATCHED``.
        """
        catalog = self._context.catalog
        if (wanted.labels or wanted.metadata) and name in catalog.failovers.entries:
            # Ignore the zone unless the policy requires it. A caller that only prefers
            # its own zone asks again without the zone.
            labels, metadata = wanted.labels, wanted.metadata
            if catalog.policies.in_force(name).balancing.zone is not ZoneUse.REQUIRE:
                labels = tuple(one for one in labels if one[0] != "zone")
            needed = InstanceFilter(HEALTHY.status, wanted.tags, labels, metadata)
            if await self._bodies.is_empty(name, needed):
                return UNMATCHED
        return with_tags("", wanted.tags)

    def _is_cacheable(self, name: str, asked: options.Blocking | None) -> bool:
        """True if a read may be cached: its service is known, and it does not block."""
        discovery, watch = self._context.discovery, self._context.watch
        may_wait = asked is not None and not watch.has_changed(name, asked.index)
        return not may_wait and discovery.is_known(name)

    def _source(
        self, name: str, wanted: InstanceFilter, listing: ShortList | Body
    ) -> Source:
        """Return a ``Source``, which tells the fast path how to cache this response.

        With it, the fast path can answer the same read again without running the
        handler. The ``Source`` is tied to the datacenter that the service's instances
        come from. So it stays valid until a failover of the service begins, ends, or
        moves to another datacenter.
        """
        version: Callable[[], int | None]
        if there := source_of(self._context.catalog, name):
            version = partial(self._version_of_copies, name, there)
        else:
            version = partial(self._context.discovery.service_index, name)
        list_now = partial(self._list_now, name, there, wanted, listing)
        return Source((name, wanted), version, list_now, listing.body_at)

    def _version_of_copies(self, name: str, there: str) -> int | None:
        """Return a number that changes whenever the cached response must be rebuilt.

        This is for a service whose instances are copied from the datacenter ``there``.

        Return None, which means "do not reuse the response", while the link to that
        datacenter is out of date. The response then has a header with the age of the
        copies, and that age keeps growing.
        """
        catalog = self._context.catalog
        if link_age_ms(catalog, there, self._context.clock.wall_ms()):
            return None
        return catalog.service_index(name)

    def _list_now(
        self, name: str, there: str, wanted: InstanceFilter, listing: ShortList | Body
    ) -> Reply | None:
        if source_of(self._context.catalog, name) != there:
            return None
        if (text := self._bodies.text_of(name, wanted, listing)) is None:
            return None
        if there and (wanted.labels or wanted.metadata) and text.endswith(b"[]}"):
            return None  # Let the handler record that the filter matched nothing.
        index = self._context.discovery.service_index(name)
        return Reply(
            200, (*self._headers(name, wanted, index).items(), JSON_TYPE), text
        )

    async def _held(
        self, request: Request, name: Watched, asked: options.Blocking
    ) -> Held | None:
        """Decide whether a blocking query must wait for a change.

        Return a ``Held``, which makes the server park the request and call the handler
        again later. Or return None if the handler should respond now.

        Raises the errors of ``Discovery.reach`` and ``Watch.confirm``.
        """
        if HAS_WAITED in request:
            return None
        context, watch = self._context, self._context.watch
        deadline_s = context.deadline_s()
        await context.discovery.reach(PLAIN, deadline_s=deadline_s)
        condition = request.headers.get("If-None-Match", "*")
        own_etag = f'"{context.discovery.cluster_id()[:8]}-'
        if not asked.index:
            return None
        # If the client's ETag is from another cluster, then the index that it sent is
        # from that cluster too, and means nothing here. So respond now instead of
        # waiting.
        if condition != "*" and own_etag not in condition:
            context.new_cluster.note_watcher(request.remote)
            return None
        await watch.confirm(asked.index, deadline_s=deadline_s)
        if watch.has_changed(name, asked.index):
            return None
        if isinstance(name, str) and self._policy_index(name) > asked.index:
            return None
        return Held((watch, name), partial(watch.next_change, name), asked.wait_s)

    def _policy_index(self, name: str) -> int:
        """Return the Raft index at which the service's policy last changed.

        Blocking queries need this in addition to the service's own index. If a service
        has no instances, its own index does not rise when its policy changes.
        """
        return self._context.discovery.policy_position(name) >> POSITION_BITS

    def _headers(
        self,
        name: str,
        wanted: InstanceFilter,
        index: int,
        asked: options.Blocking | None = None,
    ) -> dict[str, str]:
        """Return the response headers for a list of a service's instances.

        ``index`` is the Raft index of the list. ``asked`` holds the options of a
        blocking query, if the request is one.

        One header gives the index that a blocking client sends with its next query. If
        the service has no instances, ``index`` may be 0, or lower than the index that
        the client sent. If we returned ``index``, the client's next queries would
        return immediately, again and again. So in that case we return the client's own
        index.

        We do not repeat the client's index if this replica has never reached it. Such
        an index must come from a previous cluster.
        """
        returned = index
        if asked is not None:
            known = asked.index if asked.index <= self._context.discovery.index else 0
            returned = max(index, known, 1)
            # Raise the returned index so that it covers the last change of the policy
            # too. But do that only if the service has not changed since this list was
            # built. Otherwise the higher index could also cover a change that the list
            # lacks, and the client would miss that change.
            if index == self._context.discovery.service_index(name):
                returned = max(returned, self._policy_index(name))
        headers = {INDEX_HEADER: str(returned), **self._defaults}
        cluster_id = self._context.discovery.cluster_id()
        if cluster_id:
            headers["ETag"] = etag(cluster_id, index, wanted)
        if position := self._context.discovery.policy_position(name):
            headers[POLICY_HEADER] = str(position)
        if self._context.discovery.hides_instances(name):
            headers[HIDDEN_HEADER] = "1"
        return headers | datacenters.link_headers(self._context, name)

    async def _built(
        self, name: str, wanted: InstanceFilter, deadline_s: float
    ) -> Body:
        try:
            async with asyncio.timeout(
                max(0.0, deadline_s - self._context.clock.now_s())
            ):
                return await self._bodies.build(name, wanted)
        except TimeoutError as error:
            raise Overloaded("the list could not be built in time") from error


def etag(cluster_id: str, index: int, wanted: InstanceFilter) -> str:
    """Return the ETag of one state of one list.

    The ETag contains the cluster's id, because a new cluster begins with index 1 again.
    It also contains the filter, because clients and caches may store several responses
    for a path.
    """
    opaque = f"{cluster_id[:8]}-{index}"
    if wanted is not HEALTHY:
        opaque += f"-{zlib.crc32(repr(wanted).encode()):08x}"
    return f'W/"{opaque}"'
