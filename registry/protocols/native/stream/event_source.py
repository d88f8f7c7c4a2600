"""Renders instances as events. Each event is rendered once and shared by all streams.

Changed instances are rendered in their current state, all as of the same moment. The
events for a whole service are cached until the service changes, because after a replica
restarts, all of the replica's clients need the same events.
"""

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass

from registry.discovery.hidden_names import Sees, cause_for, sees_all
from registry.discovery.reads import EVERY, Discovery
from registry.discovery.watch import Change, is_policy
from registry.limits.budgets.cache import Cache
from registry.limits.budgets.pacer import Pacer
from registry.model import Instance, Status
from registry.protocols.native.stream.event_text import (
    data_of,
    gone_event,
    in_pieces,
    instance_event,
)
from registry.state.catalog.policies.policy import Policy
from registry.state.catalog.policies.subsets import is_in
from registry.state.catalog.records import key_of
from registry.state.catalog.views import is_listed
from registry.support.names.leader_tag import LEADER

MAX_CACHED_BYTES = 64 * 1024 * 1024
# The approximate memory overhead of a cached service.
ENTRY_BYTES = 500
# An event describes one instance at an address. Its field `others` lists at most this
# many further instances at that address.
MAX_OTHERS = 100

# The events of changed instances, by service name. Each list has one pair per instance:
# (the log index of the instance's last change, the event).
Events = dict[str, list[tuple[int, bytes]]]


@dataclass(frozen=True, slots=True)
class Routed:
    """The data for `GET /services/{name}/routing`.

    These are a service's instances and its policy, both as of the log index ``index``.
    """

    index: int
    policy: Policy
    # The instances as the comma-separated items of a JSON array, in chunks.
    instances: Sequence[bytes]


class EventSource:
    """Renders events."""

    def __init__(
        self,
        discovery: Discovery,
        pacer: Pacer,
        sees: Sees = sees_all,
        max_bytes: int = MAX_CACHED_BYTES,
    ) -> None:
        """``sees`` returns whether a service's name may be shown to every client."""
        self._sees = sees
        self._discovery = discovery
        # The cache of rendered services. The key is (service name, format). The format
        # is True for plain JSON, and False for server-sent events. The value is (the
        # service's index, the rendered chunks).
        self._kept: Cache[tuple[str, bool], tuple[int, Sequence[bytes]]] = Cache(
            max_bytes, overhead=ENTRY_BYTES
        )
        self._lane = pacer.lane("events")
        # Only one whole service is rendered at a time. A stream that has waited for
        # this lock often finds its service in the cache.
        self._rendering = asyncio.Lock()

    async def changed(self, changes: list[Change]) -> Events:
        """Return one event for each changed instance.

        ``changes`` is ordered oldest first. All events show the state at the time of
        the call. A service's elected leader comes last, so that clients see the
        previous leader lose the tag ``leader`` before the new leader gets it.
        """
        discovery = self._discovery
        changes = [change for change in changes if not is_policy(change[1])]
        newest = {key: index for index, key in changes}
        service_index = {key[0]: index for index, key in changes}
        is_panic = {name: discovery.is_panic(name) for name in service_index}
        instances = [(key, discovery.instance(key)) for key in newest]
        # Put the services' elected leaders last, for the reason in the docstring. We
        # recognize a leader by its tag `leader`. The field `is_elected` would miss a
        # leader that a link has copied from another datacenter.
        instances.sort(key=lambda e: bool(e[1] and LEADER in e[1].registration.tags))
        policies = {name: discovery.policy(name) for name in service_index}
        crowds = {key: discovery.crowd(key) for key in newest}
        events: Events = {name: [] for name in service_index}
        async for key, instance in self._lane.paced(instances):
            name = key[0]
            if instance is None:
                cause = cause_for(discovery.departure(key), self._sees)
                event = gone_event(key, index=service_index[name], cause=cause)
            else:
                others = await self._others(instance, crowds[key], policies[name])
                index = service_index[name]
                event = self._event(instance, index, is_panic[name], others)
            events[name].append((newest[key], event))
        return events

    async def whole(self, name: str) -> Sequence[bytes]:
        """Return events for all instances of a service, joined in pieces."""
        async with self._rendering:
            return await self._whole(name)

    async def routed(self, name: str) -> Routed:
        """Return a service's instances as JSON, and its policy at the same index."""
        async with self._rendering:
            discovery = self._discovery
            at, index = discovery.index, discovery.service_index(name)
            policy = discovery.policy_in_force(name)
            if (pieces := self._cached((name, True), index)) is None:
                paced = self._lane.paced(enumerate(await self._whole(name)))
                pieces = [
                    (b"," if number else b"") + data_of(piece)
                    async for number, piece in paced
                ]
                self._keep((name, True), index, pieces)
            return Routed(at, policy, pieces)

    async def _whole(self, name: str) -> Sequence[bytes]:
        discovery = self._discovery
        index = discovery.service_index(name)
        if (kept := self._cached((name, False), index)) is not None:
            return kept
        instances = discovery.candidates(name, EVERY).instances
        is_panic, policy = discovery.is_panic(name), discovery.policy(name)
        crowds = discovery.crowds(name)
        # Pause, because thousands of streams may each need a different service
        # rendered.
        await self._lane.pause()
        events = []
        async for instance in self._lane.paced(instances):
            crowd = crowds.get(key_of(instance.registration)) if crowds else None
            others = await self._others(instance, crowd, policy)
            events.append(self._event(instance, index, is_panic, others))
        pieces = list(in_pieces(events))
        self._keep((name, False), index, pieces)
        return pieces

    def _cached(self, key: tuple[str, bool], index: int) -> Sequence[bytes] | None:
        kept = self._kept.get(key)
        if kept is None or kept[0] != index:
            return None
        self._kept.touch(key)
        return kept[1]

    def _keep(self, key: tuple[str, bool], index: int, pieces: Sequence[bytes]) -> None:
        if pieces:
            self._kept.put(key, (index, pieces), sum(map(len, pieces)))
        else:  # Do not cache empty services: clients can invent any number of names.
            self._kept.drop(key)

    async def _others(
        self,
        representative: Instance,
        crowd: Sequence[Instance] | None,
        policy: Policy | None,
    ) -> Sequence[Instance]:
        """Return the instances to list in an event's field `others`.

        Several instances can share an address, and ``crowd`` has all of them. An event
        describes only one of them, the ``representative``. But a client that picks with
        a filter or a route may need one of the others.

        If several instances have the same zone, subsets and tags, a pick takes only the
        best of them (see ``_rank``), so we leave out the rest. If more than MAX_OTHERS
        remain, we prefer those that can be picked without a tag filter.
        """
        if not crowd:
            return ()
        routes = policy.routes if policy else ()
        subsets = [route.subset for route in routes if route.subset]
        subsets += [share.subset for route in routes for share in route.split]
        best: dict[object, Instance] = {}
        tagged: dict[object, Instance] = {}
        async for instance in self._lane.paced(crowd):
            registration = instance.registration
            fits = [is_in(registration, subset) for subset in subsets]
            kind = (registration.zone, registration.is_held_back, *fits)
            if policy or representative.registration.is_held_back:
                _keep_best(best, kind, instance)
            if registration.tags:
                _keep_best(tagged, (kind, registration.tags), instance)
        found = *sorted(best.values(), key=_rank), *sorted(tagged.values(), key=_rank)
        others = {instance.registration.service_id: instance for instance in found}
        others.pop(representative.registration.service_id, None)
        return sorted(list(others.values())[:MAX_OTHERS], key=_rank)

    def _event(
        self, instance: Instance, index: int, is_panic: bool, others: Sequence[Instance]
    ) -> bytes:
        return instance_event(
            instance,
            index=index,
            is_listed=is_listed(instance, is_panic=is_panic),
            drain=self._discovery.drain(instance),
            others=others,
        )


def _keep_best(best: dict[object, Instance], kind: object, instance: Instance) -> None:
    best[kind] = min(best.get(kind, instance), instance, key=_rank)


def _rank(instance: Instance) -> tuple[bool, bool, bool, int]:
    """Rank instances at one address as ``ServiceView.preferring`` does. Lowest wins."""
    registration = instance.registration
    is_ill = instance.status is not Status.HEALTHY
    return (
        is_ill,
        not registration.weight,
        not instance.is_elected,
        -registration.generation,
    )
