"""Counts the reported calls by version and by instance, and writes them to the log.

A replica writes its counts once per *round* (ROUND_S). The version counts of a service
with a running release are written more often, so that a bad canary is rolled back
sooner.

Each round has a byte budget for version counts, and another for instance counts. Counts
that do not fit, or cannot be written because there is no leader, wait for a later round
and keep growing. The oldest counts are written first, so no service waits forever.
Services with a release or with several versions get a head start in that order.
"""

import asyncio
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Sequence
from heapq import nlargest
from operator import itemgetter

import msgspec

from registry.errors import NotReplicated, RegistryError
from registry.limits.budgets.memory_budget import Worth
from registry.model import ServiceName
from registry.replication.context import ReplicaContext
from registry.replication.proposals import encode
from registry.routing.callers.reporter import ROUND_S
from registry.routing.callers.spreading import COMMAND_STEPS, Sleep, Spreader
from registry.routing.traffic.first_tries import (
    WARM_UP_MS,
    Tries,
    add_key,
    add_tries,
    group_of,
)
from registry.routing.traffic.instance_rows import packed
from registry.routing.traffic.latencies import buckets_of, in_whole_calls
from registry.routing.traffic.meter import RESTS_S, centred_ms, mean_ms
from registry.routing.traffic.splits import canary_of
from registry.state.catalog.commands import (
    InstanceCounts,
    Key,
    NoteVersions,
    ServiceCounts,
    TryCounts,
    VersionCounts,
    VersionTries,
)
from registry.state.catalog.policies.policy_history import ReleasePhase
from registry.support.names.addresses import host_port

# How often the counts of a service with a running release are written.
RELEASE_ROUND_S = 2.0
# The target size of one command. Commands are kept small, because a replica cannot
# pause while it applies a command.
COMMAND_BYTES = 16 * 1024
# The most bytes that a replica writes in one round: one limit for version counts, and
# one for instance counts. Between rounds, a replica writes only the counts of running
# releases, one command at a time.
VERSIONS_BYTES, INSTANCES_BYTES = 192 * 1024, 96 * 1024
# The oldest counts are written first. A service's counts get a head start in that
# order: RELEASE_LEAD_S if the service has a running release, or else SEVERAL_LEAD_S if
# it has several versions.
RELEASE_LEAD_S, SEVERAL_LEAD_S = 120.0, 60.0
# Counts that have waited longer than this to be written are dropped.
MAX_WAIT_S = 300.0
# For one service, a round writes the counts of at most this many versions and
# instances.
MAX_VERSIONS, MAX_INSTANCES = 16, 2_000
# If a service has more versions than this, its latencies by routing key are left out,
# as they could make a command too large.
MAX_WITH_KEY_LATENCIES = 4
# Calls are counted by routing key for at most MAX_WITH_KEYS services. For services with
# a running release, the limit is MAX_RELEASES_WITH_KEYS instead. Counting by routing
# key makes a service's counts ten times larger, so without a limit these counts would
# use up the budget of the other services.
MAX_WITH_KEYS, MAX_RELEASES_WITH_KEYS = 50, 500
# The approximate memory of one service's unwritten per-routing-key counts.
KEYS_BYTES = 40_000
# A call is reported within about this time.
REPORT_DELAY_MS = 5_000
# The most instances with unwritten counts. Beyond that, the calls of further instances
# are dropped. For services with a running release, the limit is twice as high.
MAX_PENDING = 50_000
# The approximate memory of the unwritten counts of one service or one instance.
PENDING_BYTES = 700
# The most successes that ``add_success`` buffers. Further successes are counted at
# once.
MAX_SUCCESSES = 20_000
# The most instances in one ``InstanceCounts``. That many take about a millisecond to
# encode.
ROWS_AT_ONCE = 200

_SUCCESS = (Tries(1),)

# One service's counts, ready to go into a ``NoteVersions`` command, and the number of
# calls that these counts cover.
_Item = tuple[ServiceCounts | InstanceCounts, int]


class _Pending[K](msgspec.Struct, gc=False):
    """The calls of one service that this replica has not written yet."""

    since_s: float
    counts: dict[K, VersionCounts]
    # The start time of the release step in which the first of these calls was counted;
    # 0 if there was no release.
    step_ms: int = 0
    has_several_versions: bool = False
    # True if these counts did not fit into an earlier round.
    is_late: bool = False
    # The first tries of each version; None if the service has no versions to compare.
    first_tries: dict[str, VersionTries] | None = None
    # The total time for which reports were deferred, summed over all calls; see
    # ``CallCounts``.
    deferred_ms: int = 0

    def calls(self) -> int:
        return sum([one.calls for one in self.counts.values()])


class _Batch:
    """The counts that will be written to the log in one ``NoteVersions`` command."""

    def __init__(self) -> None:
        self.versions: list[ServiceCounts] = []
        self.instances: list[InstanceCounts] = []
        self.size_bytes = self.version_calls = self.instance_calls = 0
        # When the last item was added to this batch.
        self.at_ms = 0

    def add(self, item: ServiceCounts | InstanceCounts, calls: int, at_ms: int) -> int:
        """Add an item to the batch, and return the item's size in bytes."""
        if isinstance(item, ServiceCounts):
            self.versions.append(item)
            self.version_calls += calls
        else:
            self.instances.append(item)
            self.instance_calls += calls
        size_bytes = len(encode(item))
        self.size_bytes, self.at_ms = self.size_bytes + size_bytes, at_ms
        return size_bytes


class CallCounter:
    """Collects the calls that are reported to this replica."""

    evictable_up_to = Worth.FAILING

    def __init__(self, context: ReplicaContext, sleep: Sleep = asyncio.sleep) -> None:
        self._context = context
        self._catalog = context.catalog
        self._clock = context.clock
        self._sleep = sleep
        self._lane = context.pacer.lane("callers")
        self._versions: dict[ServiceName, _Pending[str]] = {}
        self._instances: dict[ServiceName, _Pending[tuple[Key, str]]] = {}
        self._instance_count = 0
        self._with_keys: set[ServiceName] = set()
        self._successes: list[tuple[Key, str, float, bool]] = []
        # The counts for the next command. They are kept until the command is in the
        # log.
        self._batch = _Batch()
        # When the last round began, and when the counts of running releases were last
        # written.
        self._round_s = self._releases_s = self._clock.now_s()
        self._dropped_of_versions = self._dropped_of_instances = 0

    def counters(self) -> dict[str, float]:
        """Return the metrics."""
        return {
            "registry_version_calls_dropped_total": self._dropped_of_versions,
            "registry_instance_calls_dropped_total": self._dropped_of_instances,
        }

    @property
    def memory_bytes(self) -> int:
        waiting = len(self._versions) + self._instance_count
        return PENDING_BYTES * waiting + KEYS_BYTES * len(self._with_keys)

    def names(self) -> list[str]:
        return list(dict.fromkeys([*self._instances, *self._versions]))

    def forget(self, name: str) -> None:
        """Drop a service's unwritten counts, to free memory.

        The counts by instance are always dropped. The counts by version are kept while
        the service has instances, because every replica needs them to judge whether a
        version is good or worse than the others.
        """
        name = ServiceName(name)
        if rows := self._instances.pop(name, None):
            self._instance_count -= len(rows.counts)
            self._dropped_of_instances += rows.calls()
        has_ended = self._catalog.instances.service(name) is None
        if has_ended and (versions := self._versions.pop(name, None)):
            self._dropped_of_versions += versions.calls()
            self._with_keys.discard(name)

    def add(
        self,
        key: Key,
        version: str,
        calls: int,
        errors: int,
        sample_ms: Sequence[float],
        first: Sequence[Tries] | None = None,
        given_up: int = 0,
        deferred_ms: int = 0,
    ) -> None:
        """Count calls to an instance.

        ``sample_ms`` has the latencies of some of the calls. ``first`` counts the first
        tries. Unlike ``calls``, it includes rejected and given-up tries. ``first`` is
        None if the report has no details about first tries.
        """
        pending = self._versions.get(key[0])
        own = pending and pending.counts.get(version)
        own = own or self._new_version(key[0], version)
        pending = pending or self._versions[key[0]]
        if pending.first_tries is not None:
            if first is None:
                first = (Tries(calls, errors, has_status=False),)
            if (total := pending.first_tries.get(version)) is None:
                total = VersionTries(version, TryCounts())
                pending.first_tries[version] = total
            self._add_first(total, key, pending.step_ms, first)
        if not (calls or given_up):
            return
        instances = self._instances.get(key[0])
        row = instances and instances.counts.get((key, version))
        row = row or self._new_instance(key, version, calls)
        own.calls += calls
        row.calls += calls
        if deferred_ms:
            deferred_ms = centred_ms(deferred_ms, self._clock.now_s() - self._round_s)
            pending.deferred_ms += calls * deferred_ms
            if instances := self._instances.get(key[0]):
                instances.deferred_ms += calls * deferred_ms
        if errors:
            own.errors += errors
            row.errors += errors
        if given_up:
            own.given_up += given_up
            row.given_up += given_up
        if sample_ms:
            weight = calls / len(sample_ms) if calls > len(sample_ms) else 1
            own.squares += calls * weight
            of_version, of_instance = own.latencies, row.latencies
            for bucket in buckets_of(tuple(sample_ms[:calls])):
                of_version[bucket] = of_version.get(bucket, 0) + weight
                of_instance[bucket] = of_instance.get(bucket, 0) + weight

    def _add_first(
        self, total: VersionTries, key: Key, step_ms: int, first: Sequence[Tries]
    ) -> None:
        # The first tries are also counted by group of instances, but only if the policy
        # has routes. These counts by group are needed only to reach the verdict that a
        # version is good. That verdict matters only if a route gives the version a
        # share of the calls.
        has_routes = self._catalog.policies.in_force(key[0]).routes
        group = group_of(key, step_ms) if has_routes else None
        shown = self._catalog.shown(key)
        warm_ms = self._clock.wall_ms() - WARM_UP_MS - REPORT_DELAY_MS
        for tries in first:
            add_tries(total, tries, group)
            if tries.key_hash is not None and self._admits_keys(key[0]):
                add_key(total, tries, tries.key_hash)
            if shown is not None and shown.since_ms > warm_ms:
                total.cold += tries.calls

    def _admits_keys(self, name: ServiceName) -> bool:
        if name not in self._with_keys:
            most = MAX_RELEASES_WITH_KEYS if self._is_released(name) else MAX_WITH_KEYS
            if len(self._with_keys) < most:
                self._with_keys.add(name)
        return name in self._with_keys

    def add_success(
        self, key: Key, version: str, latency_ms: float, has_status: bool = False
    ) -> None:
        """Buffer one successful call, to be counted before the next write.

        ``latency_ms`` is 0 if it is unknown. Counting many calls together is cheaper,
        as the CPU caches are then warm.
        """
        if len(self._successes) < MAX_SUCCESSES:
            self._successes.append((key, version, latency_ms, has_status))
        else:
            self._add_success(key, version, latency_ms, has_status)

    async def _add_successes(self) -> None:
        successes, self._successes = self._successes, []
        async for part in self._lane.slices(successes):
            for success in part:
                self._add_success(*success)

    def _add_success(
        self, key: Key, version: str, latency_ms: float, has_status: bool
    ) -> None:
        sample_ms = (latency_ms,) if latency_ms else ()
        self.add(key, version, 1, 0, sample_ms, _SUCCESS if has_status else None)

    def _new_version(self, name: ServiceName, version: str) -> VersionCounts:
        if (pending := self._versions.get(name)) is None:
            release = self._catalog.policies.release(name)
            since_s = self._releases_s if self._is_released(name) else self._round_s
            step_ms = release.step_ms if release else 0
            pending = self._versions[name] = _Pending(since_s, {}, step_ms)
            pending.first_tries = {} if self._has_versions(name) else None
        pending.has_several_versions = bool(pending.counts)
        counts = pending.counts[version] = VersionCounts(version)
        return counts

    def is_compared(self, name: str) -> bool:
        """True if the service has routes or several versions."""
        if (pending := self._versions.get(name := ServiceName(name))) is None:
            return self._has_versions(name)
        has_routes = bool(self._catalog.policies.in_force(name).routes)
        return has_routes or pending.first_tries is not None

    def _has_versions(self, name: ServiceName) -> bool:
        """True if a service has routes, or instances of several versions.

        ``_new_version`` calls this only once per round, so that the calls' first tries
        are counted either for all versions of the service or for none of them.
        """
        if self._catalog.policies.in_force(name).routes:
            return True
        service = self._catalog.instances.service(name)
        instances = service.every() if service else ()
        return len({one.registration.version for one in instances}) > 1

    def _new_instance(self, key: Key, version: str, calls: int) -> VersionCounts:
        """Create and return an object that counts the calls to one instance.

        If too many instances already have unwritten counts (see MAX_PENDING), the
        object is returned but not stored. The calls that are added to it are then lost.
        """
        name, counts = key[0], VersionCounts(version)
        if self._instance_count >= MAX_PENDING * (1 + self._is_released(name)):
            self._dropped_of_instances += calls
            return counts
        if (pending := self._instances.get(name)) is None:
            pending = self._instances[name] = _Pending(self._round_s, {})
        pending.has_several_versions |= self._versions[name].has_several_versions
        pending.counts[key, version] = counts
        self._instance_count += 1
        return counts

    def _is_released(self, name: str) -> bool:
        release = self._catalog.policies.release(name)
        return release is not None and release.phase is ReleasePhase.RUNNING

    async def run(self) -> None:
        """Write the collected counts periodically, until cancelled."""
        while True:
            left_s = self._round_s + ROUND_S - self._clock.now_s()
            if left_s > RELEASE_ROUND_S:
                await self._sleep(RELEASE_ROUND_S)
                await self.report_releases()
            else:
                await self._sleep(max(0.0, left_s))
                await self.report()

    async def report(self) -> None:
        """Write the counts that have been collected since the last round."""
        await self._add_successes()
        self._round_s = self._releases_s = self._clock.now_s()
        if not self._catalog.rules.version_traffic:
            self._versions, self._instances, self._instance_count = {}, {}, 0
            self._with_keys.clear()
            return
        spreader = Spreader(self._lane, self._sleep, RESTS_S)
        if await self._send():
            versions = self._taken(self._versions, self._take_versions, VERSIONS_BYTES)
            rows = self._taken(self._instances, self._take_instances, INSTANCES_BYTES)
            for commands in (versions, rows):
                async for _ in commands:
                    if not await self._send():
                        return
                    await spreader.rest(COMMAND_STEPS)
            await self._send()

    async def report_releases(self) -> None:
        """Write the version counts of the services that have a running release."""
        await self._add_successes()
        self._releases_s = self._clock.now_s()
        releases = self._catalog.policies.history.releases
        names = filter(self._is_released, releases.keys() & self._versions.keys())
        waiting = sorted((self._versions[name].since_s, name) for name in names)
        if await self._send():
            async for _, name in self._lane.paced(waiting):
                if name in self._versions:
                    self._keep(self._take_versions(name))
                if self._batch.size_bytes >= COMMAND_BYTES:
                    break
            await self._send()

    async def _taken[K](
        self,
        waiting: dict[ServiceName, _Pending[K]],
        take: Callable[[ServiceName], Iterator[_Item]],
        left_bytes: int,
    ) -> AsyncIterator[None]:
        """Move waiting counts into ``_batch``, and yield whenever the batch is full."""
        ranked: list[tuple[float, ServiceName]] = []
        async for part in self._lane.slices(list(waiting.items())):
            ranked += [(self._rank_s(name, pending), name) for name, pending in part]
        async for _, name in self._lane.paced(sorted(ranked, key=itemgetter(0))):
            # Skip a service that was evicted meanwhile to free memory.
            if name not in waiting:
                continue
            if left_bytes <= 0:
                waiting[name].is_late = True
                continue
            async for item in self._lane.paced(take(name)):
                left_bytes -= self._keep([item])
            if self._batch.size_bytes >= COMMAND_BYTES:
                yield

    def _rank_s[K](self, name: str, pending: _Pending[K]) -> float:
        if self._is_released(name):
            return pending.since_s - RELEASE_LEAD_S
        return pending.since_s - SEVERAL_LEAD_S * pending.has_several_versions

    def _keep(self, items: Iterable[_Item]) -> int:
        at_ms = self._clock.wall_ms()
        return sum(self._batch.add(item, calls, at_ms) for item, calls in items)

    async def _send(self) -> bool:
        """Propose ``_batch`` as a command.

        Return False, and keep the batch, if there is no leader or the command did not
        reach the log.
        """
        batch = self._batch
        if not self._context.proposals.has_leader():
            return False
        if not batch.size_bytes:
            return True
        command = NoteVersions(
            versions=tuple(batch.versions),
            instances=tuple(batch.instances),
            at_ms=batch.at_ms,
        )
        try:
            await self._context.propose(command)
        except NotReplicated:
            return False
        # After any other error, the command may or may not have reached the log. Drop
        # the batch, because sending it again could count its calls twice.
        except RegistryError:
            self._dropped_of_versions += batch.version_calls
            self._dropped_of_instances += batch.instance_calls
        self._batch = _Batch()
        return True

    def _take_versions(self, name: ServiceName) -> Iterator[_Item]:
        """Remove a service's waiting version counts, and yield them as a log item.

        If there are too many versions, keep the canary and the versions with the most
        calls.
        """
        pending = self._versions.pop(name)
        self._with_keys.discard(name)
        kept = list(pending.counts.values())
        all_calls = pending.calls()
        if self._is_too_old(pending):
            kept = []
        elif len(kept) > MAX_VERSIONS:
            catalog = self._catalog
            policies = catalog.policies
            canary = canary_of(policies.in_force(name), policies.release(name))
            kept = nlargest(
                MAX_VERSIONS, kept, lambda v: (v.version == canary, v.calls)
            )
        calls = sum([one.calls for one in kept])
        self._dropped_of_versions += all_calls - calls
        # Round the counts, as integers take far fewer bytes than floats.
        for one in kept:
            one.latencies = in_whole_calls(one.latencies)
            one.squares = round(one.squares)
        tries = pending.first_tries
        first = tuple([tries[one.version] for one in kept]) if tries else ()
        has_room = len(first) <= MAX_WITH_KEY_LATENCIES
        for group in (group for one in first for group in one.by_key.values()):
            group.latencies = in_whole_calls(group.latencies) if has_room else {}
        called = tuple([one for one in kept if one.calls or one.given_up])
        if called or (first and self._catalog.rules.rounds_without_calls):
            span_ms, late_ms = self._times_ms(pending)
            item = ServiceCounts(name, span_ms, pending.step_ms, called, late_ms, first)
            item.deferred_ms = mean_ms(pending.deferred_ms, all_calls)
            yield item, calls

    def _take_instances(self, name: ServiceName) -> Iterator[_Item]:
        """Remove a service's waiting instance counts, and yield them as log items.

        If there are too many instances, keep those with the most errors, and then those
        with the most calls.
        """
        pending = self._instances.pop(name)
        self._instance_count -= len(pending.counts)
        kept = list(pending.counts.items())
        limit = 0 if self._is_too_old(pending) else MAX_INSTANCES
        if len(kept) > limit:
            kept.sort(
                key=lambda one: (one[1].errors + one[1].given_up, one[1].calls),
                reverse=True,
            )
            self._dropped_of_instances += sum([one.calls for _, one in kept[limit:]])
        by_version = defaultdict(list)
        for ((_, host, port), version), counts in kept[:limit]:
            by_version[version].append((host_port(host, port), counts))
        span_ms, late_ms = self._times_ms(pending)
        deferred_ms = mean_ms(pending.deferred_ms, pending.calls())
        for version, rows in by_version.items():
            for first in range(0, len(rows), ROWS_AT_ONCE):
                part = rows[first : first + ROWS_AT_ONCE]
                item = InstanceCounts(name, span_ms, packed(version, part), late_ms)
                item.deferred_ms = deferred_ms
                yield item, sum([counts.calls for _, counts in part])

    def _is_too_old[K](self, pending: _Pending[K]) -> bool:
        return self._clock.now_s() - pending.since_s > MAX_WAIT_S

    def _times_ms[K](self, pending: _Pending[K]) -> tuple[int, int]:
        """Return the time span that the counts cover, and how late they are written."""
        span_ms = max(1, int((self._clock.now_s() - pending.since_s) * 1000))
        return span_ms, max(0, span_ms - int(ROUND_S * 1000)) * pending.is_late
