"""`GET /sd/prometheus`: the registered instances as targets, for Prometheus' http_sd.

The format: https://prometheus.io/docs/prometheus/latest/http_sd/. The labels resemble
those of Prometheus' Consul discovery, which its users know. Unhealthy instances are
targets, too, or they would disappear from the graphs when they matter most. After an
error Prometheus keeps its targets, so a response is either the whole list or an error.

If several instances share an address, each is a target, because each has its own
labels. Instances of another datacenter that serve during a failover are not targets,
because their metrics would be counted as the local service's.
"""

import asyncio
import re
from collections.abc import Iterable, Iterator
from functools import partial
from itertools import chain

import msgspec
from aiohttp import web

from registry.discovery.reads import PLAIN, InstanceFilter, as_text
from registry.errors import InvalidField, Overloaded
from registry.http.access.grants import Permission
from registry.http.access.rules import Rule
from registry.http.answers import pieces_response, read_headers
from registry.http.connections.request_queue import Priority
from registry.http.warnings import warn
from registry.model import Instance
from registry.protocols.frontend import Context
from registry.protocols.native import problems
from registry.protocols.native.endpoints import Endpoint, Endpoints
from registry.protocols.native.messages import datacenters, options
from registry.protocols.native.messages.permitted import part_headers, part_of
from registry.protocols.native.rules import watched
from registry.support.names.addresses import host_port
from registry.support.names.labels import labels_of
from registry.support.names.remote_names import is_remote
from registry.wire.instances import Targets

# A list with more targets is refused. The limit is far above what a single Prometheus
# server can scrape.
MAX_TARGETS = 50_000
# The number of targets in one piece of the response.
PIECE = 100
# How many lists may be built concurrently. A long list takes tens of megabytes.
MAX_AT_ONCE = 1

_NO_LABEL = re.compile(r"[^a-zA-Z0-9_]")


class PrometheusApi(Endpoints):
    """The handler for Prometheus' targets."""

    subject = "Finding"

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        self._build_slots = asyncio.Semaphore(MAX_AT_ONCE)
        self._lane = context.pacer.lane("prometheus targets")

    @Endpoint(
        "GET /sd/prometheus",
        "All instances as targets for Prometheus, of every status by default",
        rule=Rule(Permission.DISCOVER, watched),
        priority=Priority.COSTLY,
        takes=(
            options.WATCHED,
            *options.OF_ALL,
            *options.FILTERS,
            *options.NEVER_STALE,
        ),
        answer=list[Targets],
        headers=(datacenters.LINK_AGE_HEADER,),
        refused=problems.READ,
    )
    async def targets(self, request: web.Request) -> web.Response:
        names, consistency = options.watched_options(request.rel_url)
        wanted = options.instance_filter(request.rel_url, default_status="all")
        deadline_s = self._context.deadline_s()
        await self._context.discovery.reach(consistency, deadline_s=deadline_s)
        try:
            async with asyncio.timeout(
                max(0.0, deadline_s - self._context.clock.now_s())
            ):
                await self._build_slots.acquire()
        except TimeoutError as error:
            raise Overloaded("too many lists of targets are being built") from error
        try:
            return await self._listed(request, names, wanted)
        finally:
            self._build_slots.release()

    async def _listed(
        self, request: web.Request, names: frozenset[str] | None, wanted: InstanceFilter
    ) -> web.Response:
        # This call does not wait, because its deadline is now. It only finds out how
        # far this replica's data may be out of date.
        provenance = await self._context.discovery.reach(
            PLAIN, deadline_s=self._context.clock.now_s()
        )
        headers = read_headers(self._context.discovery.index, provenance)
        added = options.datacenters(request.query, partial(warn, request), names)
        linked = datacenters.asked_for(self._context, request, names, added)
        headers |= datacenters.oldest_link(self._context, linked)
        part = None if names else part_of(request)
        listed = sorted(names) if names else self._context.discovery.names(added, part)
        matching = await self._matching(listed, wanted)
        pieces, texts = [b"["], []
        async for number, instance in self._lane.paced(enumerate(matching, 1)):
            texts.append(msgspec.json.encode(target(instance)))
            if len(texts) == PIECE and number < len(matching):
                pieces.append(b",".join((*texts, b"")))
                texts.clear()
        pieces.append(b",".join(texts) + b"]")
        return pieces_response(pieces, headers | part_headers(part))

    async def _matching(
        self, names: Iterable[str], wanted: InstanceFilter
    ) -> list[Instance]:
        """Return the instances to list, before anything is rendered.

        Raises InvalidField if there are too many.
        """
        discovery = self._context.discovery
        candidates = chain.from_iterable(
            discovery.every_candidate(name, wanted) for name in names
        )
        matching: list[Instance] = []
        async for part in self._lane.slices(candidates):
            matching += filter(_is_stored, filter(wanted.matches, part))
            if len(matching) > MAX_TARGETS:
                detail = f"over {MAX_TARGETS} targets; filter by service, tag or zone"
                raise InvalidField(detail, field="service")
        return matching


def _is_stored(instance: Instance) -> bool:
    r = instance.registration
    return not r.datacenter or is_remote(r.name)


def target(instance: Instance) -> Targets:
    """Return one instance as a group of targets, with labels for relabelling."""
    r = instance.registration
    labels = {f"__meta_registry_{name}": value for name, value in _labels(instance)}
    return Targets([host_port(r.host, r.port)], labels)


def _labels(instance: Instance) -> Iterator[tuple[str, str]]:
    r = instance.registration
    yield "service", r.name
    yield "service_id", r.service_id
    yield "health", instance.status.value
    if r.datacenter:
        yield "datacenter", r.datacenter
    yield from labels_of(r).items()
    if r.tags:
        # With commas at both ends, so that the pattern ",web," matches only this tag.
        yield "tags", f",{','.join(r.tags)},"
    for key, value in r.metadata.items():
        yield f"metadata_{_NO_LABEL.sub('_', key)}", as_text(value)
