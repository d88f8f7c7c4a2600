"""Counts the reported calls by version and by instance, and writes them to the log.

A replica writes its counts once a round. Those of a version under release are written
sooner, so that a bad one is rolled back sooner. Counts that miss the log are lost.
"""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from heapq import nlargest

import msgspec

from registry.addresses import host_port
from registry.catalog.commands import (
    InstanceCounts,
    Key,
    NoteVersions,
    ServiceCounts,
    VersionCounts,
)
from registry.catalog.policy_history import ReleasePhase
from registry.errors import RegistryError
from registry.model import ServiceName
from registry.replication.context import ReplicaContext
from registry.replication.proposals import encode
from registry.services.callers.latencies import add_sample
from registry.services.callers.reporter import MAX_BYTES, ROUND_S
from registry.services.callers.spreading import COMMAND_STEPS, Sleep, Spreader
from registry.services.callers.traffic import MAX_COMMANDS, RESTS_S
from registry.services.versions.judging import add_counts

# How often the counts of a service with a running release are written.
RELEASE_ROUND_S = 2.0
# What one service has in a round. Those with the most errors and calls are kept.
MAX_VERSIONS, MAX_INSTANCES = 16, 1_000
# The instances that have counts waiting, over all services.
MAX_PENDING = 20_000


class InstanceRow(msgspec.Struct, gc=False, array_like=True):
    """The calls of one instance. ``InstanceCounts.rows`` is a list of these."""

    address: str
    version: str
    calls: int
    errors: int
    latencies: dict[int, int]


@dataclass(slots=True)
class _Pending:
    """The calls of one service that this replica has not written yet."""

    versions_since_s: float
    instances_since_s: float
    # The step of the service's release when the first of ``versions`` was counted.
    step_ms: int = 0
    versions: dict[str, VersionCounts] = field(default_factory=dict)
    instances: dict[tuple[Key, str], VersionCounts] = field(default_factory=dict)


class CallCounter:
    """Runs on every replica."""

    def __init__(self, context: ReplicaContext, sleep: Sleep = asyncio.sleep) -> None:
        self._context = context
        self._catalog = context.catalog
        self._sleep = sleep
        self._lane = context.pacer.lane("callers")
        # Oldest first.
        self._pending: dict[ServiceName, _Pending] = {}
        self._instances = 0
        # When the present round began; 0 before the first.
        self._round_s = 0.0

    def add(
        self,
        key: Key,
        version: str,
        calls: int,
        errors: int,
        sample_ms: Sequence[float],
    ) -> None:
        """Count calls to an instance. ``sample_ms`` has the latencies of some."""
        name = key[0]
        if (pending := self._pending.get(name)) is None:
            since_s = self._round_s or self._context.clock.now_s()
            pending = self._pending[name] = _Pending(since_s, since_s)
        if not pending.versions:
            release = self._catalog.release(name)
            pending.step_ms = release.step_ms if release else 0
        counts = VersionCounts(version, calls, errors)
        if sample_ms:
            add_sample(counts.latencies, calls, sample_ms)
            counts.squares = calls * calls / len(sample_ms)
        if (of_version := pending.versions.get(version)) is None:
            of_version = pending.versions[version] = VersionCounts(version)
        add_counts(of_version, counts)
        if (of_instance := pending.instances.get((key, version))) is not None:
            add_counts(of_instance, counts)
        elif self._instances < MAX_PENDING:
            self._instances += 1
            pending.instances[key, version] = counts

    async def run(self) -> None:
        """Report until cancelled."""
        self._round_s = self._context.clock.now_s()
        while True:
            await self._sleep(RELEASE_ROUND_S)
            if self._context.clock.now_s() >= self._round_s + ROUND_S:
                await self.report()
            else:
                await self._write(self._released(), with_instances=False)

    async def report(self) -> None:
        """Write the counts of this round."""
        self._round_s = self._context.clock.now_s()
        names = list(dict.fromkeys((*self._released(), *self._pending)))
        await self._write(names, with_instances=True)

    def _released(self) -> list[ServiceName]:
        releases = self._catalog.policy_history.releases
        return [
            name
            for name, release in releases.items()
            if release.phase is ReleasePhase.RUNNING and name in self._pending
        ]

    async def _write(self, names: list[ServiceName], *, with_instances: bool) -> None:
        context = self._context
        if not self._catalog.rules.version_traffic:
            self._pending, self._instances = {}, 0
            return
        if not context.proposals.has_leader():
            return
        spreader, left = Spreader(self._lane, self._sleep, RESTS_S), iter(names)
        with suppress(RegistryError):
            for _ in range(MAX_COMMANDS):
                versions: list[ServiceCounts] = []
                instances: list[InstanceCounts] = []
                size_bytes = 0
                async for name in self._lane.paced(left):
                    if self._pending[name].versions:
                        versions.append(self._take_versions(name))
                        size_bytes += len(encode(versions[-1]))
                    if with_instances:
                        instances.append(self._take_instances(name))
                        size_bytes += len(name) + len(instances[-1].rows)
                    if size_bytes > MAX_BYTES:
                        break
                if not size_bytes:
                    return
                await context.propose(
                    NoteVersions(
                        versions=tuple(versions),
                        instances=tuple(instances),
                        at_ms=context.clock.wall_ms(),
                    )
                )
                if size_bytes <= MAX_BYTES:
                    return
                await spreader.rest(COMMAND_STEPS)

    def _take_versions(self, name: ServiceName) -> ServiceCounts:
        pending = self._pending[name]
        span_ms = self._span_ms(pending.versions_since_s)
        kept = nlargest(MAX_VERSIONS, pending.versions.values(), key=_importance)
        pending.versions, pending.versions_since_s = {}, self._context.clock.now_s()
        return ServiceCounts(name, span_ms, pending.step_ms, tuple(kept))

    def _take_instances(self, name: ServiceName) -> InstanceCounts:
        pending = self._pending.pop(name)
        self._instances -= len(pending.instances)
        kept = nlargest(
            MAX_INSTANCES, pending.instances.items(), key=lambda i: _importance(i[1])
        )
        rows = [
            InstanceRow(
                host_port(key[1], key[2]),
                version,
                counts.calls,
                counts.errors,
                {bucket: round(calls) for bucket, calls in counts.latencies.items()},
            )
            for (key, version), counts in kept
        ]
        span_ms = self._span_ms(pending.instances_since_s)
        return InstanceCounts(name, span_ms, msgspec.msgpack.encode(rows))

    def _span_ms(self, since_s: float) -> int:
        return max(1, int((self._context.clock.now_s() - since_s) * 1000))


def _importance(counts: VersionCounts) -> tuple[int, int]:
    return counts.errors, counts.calls
