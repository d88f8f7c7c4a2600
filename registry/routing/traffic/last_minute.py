"""The calls of each version and instance in the last minute, from all replicas.

A *round* is one batch of counts that a replica has written for a service. Few rounds
are ever read, so they are kept encoded.

A round is written late if it had to wait for room in the log. Its timestamp is then
moved forward by that delay, so that its calls count as recent for longer. The next
round may be just as late, and the call rate must not fall until that round arrives.
"""

from collections import defaultdict
from collections.abc import Iterable
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from registry.limits.budgets.memory_budget import Worth
from registry.replication.context import ReplicaContext
from registry.routing.traffic.instance_rows import (
    InstanceRows,
    addresses_in,
    latencies_in,
    unpacked,
)
from registry.routing.traffic.latencies import add_latencies
from registry.routing.traffic.meter import (
    WINDOW_MS,
    Counted,
    recent_ms,
    traffic_of,
    weights_of,
)
from registry.state.catalog.commands import (
    CallCounts,
    InstanceCounts,
    NoteVersions,
    ServiceCounts,
)
from registry.state.catalog.machine import Listener
from registry.wire.traffic import InstanceTraffic

_NO_KEY = ("", "", "")
_TIME_BYTES = 8
# The approximate memory of one stored batch of counts, in addition to its encoded
# bytes.
_ROUND_BYTES = 150

_encode = msgspec.msgpack.Encoder().encode
_versions_in = msgspec.msgpack.Decoder(ServiceCounts).decode
_instances_in = msgspec.msgpack.Decoder(InstanceCounts).decode


class CalledInstances(NamedTuple):
    """The traffic of some instances, and the number of instances that were left out."""

    shown: list[InstanceTraffic]
    left_out: int


class _Rounds:
    """Stores each service's batches of counts, as a timestamp plus encoded bytes."""

    def __init__(self) -> None:
        self.entries: dict[str, list[bytes]] = {}
        self.memory_bytes = 0

    def add(self, at_ms: int, items: Iterable[ServiceCounts | InstanceCounts]) -> None:
        entries = self.entries
        for item in items:
            entry = (at_ms + item.late_ms).to_bytes(_TIME_BYTES) + _encode(item)
            entries.setdefault(item.service, []).append(entry)
            self.memory_bytes += _ROUND_BYTES + len(entry)

    def since(self, name: str, since_ms: int) -> list[tuple[int, bytes]]:
        first = since_ms.to_bytes(_TIME_BYTES)
        return [
            (int.from_bytes(entry[:_TIME_BYTES]), entry[_TIME_BYTES:])
            for entry in self.entries.get(name, ())
            if entry >= first
        ]

    def forget(self, names: list[str], before_ms: int) -> None:
        first = before_ms.to_bytes(_TIME_BYTES)
        for name in names:
            self.keep(name, [e for e in self.entries.get(name, ()) if e >= first])

    def keep(self, name: str, kept: list[bytes]) -> None:
        self.memory_bytes += _memory_of(kept) - _memory_of(self.entries.get(name, []))
        if kept:
            self.entries[name] = kept
        else:
            self.entries.pop(name, None)


def _memory_of(rounds: list[bytes]) -> int:
    return _ROUND_BYTES * len(rounds) + sum(map(len, rounds))


class LastMinute(Listener):
    """Keeps the counts that the replicas have written in about the last minute.

    Its size is bounded, as each replica may write only a limited number of bytes per
    round.
    """

    # When memory is short, counts may be dropped here only for services that have no
    # instances. If the counts of a running service were dropped, that service would
    # seem to have had no calls.
    evictable_up_to = Worth.DOWN

    def __init__(self, context: ReplicaContext) -> None:
        self._clock = context.clock
        self._pacer = context.pacer
        self._versions, self._instances = _Rounds(), _Rounds()

    def restored(self) -> None:
        """Discard all counts after the catalog was restored from a snapshot.

        The replica has skipped the log entries that the snapshot covers. Their counts
        are missing, so the call rates would be wrong.
        """
        self._versions, self._instances = _Rounds(), _Rounds()

    def versions_counted(self, command: NoteVersions) -> None:
        if command.at_ms in recent_ms(self._clock.wall_ms()):
            plain = [
                replace(one, first_tries=()) if one.first_tries else one
                for one in command.versions
            ]
            self._versions.add(command.at_ms, plain)
            self._instances.add(command.at_ms, command.instances)

    @property
    def memory_bytes(self) -> int:
        return self._versions.memory_bytes + self._instances.memory_bytes

    def names(self) -> list[str]:
        return list(self._versions.entries | self._instances.entries)

    def forget(self, name: str) -> None:
        self._versions.keep(name, [])
        self._instances.keep(name, [])

    async def forget_old(self) -> None:
        """Free the counts that are too old to be used."""
        for rounds in (self._versions, self._instances):
            async for names in self._pacer.lane("callers").slices(list(rounds.entries)):
                rounds.forget(names, self._since_ms())

    def _since_ms(self) -> int:
        return recent_ms(self._clock.wall_ms()).start

    def has_calls(self, service: str) -> bool:
        """True if calls to a version of this service were reported lately."""
        return bool(self._versions.since(service, self._since_ms()))

    def of_versions(self, service: str) -> dict[str, list[Counted]]:
        """Return each version's recent batches of counts."""
        found = defaultdict(list)
        for at_ms, encoded in self._versions.since(service, self._since_ms()):
            item = _versions_in(encoded)
            for one in item.versions:
                calls = one.calls + one.given_up
                counts = CallCounts(_NO_KEY, item.span_ms, calls, one.errors)
                counts.latencies, counts.given_up = one.latencies, one.given_up
                counts.deferred_ms = item.deferred_ms
                found[one.version].append(Counted(at_ms, counts))
        return dict(found)

    async def of_instances(self, service: str, limit: int) -> CalledInstances:
        """Return the traffic of up to ``limit`` instances.

        Those with the most failed or given-up calls come first. Ties are sorted by
        address.
        """
        if not limit:
            return CalledInstances([], await self._count_instances(service))
        lane, now_ms = self._pacer.lane("traffic"), self._clock.wall_ms()
        # All three dicts are keyed by version. Each value of ``errors`` maps an address
        # to its number of failed or given-up calls.
        parts: dict[str, list[InstanceRows]] = defaultdict(list)
        rounds: dict[str, list[Counted]] = defaultdict(list)
        errors: dict[str, dict[str, int]] = defaultdict(dict)
        kept = self._instances.since(service, self._since_ms())
        async for at_ms, encoded in lane.paced(kept):
            item = _instances_in(encoded)
            rows = unpacked(item.rows)
            parts[rows.version].append(rows)
            times = CallCounts(_NO_KEY, item.span_ms, deferred_ms=item.deferred_ms)
            rounds[rows.version].append(Counted(at_ms, times))
            failed = errors[rows.version]
            columns = zip(rows.addresses, rows.errors, rows.given_up, strict=True)
            for address, count, given_up in columns:
                failed[address] = failed.get(address, 0) + count + given_up
        ranked = [(-n, a, v) for v, failed in errors.items() for a, n in failed.items()]
        sums = {(a, v): _Sum(_NO_KEY) for _, a, v in sorted(ranked)[:limit]}
        # A call rate is the number of calls divided by a time span. Take that span from
        # the batches of the instance's whole version, not only from those in which the
        # instance appears, because a single instance may be called rarely.
        weighted = (
            each
            for version, found in rounds.items()
            for each in zip(parts[version], weights_of(found, now_ms), strict=True)
        )
        async for rows, weight in lane.paced(weighted):
            _add_rows(sums, rows, weight)
        shown = [_shown(*key, own) async for key, own in lane.paced(sums.items())]
        return CalledInstances(shown, len(ranked) - len(shown))

    async def _count_instances(self, service: str) -> int:
        by_version: dict[str, set[str]] = defaultdict(set)
        kept = self._instances.since(service, self._since_ms())
        async for _, encoded in self._pacer.lane("traffic").paced(kept):
            found = addresses_in(_instances_in(encoded).rows)
            by_version[found.version].update(found.addresses)
        return sum(map(len, by_version.values()))


class _Sum(CallCounts, gc=False):
    per_second: float = 0.0


def _add_rows(
    sums: dict[tuple[str, str], _Sum], rows: InstanceRows, weight: float
) -> None:
    columns = rows.addresses, rows.calls, rows.errors, rows.given_up, rows.latencies
    for address, calls, errors, given_up, latencies in zip(*columns, strict=True):
        if (own := sums.get((address, rows.version))) is not None:
            own.calls += calls + given_up
            own.errors += errors
            own.given_up += given_up
            own.per_second += (calls + given_up) * weight
            add_latencies(own.latencies, latencies_in(latencies))


def _shown(address: str, version: str, own: _Sum) -> InstanceTraffic:
    # The rate is 0 if all the instance's calls are newer than the rate's time window.
    # In that case, estimate the rate from the number of calls.
    rate = own.per_second or 1000 * own.calls / WINDOW_MS
    traffic = traffic_of(rate, own)
    return InstanceTraffic(
        address, version, own.calls, own.errors, traffic, own.given_up
    )
