"""Writes this replica's lookups to the Raft log; see ``catalog.outages``.

A lookup that finds no instance is a *miss*. Time is divided into *rounds* of ROUND_S. A
caller is *steady* if it makes lookups in every round. Instead of writing the last
lookup time of each steady caller, a replica writes one timestamp for all of them, its
*pulse*.

The reporter writes:

- each second: new callers, misses, and the first miss of each outage;
- each round: the callers that became steady or stopped being steady, the last lookup
  times of infrequent callers, and the pulse.

To decide what to write, the reporter compares what it has seen with the catalog. It
does not remember what it has written. So a lost command or a restart needs no special
case.

Wall clocks may be wrong, so only log indexes and monotonic time decide whether a lookup
counts as a miss.

A loop over all lookups or callers sleeps between its steps (see ``spreading``).
Commands are kept small, because a replica cannot pause while it applies a command.

All steady callers together add about 2 KB a minute to the Raft log. An infrequent
caller adds up to 75 bytes for each lookup.
"""

import asyncio
from collections import deque
from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import islice
from math import inf

import msgspec

from registry.errors import RegistryError
from registry.model import ServiceName
from registry.replication.context import ReplicaContext
from registry.replication.proposals import encode
from registry.routing.callers.lacking_tags import LackingTags
from registry.routing.callers.lookups import DNS, FOUND, TAG, WATCH, Lookups, Seen
from registry.routing.callers.naming import Naming
from registry.routing.callers.protocols import stamp, without_stamps
from registry.routing.callers.spreading import COMMAND_STEPS, Sleep, Spreader
from registry.state.catalog.commands import (
    Dependency,
    DependencyKey,
    NoteCallers,
    NoteLooks,
)
from registry.state.catalog.limits import MAX_DEPENDENCIES
from registry.state.catalog.outages.caller_handlers import (
    counts_in_failover,
    missed_outage,
)
from registry.state.catalog.outages.callers import EVERYTHING, OTHERS, all_ways
from registry.state.catalog.outages.outage_kinds import Reason, ServiceState
from registry.state.catalog.outages.outages import Outage
from registry.state.catalog.records import POSITION_BITS
from registry.support.names.remote_names import datacenter_of, may_be_login
from registry.wire.fields import ANY_NAME

EACH_S = 1.0
ROUND_S = 10.0
# After the reporter has processed the buffered lookups, it sleeps for EACH_S, plus this
# time for each lookup that it processed. The extra time never extends beyond the end of
# the current round (ROUND_S). While the reporter sleeps, the buffer merges identical
# lookups into one. That keeps the reporter below 1 % of the CPU.
PAUSE_PER_LOOKUP_S = 0.000_5
# The total time that one call of ``report`` may sleep between its steps.
RESTS_S = 2.0
WATCHES_EACH_S = 5.0
# A client may watch a service that has no listed instance. That counts as a miss only
# if the watch is still open after this time. The delay is for tools that watch all
# services: when a job finishes and its instances go, such a tool needs some time to
# close its watch of that job.
WATCH_GRACE_S = 10.0
# Several lookups that find no instance of a service count as one lookup if they all
# happen within this time.
LOOKS_APART_S = 5.0
# A replica's *pulse* is one timestamp that says when its steady callers were last seen.
# While the replica runs, its pulse can be up to two rounds old. If the pulse in the
# catalog is older than this, the replica has stopped.
PULSE_LAG_MS = 23_000
# A caller's last lookup time is not written again while the stored time is more recent
# than this.
RECENT_MS = 10_000
# While callers keep finding no instance of a service, their misses are written to the
# log at this interval.
MISS_EACH_S = 600.0
# When a limit on stored callers is reached, a caller that has been silent for this long
# is dropped to make room for a new caller.
IDLE_MS = 600_000
# The most bytes that a replica writes per second, and in one command.
MAX_BYTES, COMMAND_BYTES = 48 * 1024, 24 * 1024
MAX_MISSED = 100
# While the catalog's table of callers is full, each round collects up to this many idle
# callers that may be dropped.
MAX_IDLE = 2_000


class _Sighting(msgspec.Struct, gc=False):
    address: str
    # The ways in which the caller has looked up the service, sorted.
    ways: tuple[str, ...]
    seen_ms: int
    # ``is_fresh`` is True if the caller was seen in the current round. ``rounds`` is
    # the number of consecutive finished rounds in which the caller was seen.
    is_fresh: bool = True
    rounds: int = 0

    @property
    def is_steady(self) -> bool:
        return self.rounds > 1


class CallerReporter:
    """Turns this replica's lookups into commands for the Raft log."""

    def __init__(
        self, context: ReplicaContext, lookups: Lookups, sleep: Sleep = asyncio.sleep
    ) -> None:
        self._context = context
        self._catalog = context.catalog
        self._clock = context.clock
        self._lane = context.pacer.lane("callers")
        self._sleep = sleep
        self._spreader = Spreader(self._lane, sleep, RESTS_S)
        self._lookups = lookups
        self._replica = context.view().node_id
        self._seen: dict[DependencyKey, _Sighting] = {}
        self._due: dict[DependencyKey, None] = {}
        # Maps a service to the log index at its last lookup that found no instance.
        self._missed: dict[ServiceName, int] = {}
        # Like ``_missed``, but for lookups that do not count as a miss at once. The
        # service counts as down only after several of them.
        self._looked: dict[ServiceName, int] = {}
        # These two fields tell what the log index was LOOKS_APART_S ago. ``_reports``
        # has the time and the log index of each run of ``report`` since then.
        # ``_settled_index`` is the log index of the last run before then.
        self._reports: deque[tuple[float, int]] = deque()
        self._settled_index = 0
        self._idle: list[DependencyKey] = []
        self._taken_ms = self._clock.wall_ms()
        self._taken_s = self._round_s = self._clock.now_s()
        self._watches_s = self._renewal_s = -inf
        # Maps each watched service that has no listed instance to the time when the
        # reporter first found it empty.
        self._watched_s: dict[str, float] = {}
        # The log index at the time of each recent scan of the open watches. The oldest
        # of these scans ran WATCH_GRACE_S ago.
        looks = 1 + int(WATCH_GRACE_S / WATCHES_EACH_S)
        self._watch_indexes = deque([0] * looks, maxlen=looks)
        # While callers keep missing a service, the reporter renews the service's outage
        # record now and then, so that the record does not expire. A renewal is due only
        # if the last one was at or before this log index. Every MISS_EACH_S, this index
        # is set to the current one.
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
            await self._sleep(min(pause_s, max(EACH_S, left_s)))

    async def report(self) -> int:
        """Process the buffered lookups, and write the changes that are due.

        Return the number of lookups.
        """
        now_s = self._clock.now_s()
        is_round = now_s >= self._round_s + ROUND_S
        taken = self._lookups.take(ends_round=is_round)
        if not self._catalog.rules.outages:
            return 0
        seconds = min(ROUND_S, max(EACH_S, now_s - self._taken_s))
        self._spreader = Spreader(self._lane, self._sleep, RESTS_S)
        self._taken_s, self._taken_ms = now_s, self._clock.wall_ms()
        index = self._catalog.index
        while self._reports and self._reports[0][0] <= now_s - LOOKS_APART_S:
            _, self._settled_index = self._reports.popleft()
        await self._take(taken.items())
        if now_s >= self._watches_s + WATCHES_EACH_S:
            self._watches_s = now_s
            self._watch_indexes.append(index)
            watches = ((seen, index) for seen in self._lookups.watches())
            empty = await self._take(watches)
            self._watched_s = {one: self._watched_s.get(one, now_s) for one in empty}
        if now_s >= self._renewal_s + MISS_EACH_S:
            self._renewal_s, self._renewal_index = now_s, index
        if is_round:
            self._round_s = now_s
            await self._end_round()
        if self._context.proposals.has_leader():
            # A failed write needs no retry: the next round finds the same differences.
            with suppress(RegistryError):
                commands = int(seconds * MAX_BYTES / COMMAND_BYTES)
                await self._write_due(commands, has_pulse=is_round)
                await self._write_looks()
        self._reports.append((now_s, self._catalog.index))
        return len(taken)

    async def _take(self, taken: Iterable[tuple[Seen, int]]) -> set[str]:
        """Record lookups. Return the services for which a lookup found no instance."""
        naming, empty = Naming(self._catalog), set()
        lacks = LackingTags(self._catalog).lacks
        has_stamps = self._catalog.rules.version_traffic
        has_link = self._catalog.failovers.has_link
        async for part in self._spreader.steps(taken):
            for ((service, asked, said, token), address), index in part:
                # A name like ``a@b`` is a remote service only if a link to ``b``
                # exists. Otherwise it may be a password from a URL, and must not be
                # stored.
                if may_be_login(service) and not has_link(datacenter_of(service)):
                    continue
                how, *tags = asked.split(TAG)
                way, _, protocol = how.partition("/")
                may_miss = tags and not way.startswith(FOUND)
                if may_miss and counts_in_failover(self._catalog, service):
                    any_case = bool(protocol) or way == DNS
                    if not any(tags) or lacks(service, tags, ignores_case=any_case):
                        self._note_look(ServiceName(service), index)
                    await self._lane.pause()
                if outage := missed_outage(self._catalog, service, index):
                    empty.add(service)
                if outage and way == WATCH:
                    began_by = self._watch_indexes[0]
                    outage = missed_outage(self._catalog, service, began_by)
                # A lookup that is marked FOUND normally does not count as a miss. The
                # exception is a service that is down because it has lost its last
                # instance (ENDED). Any lookup of such a service counts, and so keeps
                # its outage record from expiring.
                if outage and (
                    outage.reason is Reason.ENDED or not way.startswith(FOUND)
                ):
                    self._note_miss(ServiceName(service), outage, way, index)
                key = naming.key(service, (said, token, address), is_direct=way != DNS)
                self._see(key, way.removeprefix(FOUND), address)
                if (protocol or way == DNS) and has_stamps and key in self._seen:
                    self._see(key, stamp(protocol or DNS, key, self._taken_ms), address)
        return empty

    def _note_miss(
        self, name: ServiceName, outage: Outage, way: str, index: int
    ) -> None:
        """Record a lookup that found no instance.

        The lookup counts as a miss at once in these cases:

        - The service's outage record already has a miss, or says that the service has
          lost its last instance.
        - The lookup is a watch that has stayed open for WATCH_GRACE_S.
        - The cluster's schema is too old to count lookups.

        Any other lookup is written to the log as a *look* (``NoteLooks``). The catalog
        records a miss once it has counted enough looks.
        """
        is_known = outage.was_missed or outage.reason is Reason.ENDED
        watched_s = self._watches_s - self._watched_s.get(name, inf)
        stays = way == WATCH and watched_s >= WATCH_GRACE_S
        if stays or is_known or not self._catalog.rules.service_states:
            self._missed[name] = max(index, self._missed.get(name, 0))
        else:
            self._note_look(name, index)

    def _note_look(self, name: ServiceName, index: int) -> None:
        last = self._catalog.setbacks.looks.get(name)
        if last is None or last.position >> POSITION_BITS <= self._settled_index:
            self._looked[name] = max(index, self._looked.get(name, 0))

    async def _write_looks(self) -> None:
        if looks := tuple(islice(self._looked.items(), MAX_MISSED)):
            at_ms = self._clock.wall_ms()
            await self._context.propose(NoteLooks(looks=looks, at_ms=at_ms))
        for name, _ in looks:
            del self._looked[name]

    def _see(self, key: DependencyKey, way: str, address: str) -> None:
        if (seen := self._seen.get(key)) is None:
            if key not in self._catalog.callers.entries:
                if key[0] != EVERYTHING and not ANY_NAME.fullmatch(key[0]):
                    return
                if len(self._seen) >= MAX_DEPENDENCIES:
                    self._lookups.dropped += 1
                    return
            seen = self._seen[key] = _Sighting(address, (), 0)
        seen.address, seen.seen_ms, seen.is_fresh = address, self._taken_ms, True
        if way not in seen.ways:
            seen.ways = all_ways(seen.ways, (way,))
            stored = self._catalog.callers.entries.get(key)
            if stored is None or way not in stored.ways:
                self._due[key] = None

    async def _end_round(self) -> None:
        callers = self._catalog.callers
        # The catalog marks the callers that are steady at this replica, which means
        # that they make lookups here in every round. After a restart, ``_seen`` may
        # lack some of these callers. Add them, so that the next loop checks whether
        # they are still steady.
        async for part in self._spreader.steps(self._steady()):
            for key in part:
                if key not in self._seen and (stored := callers.entries.get(key)):
                    self._seen[key] = _Sighting(stored.address, (), 0, False)
        async for part in self._spreader.steps(list(self._seen)):
            for key in part:
                seen = self._seen[key]
                seen.rounds = seen.rounds + 1 if seen.is_fresh else 0
                seen.is_fresh = False
                stored = callers.entries.get(key)
                if self._differs(stored, seen):
                    self._due[key] = None
                elif not seen.rounds and (
                    stored is None or seen.seen_ms <= callers.seen_ms(stored)
                ):
                    del self._seen[key]
                    self._due.pop(key, None)
        self._idle = []
        if len(callers) >= callers.limits.dependencies:
            async for part in self._spreader.steps(list(callers.entries)):
                self._idle += filter(self._is_idle, part)
                if len(self._idle) >= MAX_IDLE:
                    break

    def _steady(self) -> list[DependencyKey]:
        return list(self._catalog.callers.steady.get(self._replica, ()))

    def _differs(self, stored: Dependency | None, seen: _Sighting) -> bool:
        """True if the catalog's record of a caller must be updated now."""
        if stored is None or (
            seen.ways != stored.ways and all_ways(seen.ways, stored.ways) != stored.ways
        ):
            return bool(seen.ways)
        if stored.is_unknown and not self._is_unknown(stored.key[0]):
            return True
        if stored.steady_at == self._replica:
            return not seen.is_steady
        shown_ms = self._catalog.callers.seen_ms(stored)
        if seen.seen_ms <= shown_ms:
            return False
        age_ms = self._taken_ms - shown_ms
        if stored.steady_at:
            return age_ms > PULSE_LAG_MS
        # The age is negative after the clock was set back.
        return not 0 <= age_ms < RECENT_MS or seen.is_steady

    def _is_unknown(self, name: str) -> bool:
        state = self._catalog.state_of(name)
        return state is ServiceState.UNKNOWN and name != EVERYTHING

    async def _write_due(self, commands: int, *, has_pulse: bool) -> None:
        """Write the callers whose records must be updated (``_due``) to the log.

        This uses at most ``commands`` commands. With ``has_pulse``, it also writes this
        replica's pulse, which is the oldest of its steady callers' last lookup times.

        The pulse goes into the last command. A caller that has stopped making lookups
        stays marked as steady until its record is updated. If the pulse were written
        before that update, it would be that caller's old time.
        """
        for left in reversed(range(commands)):
            written, dropped = await self._take_due()
            is_last = not (left and self._due)
            await self._write(written, dropped, has_pulse=has_pulse and is_last)
            if is_last:
                return
            await self._spreader.rest(COMMAND_STEPS)

    async def _write(
        self,
        written: list[Dependency],
        dropped: list[DependencyKey],
        *,
        has_pulse: bool,
    ) -> None:
        missed = await self._due_misses()
        pulse = self._catalog.callers.pulses.get(self._replica)
        if not (written or missed or (has_pulse and pulse)):
            return
        times = [one.seen_ms for one in written if one.steady_at]
        if has_pulse:
            keys = {one.key for one in written}
            async for part in self._spreader.steps(self._steady()):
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
        """Return the callers to write in one command, and the idle callers to evict.

        The idle callers are evicted to make room for the new callers.
        """
        written: list[Dependency] = []
        dropped: list[DependencyKey] = []
        size_bytes = 0
        idle: dict[object, Iterator[DependencyKey]] = {}
        async for part in self._spreader.steps(list(self._due)):
            callers = self._catalog.callers
            for key in part:
                del self._due[key]
                seen, stored = self._seen[key], callers.entries.get(key)
                if stored is not None and not self._differs(stored, seen):
                    continue  # Another replica has written this caller meanwhile.
                is_unknown = self._is_unknown(key[0])
                if stored is None and not callers.has_room(key, is_unknown=is_unknown):
                    limit, rivals = self._rivals(key[0], is_unknown=is_unknown)
                    if limit not in idle:
                        idle[limit] = iter(sorted(filter(self._is_idle, rivals)))
                    if (former := next(idle[limit], None)) is None:
                        self._give_up(key)
                        continue
                    dropped.append(former)
                    size_bytes += len(encode(former))
                steady_at = self._replica if seen.is_steady else ""
                row = Dependency(
                    key, seen.address, seen.ways, seen.seen_ms, steady_at, is_unknown
                )
                written.append(row)
                size_bytes += len(encode(row))
                if size_bytes > COMMAND_BYTES:
                    return written, dropped
        return written, dropped

    def _rivals(
        self, service: str, *, is_unknown: bool
    ) -> tuple[object, Iterable[DependencyKey]]:
        """Find the limit that prevents a new caller from being stored.

        Return an id for that limit, and the stored callers that count towards the
        limit.
        """
        callers = self._catalog.callers
        if callers.is_full(service):
            return service, (k for k in callers.of_service[service] if k[1] != OTHERS)
        return is_unknown, callers.unknown if is_unknown else self._idle

    def _is_idle(self, key: DependencyKey) -> bool:
        callers = self._catalog.callers
        stored = callers.entries.get(key)
        return stored is not None and self._taken_ms - callers.seen_ms(stored) > IDLE_MS

    def _give_up(self, key: DependencyKey) -> None:
        """Drop a caller that exceeds a limit, and count it under OTHERS instead."""
        seen = self._seen.pop(key)
        if key[1] != OTHERS:
            self._lookups.dropped += 1
            ways = without_stamps(seen.ways)
            if key[0] in self._catalog.callers.of_service and ways:
                self._see((key[0], OTHERS, ""), min(ways), "")

    async def _due_misses(self) -> list[tuple[ServiceName, int]]:
        due = []
        async for name, index in self._lane.paced(list(self._missed.items())):
            outage = missed_outage(self._catalog, name, index)
            if outage is None:
                del self._missed[name]
            elif not outage.was_missed:
                due.append((name, index))
            elif outage.renewed_at >> POSITION_BITS > index:
                del self._missed[name]
            elif outage.renewed_at >> POSITION_BITS <= self._renewal_index:
                due.append((name, index))
        return due[:MAX_MISSED]
