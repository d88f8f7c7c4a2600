"""Renders policies as events, for clients that pick instances by themselves."""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable
from math import inf

from registry.discovery.watch import Change, is_policy
from registry.limits.budgets.cache import Cache
from registry.model import ServiceName
from registry.protocols.native.stream.client_stream import Stream
from registry.protocols.native.stream.event_text import policy_event
from registry.replication.context import ReplicaContext
from registry.selection.pools import address_of
from registry.state.catalog.commands import Key
from registry.state.catalog.policies.policy import DEFAULT, Policy, for_callers
from registry.state.catalog.records import key_of

MAX_CACHED_BYTES = 32 * 1024 * 1024
# The approximate memory overhead of a cached event.
ENTRY_BYTES = 500
# How long a policy event is cached if it contains the ages of instances in slow start.
AGES_VALID_S = 0.25
# The size limit of an event's field `vacated`, enough for 10,000 IPv4 addresses.
# Clients refuse events above 1 MiB.
MAX_VACATED_BYTES = 256 * 1024

# A function that returns the time at which an instance became available; see
# ``SlowStart``.
SinceOf = Callable[[Key], float | None]
# The policies in force at one moment, by service.
PolicyMap = dict[str, Policy]


class PolicySource:
    """Renders policies as events.

    Rendering may yield to the event loop, and policies may change meanwhile. So the
    calling code first takes a ``PolicyMap``, with the policies at the index of the
    block that it is sending.
    """

    def __init__(self, context: ReplicaContext, since_s: SinceOf) -> None:
        self._catalog = context.catalog
        self._clock = context.clock
        self._since_s = since_s
        self._lane = context.pacer.lane("policies for streams")
        self._ages_lane = context.pacer.lane("ages of starting instances")
        # Maps a service to its cached event: (the event's inputs, expiry time, event).
        self._kept: Cache[str, tuple[tuple[Policy, object], float, bytes]] = Cache(
            MAX_CACHED_BYTES, overhead=ENTRY_BYTES
        )
        self._rendering = asyncio.Lock()

    def wanted_by(self, stream: Stream) -> PolicyMap:
        """Return the present policies of the services that a stream wants."""
        policies = self._catalog.policies
        return self.of(stream.names or filter(stream.wants, policies.names()))

    def of(self, names: Iterable[str]) -> PolicyMap:
        """Return the present policies of these services."""
        wanted = sorted(map(ServiceName, names))
        return {name: self._catalog.policies.in_force(name) for name in wanted}

    def changed(self, changes: list[Change]) -> PolicyMap:
        """Return the present policies of the services whose policy has changed."""
        return self.of({key[0] for _, key in changes if is_policy(key)})

    async def events(
        self, policies: PolicyMap, *, skips_defaults: bool
    ) -> AsyncIterator[bytes]:
        """Yield an event for each policy."""
        async for name, policy in self._lane.paced(policies.items()):
            if not skips_defaults or for_callers(policy) is not None:
                yield await self.event(name, policy)

    async def event(self, name: str, policy: Policy) -> bytes:
        """Like ``render``, but cache the event, so that clients can share it."""
        if policy is DEFAULT:  # Not cached: clients can invent any number of names.
            return await self.render(name, policy)
        async with self._rendering:
            has_ages = policy.balancing.slow_start_ms > 0
            index = self._catalog.service_index(name) if has_ages else 0
            others = {s.name: s.index for s in self._catalog.remote_failovers(name)}
            stamp = index, others, others and self._catalog.vacated(name)
            if (kept := self._kept.get(name)) is not None:
                (former, at), until_s, event = kept
                # Compare the policies with `is`, not with `==`. In Python, `1 == True`,
                # so `==` would miss a change of a metadata value from 1 to true.
                if former is policy and at == stamp and self._clock.now_s() < until_s:
                    return event
            event = await self.render(name, policy)
            until_s = self._clock.now_s() + AGES_VALID_S if has_ages else inf
            self._kept.put(name, ((policy, stamp), until_s, event), len(event))
            return event

    async def render(self, name: str, policy: Policy) -> bytes:
        """Render the event for a policy, without the cache and its lock."""
        window_ms = policy.balancing.slow_start_ms
        starting: dict[str, int] = {}
        if window_ms and (view := self._catalog.service(name)) is not None:
            async for instance in self._ages_lane.paced(view.healthy):
                key = key_of(instance.registration)
                if (since_s := self._since_s(key)) is not None:
                    age_ms = round((self._clock.now_s() - since_s) * 1000)
                    if age_ms < window_ms:
                        starting[address_of(key)] = age_ms
        vacated = await self._vacated(name)
        return policy_event(name, for_callers(policy), starting, vacated)

    async def _vacated(self, name: str) -> list[tuple[str, int]]:
        """Return the vacated addresses at which a failover instance is registered.

        An address is vacated if the service's instance there was lost, and failovers
        avoid such addresses. We send only the addresses that have a failover instance,
        because a service whose pods end by lease expiry vacates thousands of addresses
        a day.
        """
        others = self._catalog.remote_failovers(name)
        every = self._catalog.vacated(name) if others else ()
        shared, size_bytes = [], 0
        async for host, port in self._ages_lane.paced(every):
            if any((one.name, host, port) in one.shown for one in others):
                size_bytes += len(host) + len('["",65535],')
                if size_bytes > MAX_VACATED_BYTES:
                    break
                shared.append((host, port))
        return shared
