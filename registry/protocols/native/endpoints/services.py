"""Registers, renews and deregisters instances, and lists services."""

import asyncio
import zlib
from collections.abc import Callable
from functools import partial
from typing import Any

from registry.callers.lookups import FOUND, READ, UNMATCHED, WATCH, with_tags
from registry.catalog.policies.policy import ZoneUse
from registry.catalog.records import POSITION_BITS
from registry.diagnosis.barred_names import barred_warnings
from registry.discovery.reads import EVERY as EVERY_INSTANCE
from registry.discovery.reads import HEALTHY, PLAIN, InstanceFilter
from registry.discovery.watch import Watched
from registry.errors import Overloaded
from registry.fields import SERVICE_ID
from registry.http.access.grants import EVERY, Right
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
from registry.http.callers import note, sender_of
from registry.http.guard import (
    judged_grant,
    judged_service,
    permit,
    permit_found,
    user_of,
)
from registry.http.reading.parse import SUBJECT
from registry.http.request import Request
from registry.http.warnings import warn
from registry.http.watchers import HAS_WAITED
from registry.machines.records import maintenance_warnings
from registry.model import NamedCheck
from registry.protocols.frontend import Context
from registry.protocols.hidden_values import checks_at_address, is_written_back
from registry.protocols.native.endpoints import Endpoints, handles
from registry.protocols.native.messages import (
    datacenters,
    heartbeat,
    options,
    parameters,
)
from registry.protocols.native.messages.permitted import part_headers, part_of
from registry.protocols.native.messages.render import written
from registry.protocols.native.messages.service_lists import Body, ServiceBodies
from registry.protocols.native.messages.short_lists import ShortList
from registry.protocols.registrations import registration
from registry.protocols.registrations.check_list import may_have_results
from registry.protocols.registrations.registration import Terms
from registry.protocols.writes import Rights, current_formers, with_secrets
from registry.syncs.linked import link_age_ms, source_of

POLICY_HEADER = "X-Registry-Policy"
HIDDEN_HEADER = "X-Registry-Hidden"


class ServicesApi(Endpoints):
    """Handlers for registrations and lists."""

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        self._bodies = ServiceBodies(context)
        self._defaults = context.config.load_balancing.defaults.header()

    @handles("POST /register")
    async def register(self, request: Request) -> Answer:
        context, registrar = self._context, self._context.registrar
        body, grant = await context.read_body(request), judged_grant(request)
        may_replace = grant is None or grant.allows(Right.REGISTER, EVERY)
        deadline_s = context.deadline_s()
        wanted = registration.parse_typical(body)
        if wanted is None:
            stored: tuple[NamedCheck, ...] = ()
            if may_have_results(body):
                stored = await self._stored_checks(request, body, deadline_s)
            terms = Terms(registrar.settings, registrar.rules(), may_replace, stored)
            noted, peer = partial(warn, request), request.remote or ""
            wanted = registration.parse(body, noted, peer, terms)
        elif grant is not None:  # This spares the audit log a second parsing.
            subject = request[SUBJECT] = {"name": wanted.name, "host": wanted.host}
            if wanted.service_id is not None:
                subject["service_id"] = wanted.service_id
        rights = None
        if grant is not None and not may_replace:
            rights = grant.services.get(Right.REGISTER, ())
            permit(request, Right.REGISTER, wanted.name)
            if wanted.service_id is not None:
                permit_found(request, Right.REGISTER, *self._former(wanted.service_id))
        if wanted.has_any_check:
            own = Rights(request)
            if is_written_back(wanted):
                noted = partial(warn, request)
                wanted = await with_secrets(wanted, context, own, noted, deadline_s)
            wanted = own.confined(wanted)
        connection: Any = request.protocol
        service_id, index = await registrar.register(
            wanted,
            deadline_s=deadline_s,
            may_replace=may_replace,
            rights=rights,
            # Its client could never learn the id, and would register again.
            is_abandoned=partial(connection.has_given_up, context.clock.now_s()),
            user=partial(user_of, request),
        )
        if rights is not None and context.catalog.claims.barred:
            for text in barred_warnings(context.catalog.registration(service_id)):
                warn(request, text)
        if context.catalog.machines.has_trouble:
            made = context.catalog.registration(service_id)
            for text in maintenance_warnings(context.catalog, made):
                warn(request, text)
        return written(service_id, "registered", index)

    async def _stored_checks(
        self, request: Request, body: bytes, deadline_s: float
    ) -> tuple[NamedCheck, ...]:
        sent, rights = registration.parse(body), Rights(request)
        permit(request, Right.REGISTER, sent.name)
        formers = await current_formers(sent, self._context, rights, deadline_s)
        return checks_at_address(sent, formers)

    @handles("DELETE /deregister/{service_id}")
    async def deregister(self, request: Request) -> Answer:
        service_id, query = await self._own_id(request), request.query
        index = await self._context.registrar.deregister(
            service_id,
            deadline_s=self._context.deadline_s(),
            name=judged_service(request),
            crashed=options.crashed(query, partial(warn, request)) if query else "",
        )
        if request.body_exists:
            warn(request, "the body is ignored; to report a crash, add ?crashed=CAUSE")
        ended = self._context.catalog.last_holder(service_id)
        if ended is not None and (copy := ended.copy) is not None:
            text = f"the sync {copy.sync} will list it again whenever it runs"
            warn(request, f"{text}: remove it at the source, or drain it")
        return written(service_id, "deregistered", index)

    @handles("POST /heartbeat/{service_id}")
    async def heartbeat(self, request: Request) -> Answer:
        """The body is optional."""
        context = self._context
        sent: Any = request.match_info["service_id"]
        if not request.body_exists and SERVICE_ID.fullmatch(sent):  # nearly always
            if context.short_ids.may_be_short(sent):
                sent = await self._own_id(request)
            index = await context.registrar.heartbeat(
                sent,
                deadline_s=context.deadline_s(),
                sender=sender_of(request, context.clock.now_s()),
            )
            return written(sent, "ok", index)
        service_id = await self._own_id(request)
        report = await heartbeat.read_status_report(request, context)
        index = await context.registrar.heartbeat(
            service_id,
            deadline_s=context.deadline_s(),
            report=report,
            warn=partial(warn, request),
            name=judged_service(request),
            sender=sender_of(request, context.clock.now_s()),
        )
        return written(service_id, "ok", index)

    @handles("GET /services/{service_name}")
    async def service(self, request: Request) -> Answer:
        name, url = parameters.ANY_NAME.read(request), request.rel_url
        wanted, consistency = options.service_options(url)
        blocking = options.blocking_options(url)
        asked = "" if wanted is HEALTHY else await self._asked(name, wanted)
        if blocking and (held := await self._held(request, name, blocking)):
            note(self._context.lookups, request, WATCH + asked, name)
            return held
        deadline_s = self._context.deadline_s()
        provenance = await self._context.discovery.reach(
            consistency, deadline_s=deadline_s
        )
        way = WATCH if blocking and blocking.index else READ
        if way == READ and wanted.status is not HEALTHY.status:
            way = FOUND + READ  # It asks for the state, not for an instance to call.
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
            options.doubt_filters(url.query, known, partial(warn, request))
        # Do not cache for a client that follows policies: the failover policy decides
        # whether its read counts as a miss.
        is_cached = consistency is PLAIN and not follows and self._lasts(name, blocking)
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
        # The service may have changed while a large body was built.
        is_cached &= body.index == self._context.discovery.service_index(name)
        source = self._source(name, wanted, body.short or body) if is_cached else None
        return Reply(200, (*headers.items(), JSON_TYPE), body_of(body.pieces), source)

    async def _asked(self, name: str, wanted: InstanceFilter) -> str:
        """Return the suffix of a look-up that tells whether a failover misses it."""
        catalog = self._context.catalog
        if (wanted.labels or wanted.metadata) and name in catalog.failovers.entries:
            # A caller that only prefers its zone asks again without it.
            labels, metadata = wanted.labels, wanted.metadata
            if catalog.policies.in_force(name).balancing.zone is not ZoneUse.REQUIRE:
                labels = tuple(one for one in labels if one[0] != "zone")
            needed = InstanceFilter(HEALTHY.status, wanted.tags, labels, metadata)
            if await self._bodies.is_empty(name, needed):
                return UNMATCHED
        return with_tags("", wanted.tags)

    def _lasts(self, name: str, asked: options.Blocking | None) -> bool:
        """Cache a blocking query only if it returns at once."""
        discovery, watch = self._context.discovery, self._context.watch
        may_wait = asked is not None and not watch.has_changed(name, asked.index)
        return not may_wait and discovery.is_known(name)

    def _source(
        self, name: str, wanted: InstanceFilter, listing: ShortList | Body
    ) -> Source:
        """Let the fast path repeat this read until a failover begins, moves or ends."""
        version: Callable[[], int | None]
        if there := source_of(self._context.catalog, name):
            version = partial(self._version_of_copies, name, there)
        else:
            version = partial(self._context.discovery.service_index, name)
        list_now = partial(self._list_now, name, there, wanted, listing)
        return Source((name, wanted), version, list_now, listing.body_at)

    def _version_of_copies(self, name: str, there: str) -> int | None:
        """While a link is not current, each answer has another age."""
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
            return None  # The handler must note this miss.
        index = self._context.discovery.service_index(name)
        return Reply(
            200, (*self._headers(name, wanted, index).items(), JSON_TYPE), text
        )

    @handles("GET /services")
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

    async def _held(
        self, request: Request, name: Watched, asked: options.Blocking
    ) -> Held | None:
        """Return None if a blocking query must be answered.

        Raises what ``Discovery.reach`` and ``Watch.confirm`` do.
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
        # If the client's list is from another cluster, then so is its index.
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
        """A new policy raises the index of a service only if it has instances."""
        return self._context.discovery.policy_position(name) >> POSITION_BITS

    def _former(self, service_id: str | None) -> tuple[str, ...]:
        """Return the service that holds an id: the client needs rights for it too."""
        former = (
            None
            if service_id is None
            else self._context.discovery.holder_of(service_id)
        )
        return () if former is None else (former,)

    def _headers(
        self,
        name: str,
        wanted: InstanceFilter,
        index: int,
        asked: options.Blocking | None = None,
    ) -> dict[str, str]:
        """Return the headers of a list. ``asked`` is a blocking query.

        Its client sends the returned index with the next query. For a name without
        instances, the service's index may be older than the client's, or 0. Such a
        query would be answered at once, again and again. So the client's own index is
        returned, unless this replica never reached it: then it is from a lost cluster.
        """
        returned = index
        if asked is not None:
            known = asked.index if asked.index <= self._context.discovery.index else 0
            returned = max(index, known, 1)
            if index == self._context.discovery.service_index(name):  # Not outdated.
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

    It contains the cluster, because a new cluster begins with index 1 again, and the
    filter, because clients and caches may store several answers for a path.
    """
    opaque = f"{cluster_id[:8]}-{index}"
    if wanted is not HEALTHY:
        opaque += f"-{zlib.crc32(repr(wanted).encode()):08x}"
    return f'W/"{opaque}"'
