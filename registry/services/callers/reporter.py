"""Writes the look-ups of this replica into the log; see ``registry.catalog.callers``.

    each second   new callers, and the first miss of an outage
    each round    callers that began or ceased to be steady, the times of those that
                  ask seldom, and the pulse

The reporter compares what it has seen with the catalog, and remembers nothing of what
it has written. So a command that is lost, or a restart, needs no special case.
Wall clocks may be wrong, so only indexes and monotonic time decide what a miss is.
"""

import asyncio
from collections import deque
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from math import inf

from registry.catalog.callers import EVERYTHING, OTHERS
from registry.catalog.commands import Dependency, DependencyKey, NoteCallers
from registry.catalog.limits import MAX_DEPENDENCIES
from registry.catalog.outages import Reason, ServiceState
from registry.catalog.records import POSITION_BITS
from registry.errors import RegistryError
from registry.fields import NAME
from registry.model import ServiceName
from registry.replication.context import ReplicaContext
from registry.replication.proposals import encode
from registry.services.callers.lookups import DNS, FOUND, WATCH, Lookups, Seen
from registry.services.callers.naming import Naming

EACH_S = 1.0
ROUND_S = 10.0
# Each look-up lengthens the next pause by this, up to a round. Repeated look-ups are
# then taken as one, which keeps the reporter below a hundredth of the processor.
PAUSE_PER_LOOKUP_S = 0.000_5
WATCHES_EACH_S = 5.0
# Tools that follow all services need some time to end the watch of a finished job.
WATCH_GRACE_S = 10.0
# A pulse can lag by two rounds. An older one means that its replica has stopped.
PULSE_LAG_MS = 23_000
# How often the log hears that callers still miss a service.
MISS_EACH_S = 600.0
# At a limit, a caller that has been silent for this time makes room for a new one.
IDLE_MS = 600_000
# In one command. A replica writes at most one command for each second.
MAX_BYTES = 48 * 1024
MAX_MISSED = 100
# How many idle callers each round selects while the catalog is full.
MAX_IDLE = 2_000


@dataclass(slots=True)
class _Sighting:
    address: str
    ways: set[str]
    seen_ms: int
    # Whether it was seen in this round, and in how many finished rounds in a row.
    is_fresh: bool = True
    rounds: int = 0

    @property
    def is_steady(self) -> bool:
        return self.rounds > 1


class CallerReporter:
    """Runs on every replica."""

    def __init__(self, context: ReplicaContext, lookups: Lookups) -> None:
        self._context = context
        self._catalog = context.catalog
        self._clock = context.clock
        self._lane = context.pacer.lane("callers")
        self._lookups = lookups
        self._replica = context.view().node_id
        self._seen: dict[DependencyKey, _Sighting] = {}
        self._due: dict[DependencyKey, None] = {}
        # The index of the last look-up that got nothing.
        self._missed: dict[ServiceName, int] = {}
        self._idle: list[DependencyKey] = []
        self._taken_ms = self._clock.wall_ms()
        self._taken_s = self._round_s = self._clock.now_s()
        self._watches_s = self._renewal_s = -inf
        # The indexes at the last looks at the watches. The first is a grace period old.
        looks = 1 + int(WATCH_GRACE_S / WATCHES_EACH_S)
        self._watch_indexes = deque([0] * looks, maxlen=looks)
        # A miss renews an outage that was last renewed up to this index.
        self._renewal_index = 0

    def counters(self) -> dict[str, float]:
        """Return the metrics."""
        return {
            "registry_dependencies": len(self._catalog.callers),
            "registry_lookups_dropped_total": self._lookups.dropped,
        }

    async def run(self) -> None:
        """Report until cancelled."""
        while True:
            count = await self.report()
            pause_s = EACH_S + count * PAUSE_PER_LOOKUP_S
            left_s = self._round_s + ROUND_S - self._clock.now_s()
            await asyncio.sleep(min(pause_s, max(EACH_S, left_s)))

    async def report(self) -> int:
        """Take the look-ups and write what is due. Return how many there were."""
        now_s = self._clock.now_s()
        is_round = now_s >= self._round_s + ROUND_S
        taken = self._lookups.take(ends_round=is_round)
        if not self._catalog.rules.outages:
            return 0
        commands = max(1, int(min(ROUND_S, now_s - self._taken_s) / EACH_S))
        self._taken_s, self._taken_ms = now_s, self._clock.wall_ms()
        index = self._catalog.index
        await self._take(taken.items())
        if now_s >= self._watches_s + WATCHES_EACH_S:
            self._watches_s = now_s
            self._watch_indexes.append(index)
            await self._take((seen, index) for seen in self._lookups.watches())
        if now_s >= self._renewal_s + MISS_EACH_S:
            self._renewal_s, self._renewal_index = now_s, index
        if is_round:
            self._round_s = now_s
            await self._end_round()
        if self._context.proposals.has_leader():
            with suppress(RegistryError):  # The next round finds the same differences.
                for _ in range(commands):
                    await self._write(has_pulse=is_round)
                    if not self._due:
                        break
        return len(taken)

    async def _take(self, taken: Iterable[tuple[Seen, int]]) -> None:
        naming = Naming(self._catalog)
        async for part in self._lane.slices(taken):
            for ((service, way, said, token), address), index in part:
                began_by = self._watch_indexes[0] if way == WATCH else index
                outage = self._catalog.missed_outage(service, began_by)
                # Any caller keeps the outage of a lost service from lapsing.
                if outage and (
                    outage.reason is Reason.ENDED or not way.startswith(FOUND)
                ):
                    name = ServiceName(service)
                    self._missed[name] = max(index, self._missed.get(name, 0))
                key = naming.key(service, (said, token, address), is_direct=way != DNS)
                self._see(key, way.removeprefix(FOUND), address)

    def _see(self, key: DependencyKey, way: str, address: str) -> None:
        if (seen := self._seen.get(key)) is None:
            if key not in self._catalog.callers.entries:
                if key[0] != EVERYTHING and not NAME.fullmatch(key[0]):
                    return
                if len(self._seen) >= MAX_DEPENDENCIES:
                    self._lookups.dropped += 1
                    return
            seen = self._seen[key] = _Sighting(address, set(), 0)
        seen.address, seen.seen_ms, seen.is_fresh = address, self._taken_ms, True
        if way not in seen.ways:
            seen.ways.add(way)
            stored = self._catalog.callers.entries.get(key)
            if stored is None or way not in stored.ways:
                self._due[key] = None

    async def _end_round(self) -> None:
        callers = self._catalog.callers
        # Before a restart, this replica may have marked some as steady.
        async for part in self._lane.slices(self._steady()):
            for key in part:
                if key not in self._seen and (stored := callers.entries.get(key)):
                    self._seen[key] = _Sighting(stored.address, set(), 0, False)
        async for part in self._lane.slices(list(self._seen)):
            for key in part:
                seen = self._seen[key]
                seen.rounds = seen.rounds + 1 if seen.is_fresh else 0
                seen.is_fresh = False
                if self._differs(key, seen):
                    self._due[key] = None
                elif not seen.rounds and not self._lag_ms(key, seen):
                    del self._seen[key]
                    self._due.pop(key, None)
        self._idle = []
        if len(callers) >= callers.limits.dependencies:
            async for part in self._lane.slices(list(callers.entries)):
                self._idle += filter(self._is_idle, part)
                if len(self._idle) >= MAX_IDLE:
                    break

    def _steady(self) -> list[DependencyKey]:
        return list(self._catalog.callers.steady.get(self._replica, ()))

    def _lag_ms(self, key: DependencyKey, seen: _Sighting) -> int:
        callers = self._catalog.callers
        stored = callers.entries.get(key)
        return max(0, seen.seen_ms - callers.seen_ms(stored)) if stored else 0

    def _differs(self, key: DependencyKey, seen: _Sighting) -> bool:
        stored = self._catalog.callers.entries.get(key)
        if stored is None or not seen.ways.issubset(stored.ways):
            return bool(seen.ways)
        if stored.is_unknown and not self._is_unknown(key[0]):
            return True
        if stored.steady_at == self._replica:
            return not seen.is_steady
        lag_ms = self._lag_ms(key, seen)
        age_ms = self._taken_ms - seen.seen_ms + lag_ms
        return lag_ms > 0 and (not stored.steady_at or age_ms > PULSE_LAG_MS)

    def _is_unknown(self, name: str) -> bool:
        state = self._catalog.state_of(name)
        return state is ServiceState.UNKNOWN and name != EVERYTHING

    async def _write(self, *, has_pulse: bool) -> None:
        written, dropped = await self._take_due()
        missed = await self._due_misses()
        pulse = self._catalog.callers.pulses.get(self._replica)
        if not (written or missed or (has_pulse and pulse)):
            return
        times = [one.seen_ms for one in written if one.steady_at]
        if has_pulse:
            keys = {one.key for one in written}
            async for part in self._lane.slices(self._steady()):
                others = (self._seen.get(key) for key in part if key not in keys)
                times += [seen.seen_ms if seen else 0 for seen in others]
        elif pulse:
            times.append(pulse.seen_ms)
        command = NoteCallers(
            replica=self._replica,
            expected=pulse.position if pulse else 0,
            steady_ms=min(times, default=0),
            dependencies=tuple(written),
            dropped=tuple(dropped),
            missed=tuple(missed),
            at_ms=self._clock.wall_ms(),
        )
        await self._context.propose(command)

    async def _take_due(self) -> tuple[list[Dependency], list[DependencyKey]]:
        """Return the dependencies for one command, and those that make room."""
        written, dropped, size_bytes = [], [], 0
        idle: dict[object, Iterator[DependencyKey]] = {}
        async for key in self._lane.paced(list(self._due)):
            del self._due[key]
            seen, is_unknown = self._seen[key], self._is_unknown(key[0])
            if not self._catalog.callers.has_room(key, is_unknown=is_unknown):
                limit, rivals = self._rivals(key[0], is_unknown=is_unknown)
                if limit not in idle:
                    idle[limit] = iter(sorted(filter(self._is_idle, rivals)))
                if (former := next(idle[limit], None)) is None:
                    self._give_up(key)
                    continue
                dropped.append(former)
                size_bytes += len(encode(former))
            ways = tuple(sorted(seen.ways))
            steady_at = self._replica if seen.is_steady else ""
            written.append(
                Dependency(key, seen.address, ways, seen.seen_ms, steady_at, is_unknown)
            )
            size_bytes += len(encode(written[-1]))
            if size_bytes > MAX_BYTES:
                break
        return written, dropped

    def _rivals(
        self, service: str, *, is_unknown: bool
    ) -> tuple[object, Iterable[DependencyKey]]:
        """Return a name for the limit that is reached, and what counts towards it."""
        callers = self._catalog.callers
        if callers.is_full(service):
            return service, (k for k in callers.of_service[service] if k[1] != OTHERS)
        return is_unknown, callers.unknown if is_unknown else self._idle

    def _is_idle(self, key: DependencyKey) -> bool:
        callers = self._catalog.callers
        stored = callers.entries.get(key)
        return stored is not None and self._taken_ms - callers.seen_ms(stored) > IDLE_MS

    def _give_up(self, key: DependencyKey) -> None:
        """Note only that the service has further callers."""
        seen = self._seen.pop(key)
        if key[1] != OTHERS:
            self._lookups.dropped += 1
            if key[0] in self._catalog.callers.of_service and seen.ways:
                self._see((key[0], OTHERS, ""), min(seen.ways), "")

    async def _due_misses(self) -> list[tuple[ServiceName, int]]:
        due = []
        async for name, index in self._lane.paced(list(self._missed.items())):
            outage = self._catalog.missed_outage(name, index)
            if outage is None:
                del self._missed[name]
            elif not outage.was_missed:
                due.append((name, index))
            elif outage.renewed_at >> POSITION_BITS > index:
                del self._missed[name]
            elif outage.renewed_at >> POSITION_BITS <= self._renewal_index:
                due.append((name, index))
        return due[:MAX_MISSED]
