"""Keeps a copy of each instance of a source, until the instance has moved here.

``Sightings`` decides which instances have left the source. ``Mirror`` is the base class
that the import's loop calls. ``MarkedMirror`` has the rules for copies from Consul and
Eureka, and ``moving`` has the rules for copies from the earlier registry.
``transitions`` defines the states of an instance for both.
"""

from abc import ABC, abstractmethod
from collections.abc import Collection, Iterable
from dataclasses import dataclass

from registry.client import Refused
from registry.state.catalog.causes.cause_kinds import CauseKind, kind_of
from registry.sync.importing import losses
from registry.sync.importing.adapter import (
    MAX_WAIT_S,
    Clock,
    ImportEvent,
    InstanceList,
    Key,
    MarkingAdapter,
    Registrant,
    Report,
    for_each,
    reporting,
    shared_places,
)
from registry.sync.importing.transitions import (
    MARKED_TRANSITIONS,
    State,
    Transitions,
    Trigger,
)

RETRY_REFUSED_S = 30.0
RENEWALS_PER_LEASE = 3
ONLY_THERE = (
    "it has left this registry, but the source still lists it. If it has moved back,"
    " deregister it there and register it again"
)


@dataclass(slots=True)
class _Sighting:
    """The sequence numbers of the first and the last list that contained an id."""

    first: int
    last: int


class Sightings:
    """Compares the source's successive lists, to find the services that have left.

    A service that is missing from a list has not necessarily left. A source may keep
    its services only in memory, so after a restart it lists none, or the few that have
    registered again. The copies of the missing services must not be ended in that case.

    So a missing service counts as having left only if a *witness* proves that there was
    no restart. A witness is another service that is still listed, and was already
    listed before the missing service was last seen. A restart would have removed the
    witness, too.
    """

    def __init__(self) -> None:
        self._seen: dict[str, _Sighting] = {}
        self._number = 0

    def add(self, listed: Collection[str]) -> list[str]:
        """Add a complete list of ids, and return the ids that have newly left.

        >>> sightings = Sightings()
        >>> [sightings.add(ids) for ids in ("ab", "abc", "a", "a")]
        [[], [], [], ['b', 'c']]
        >>> [sightings.add(ids) for ids in ("", "x", "x", "x")]
        [[], [], [], []]

        A service has left only if it is missing from two lists in a row. The second
        list must also contain a witness: an older service, which proves that the source
        has not restarted (see the class). One list is not enough, because a list is
        read in parts, and the source may restart between two parts.
        """
        self._number += 1
        witness_since = self._number
        for service_id in listed:
            new = _Sighting(self._number, self._number)
            sighting = self._seen.setdefault(service_id, new)
            sighting.last = self._number
            witness_since = min(witness_since, sighting.first)
        left = [
            service_id
            for service_id, sighting in self._seen.items()
            if witness_since < sighting.last < self._number - 1
        ]
        for service_id in left:
            del self._seen[service_id]
        return left


@dataclass(slots=True)
class Tracked[D]:
    """An instance of the source, and what became of it here."""

    record: Registrant[D]
    # The time at which the source last listed the instance.
    seen_s: float
    state: State = State.NEW
    note: str = ""
    # The record from which the copy was made, or None if this run keeps no copy alive.
    written: Registrant[D] | None = None
    # The copy's heartbeat time after our last write. A different value means that the
    # service has sent a heartbeat itself.
    heartbeat: int | None = None
    # When the copy is renewed next, or a refused copy is tried again.
    due_s: float = 0.0

    # Only MarkedMirror uses the fields below.
    is_listed: bool = True
    # True if the source has definitely removed the instance. If the instance is merely
    # missing from one of the source's lists, its copy is still renewed.
    has_left: bool = False
    renewed_s: float = 0.0
    # Used after the instance has moved to this registry, or its copy has ended. This is
    # the last ``record.stamp`` that the import saw at that point. If the source later
    # shows another stamp, the instance has registered there again.
    stamp: str = ""
    # A copy from a former run is not removed before this time. Its service may have
    # moved to this registry, and then needs time to send a heartbeat or a check result.
    spared_until_s: float = 0.0
    # True if the copy exists here, but is not listed because another id has its
    # address.
    is_hidden: bool = False
    # Set if the copy was lost: this registry accepted it, but it has disappeared. This
    # is the result of ``MarkedMirror._circumstances`` at that time. The instance is
    # copied again only after that result has changed.
    lost_under: tuple[bool, str] | None = None


class Mirror[D](ABC):
    """The copies of one source. Its methods raise RegistryError."""

    def __init__(self, transitions: Transitions, report: Report, clock: Clock) -> None:
        self._transitions = transitions
        self._now_s = clock
        self._report = report
        self._tracked: dict[Key, Tracked[D]] = {}
        self._sightings = Sightings()
        self._events: list[ImportEvent] = []
        self._has_looked = False

    @property
    def refused(self) -> int:
        """How many instances could not be copied."""
        return sum(tracked.state is State.REFUSED for tracked in self._tracked.values())

    @abstractmethod
    async def look(self, there: InstanceList[D], here: InstanceList[D]) -> None:
        """Apply the source's changes to this registry."""

    async def renew(self) -> None:
        """Keep the copies alive, whether the source answers or not."""
        time_s = self._now_s()
        due = [t for t in self._tracked.values() if t.written and t.due_s <= time_s]
        with reporting(self._events, self._report):
            await for_each(due, self._renew)

    async def drop_leader_tags(self) -> None:
        """Remove the tag ``leader`` from copies of elected instances, before exit.

        This is needed because the copies outlast the command.
        """
        return

    def outlook(self) -> str:
        """Return a warning about what happens to the copies after the command ends.

        The warning may be empty.
        """
        return ""

    @abstractmethod
    async def _renew(self, tracked: Tracked[D]) -> None:
        """Renew the lease of a copy, unless its service has taken that over.

        A copy that has ended is not renewed either.
        """

    def _track(self, record: Registrant[D]) -> Tracked[D]:
        """Note that the source lists an instance now."""
        time_s = self._now_s()
        tracked = self._tracked.setdefault(record.key, Tracked(record, time_s))
        tracked.record, tracked.seen_s, tracked.has_left = record, time_s, False
        return tracked

    def _allows(self, tracked: Tracked[D], trigger: Trigger) -> bool:
        return tracked.state in self._transitions[trigger].before

    def _advance(self, tracked: Tracked[D], trigger: Trigger) -> None:
        """Change an instance's state without reporting the change to the user."""
        tracked.state = self._transitions[trigger].after

    def _apply(self, tracked: Tracked[D], trigger: Trigger, note: str = "") -> None:
        """Change the state and the note, and report them if either is new."""
        before = tracked.state, tracked.note
        self._advance(tracked, trigger)
        tracked.note = note
        if (tracked.state, note) != before:
            self._events.append(ImportEvent(tracked.record, tracked.state, note))

    def _keep_last_events(self) -> None:
        """Drop all unreported events except the last one of each instance.

        A later event can correct an earlier one. For example, a copy may turn out to be
        lost right after it was written.
        """
        self._events[:] = {one.found.key: one for one in self._events}.values()


class MarkedMirror[D](Mirror[D]):
    """Keeps the copies of Eureka's or Consul's instances up to date.

        listed there -> COPIED -+- its service registers, or reports, here -> MOVED
                                +- it is deregistered here                 -> ENDED
                                +- the source has ended it                 -> LEFT

    In the diagram, "there" is the source, and "here" is this registry. A metadata key
    marks each copy, to tell it from a service's own registration.

    The import uses the lists from both registries only to select the instances to
    examine. Before each write, the copy is read again. That way, the import never
    replaces or ends a registration that the service itself has just made.

    Once an instance is MOVED or ENDED, it is copied again only if it is missing here
    and registers again at the source. For example, a new service may have replaced a
    copy by registering at the same address. The import does not bring that copy back.

    A successful write does not prove that a copy stays, because writing the next copy
    may end or hide it. So before the import reports new copies to the user, it reads
    this registry again ("reads them back"). A copy that has vanished gets the state
    REFUSED.

    The copy of an elected instance has the tag ``leader`` only while this run is
    following the source.
    """

    def __init__(
        self, adapter: MarkingAdapter[D], report: Report, clock: Clock
    ) -> None:
        super().__init__(MARKED_TRANSITIONS, report, clock)
        self._adapter = adapter
        # The host:port pairs at which the source lists several services.
        self._shared: set[Key] = set()
        # The instances that have just got a new copy. ``_read_back`` still has to check
        # that this registry lists these copies.
        self._unconfirmed: set[Key] = set()

    async def drop_leader_tags(self) -> None:
        async def drop(tracked: Tracked[D]) -> None:
            tracked.record = self._adapter.as_follower(tracked.record)
            await self._try_to_settle(tracked, None)

        every = self._tracked.values()
        await for_each([t for t in every if t.written and t.written.is_elected], drop)

    def outlook(self) -> str:
        leases_s = [
            t.record.lease_s for t in self._tracked.values() if t.state is State.COPIED
        ]
        if not leases_s:
            return ""
        return (
            f"{len(leases_s)} not moved yet: without this command, a copy is listed"
            f" for at most {max(leases_s):g} s more, unless its service moves here"
        )

    async def look(self, there: InstanceList[D], here: InstanceList[D]) -> None:
        self._take(there, here)
        every = self._tracked.values()
        if not self._has_looked and not any(t.is_listed for t in every):
            self._report([])
        self._has_looked = True
        own: dict[Key, Registrant[D]] = {}
        if not self._adapter.separates:
            own = {e.address: e for e in here.records.values() if not e.copy_mark}
        pairs = [
            (tracked, here.records.get(key) or own.get(tracked.record.address))
            for key, tracked in self._tracked.items()
        ]
        with reporting(self._events, self._report):
            # Handle elected leaders last, so that a former leader loses the tag
            # ``leader`` before the new leader gets it.
            for is_elected in (False, True):
                some = [p for p in pairs if p[0].record.is_elected == is_elected]
                work = (pair for pair in some if self._needs_work(*pair))
                await for_each(work, lambda pair: self._try_to_settle(*pair))
            if self._unconfirmed:
                here = await self._adapter.read_here()
            await self._read_back(here)

    async def _read_back(self, here: InstanceList[D]) -> None:
        """Compare the copies that should be in this registry with its actual list."""
        hosts = {(one.name, one.host.lower()) for one in here.records.values()}
        missing = []
        for key, tracked in self._tracked.items():
            if key in here.records:
                if tracked.is_hidden:
                    tracked.is_hidden = False
                    self._apply(tracked, Trigger.UNHIDDEN)
            elif tracked.is_listed and (
                key in self._unconfirmed or tracked.state is State.COPIED
            ):
                missing.append(tracked)

        async def look_for(tracked: Tracked[D]) -> None:
            record = tracked.record
            if await self._adapter.find(record) is None:
                await self._explain_absence(tracked)
            elif (
                tracked.written
                and not self._adapter.separates
                and (record.name, record.host.lower()) in hosts
            ):
                tracked.is_hidden = True
                self._apply(tracked, Trigger.HIDDEN, losses.HIDDEN)

        async def try_to_look_for(tracked: Tracked[D]) -> None:
            try:
                await look_for(tracked)
            except Refused as error:
                self._apply(tracked, Trigger.REJECTED, error.detail)

        await for_each(missing, try_to_look_for)
        self._unconfirmed.clear()
        self._keep_last_events()

    async def _explain_absence(self, tracked: Tracked[D]) -> None:
        """Decide whether a missing copy was lost, or removed on purpose."""
        record = tracked.record
        cause = await self._adapter.cause_of_end(record)
        is_new = tracked.written is not None and record.key in self._unconfirmed
        if is_new or losses.is_loss(cause, is_shared=record.place in self._shared):
            note = losses.explained(cause, separates=self._adapter.separates)
            self._let_go(tracked, Trigger.LOST, note)
            tracked.lost_under = self._circumstances(tracked)
        elif tracked.written is not None:
            why = f": {cause}" if kind_of(cause) is CauseKind.REPLACED else ""
            self._let_go(tracked, Trigger.ENDED_HERE, f"it was ended here{why}")

    def _circumstances(self, tracked: Tracked[D]) -> tuple[bool, str]:
        """Return the two facts that decide whether a lost copy is made again.

        The first is whether this registry can hold several instances at one address.
        The second is the record's ``stamp``, which changes when the instance registers
        again at the source. One of them must change before the import tries again.
        Otherwise the copies at one address would keep replacing each other.
        """
        return self._adapter.separates, tracked.record.stamp

    async def _renew(self, tracked: Tracked[D]) -> None:
        await self._try_to_settle(tracked, None)

    def _take(self, there: InstanceList[D], here: InstanceList[D]) -> None:
        time_s = self._now_s()
        listed = [*map(_sighted, there.records.values()), *there.witnesses]
        if not self._has_looked:
            # Add the first list twice (again below). ``Sightings`` rules out a restart
            # of the source with the help of instances from an earlier list, and this
            # way it has such instances at once. That is safe: if the source has
            # restarted while we read the list, each instance's ``stamp`` changes, so
            # ``Sightings`` sees it as a different instance.
            self._sightings.add(listed)
            self._adopt(e for k, e in here.records.items() if k not in there.records)
        left = set(self._sightings.add(listed))
        records = [one for one in there.records.values() if not one.export_mark]
        self._shared = shared_places(records)
        # Find the addresses that several services use, so that the copies there can be
        # made to share their address. Count this registry's records too, because a copy
        # must not replace another copy, or a service that is registered here.
        shared = shared_places([*records, *here.records.values()])
        for record in records:
            is_shared = record.place in shared
            self._track(self._adapter.sharing(record) if is_shared else record)
        electing = {record.name for record in records if record.is_elected}
        for key, tracked in list(self._tracked.items()):
            tracked.is_listed = key in there.records
            if tracked.is_listed:
                continue
            if tracked.record.is_elected or tracked.record.name in electing:
                tracked.record = self._adapter.as_follower(tracked.record)
            missing_s = time_s - tracked.seen_s
            if _sighted(tracked.record) in left or missing_s >= MAX_WAIT_S:
                tracked.has_left = True
            if tracked.has_left and tracked.written is None:
                del self._tracked[key]

    def _adopt(self, unlisted: Iterable[Registrant[D]]) -> None:
        """Track a former run's copies of instances that the source no longer lists.

        They are not removed at once, as the source may just have been restarted. Each
        copy stays until its service moves to this registry, or until its lease ends.
        """
        for copy in unlisted:
            if copy.copy_mark and self._adapter.is_from_source(copy):
                self._tracked[copy.key] = Tracked(
                    *(copy, self._now_s(), State.COPIED),
                    has_left=True,
                    written=copy,
                    spared_until_s=self._now_s() + MAX_WAIT_S,
                )

    def _needs_work(self, tracked: Tracked[D], local: Registrant[D] | None) -> bool:
        if not self._allows(tracked, Trigger.WRITTEN):
            self._follow_released(tracked, is_here=local is not None)
            return tracked.state is State.NEW
        if local is not None and (local.is_claimed or not local.copy_mark):
            return True
        if tracked.lost_under is not None:
            is_changed = tracked.lost_under != self._circumstances(tracked)
            return tracked.is_listed and is_changed
        is_refused = tracked.state is State.REFUSED and not tracked.is_hidden
        if is_refused and self._now_s() < tracked.due_s:
            return False
        if tracked.written is None:
            return tracked.is_listed
        is_changed = tracked.record.details != tracked.written.details
        return local is None or is_changed or self._may_remove(tracked)

    def _follow_released(self, tracked: Tracked[D], *, is_here: bool) -> None:
        """Track an instance that has moved here or ended, and so has no copy."""
        if is_here:
            tracked.stamp = tracked.record.stamp
            if tracked.note == ONLY_THERE:
                self._apply(tracked, Trigger.BACK_HERE)
        elif tracked.is_listed and tracked.stamp != tracked.record.stamp:
            self._advance(tracked, Trigger.BACK_AT_SOURCE)
        elif tracked.is_listed and self._allows(tracked, Trigger.MISSING_HERE):
            # The instance has left this registry, but the source still lists it. Either
            # the source's entry is stale, or the service has moved back to the source.
            # We cannot tell which, so just tell the user.
            self._apply(tracked, Trigger.MISSING_HERE, ONLY_THERE)

    def _may_remove(self, tracked: Tracked[D]) -> bool:
        return tracked.has_left and tracked.spared_until_s <= self._now_s()

    async def _try_to_settle(
        self, tracked: Tracked[D], local: Registrant[D] | None
    ) -> None:
        try:
            await self._settle(tracked, local)
        except Refused as error:
            tracked.due_s = self._now_s() + RETRY_REFUSED_S
            tracked.is_hidden = False
            self._apply(tracked, Trigger.REJECTED, error.detail)

    async def _settle(self, tracked: Tracked[D], local: Registrant[D] | None) -> None:
        """Update one copy, or hand it over if its service has moved here.

        ``local`` is what this registry's last list showed for the instance: the record
        with the same key, or else a service's own registration at the same address. It
        may be None.
        """
        tracked.lost_under = None
        copy = await self._adapter.find(tracked.record)
        if local is not None and local.key != tracked.record.key:
            # A different registration is at the copy's address. Before schema 9, this
            # registry lists only one id per address, so the copy could be listed in
            # place of that real instance. Remove the copy.
            if (former := copy or tracked.written) and (copy is None or copy.copy_mark):
                await self._adapter.remove(former)
            # Find out whose registration ``local`` is. If the source lists its id too,
            # it is a different instance, which hides the copy.
            if local.key in self._tracked:
                self._let_go(tracked, Trigger.HIDDEN, losses.HIDDEN)
            else:  # The copy's service has registered here under a new id.
                self._let_go(tracked, Trigger.TAKEN_OVER, "")
        elif any(one is not None and not one.copy_mark for one in (copy, local)):
            await self._release(tracked)
        elif copy is None:
            await self._settle_missing(tracked)
        elif copy.is_claimed or tracked.heartbeat not in (None, copy.heartbeat):
            await self._release(tracked)
        elif self._may_remove(tracked):
            await self._adapter.remove(copy)
            self._forget(tracked)
        elif tracked.has_left and not self._is_deposed(tracked, copy):
            tracked.heartbeat = copy.heartbeat
            tracked.due_s = self._now_s() + copy.lease_s / RENEWALS_PER_LEASE
        elif (
            tracked.written is None or tracked.written.details != tracked.record.details
        ):
            await self._write(tracked, copy)
        elif tracked.due_s <= self._now_s():
            self._renewed(tracked, await self._adapter.renew(tracked.record, copy))

    def _is_deposed(self, tracked: Tracked[D], copy: Registrant[D]) -> bool:
        has_tag = self._adapter.has_leader_tag
        return has_tag(copy) and not has_tag(tracked.record)

    async def _settle_missing(self, tracked: Tracked[D]) -> None:
        written = tracked.written
        if not tracked.is_listed:
            self._forget(tracked)
        elif (
            written is None
            or written.stamp != tracked.record.stamp
            or self._now_s() - tracked.renewed_s >= written.lease_s
        ):
            await self._write(tracked, None)
        else:
            await self._explain_absence(tracked)

    async def _write(self, tracked: Tracked[D], copy: Registrant[D] | None) -> None:
        record = tracked.record
        is_adopted = copy is not None and self._allows(tracked, Trigger.FOUND_HERE)
        if tracked.written is None or copy is None:
            # Remember to check later that this registry lists the new copy. Do so
            # before the write, because the write has several steps. It may fail halfway
            # if another copy replaces this one meanwhile.
            self._unconfirmed.add(record.key)
        self._renewed(tracked, await self._adapter.write(record, copy))
        if is_adopted:
            self._advance(tracked, Trigger.FOUND_HERE)
            spared_s = record.lease_s if tracked.heartbeat else 0.0
            tracked.spared_until_s = self._now_s() + spared_s
            self._events.append(ImportEvent(record, State.KNOWN))
        if not tracked.is_hidden:
            self._apply(tracked, Trigger.WRITTEN)

    def _renewed(self, tracked: Tracked[D], heartbeat: int) -> None:
        tracked.written, tracked.heartbeat = tracked.record, heartbeat
        tracked.renewed_s = self._now_s()
        tracked.due_s = tracked.renewed_s + tracked.record.lease_s / RENEWALS_PER_LEASE
        if tracked.state is State.REFUSED and not tracked.is_hidden:
            self._apply(tracked, Trigger.WRITTEN)

    async def _release(self, tracked: Tracked[D]) -> None:
        record = tracked.written or tracked.record
        note = await self._adapter.release(record, is_listed=tracked.is_listed)
        self._let_go(tracked, Trigger.TAKEN_OVER, note)

    def _let_go(self, tracked: Tracked[D], trigger: Trigger, note: str) -> None:
        tracked.written = tracked.heartbeat = None
        tracked.is_hidden = False
        tracked.stamp = tracked.record.stamp
        self._apply(tracked, trigger, note)

    def _forget(self, tracked: Tracked[D]) -> None:
        del self._tracked[tracked.record.key]
        self._apply(tracked, Trigger.ENDED_AT_SOURCE)


def _sighted[D](record: Registrant[D]) -> str:
    return repr((record.key, record.stamp))
