"""Selects and orders the instances for Eureka's list responses. No I/O.

A response is either a full list or a *delta*, which has just the recent changes.

Lists can be long, so the functions that build them are generators. Each ``yield`` marks
a point at which the calling code may pause and let other tasks run.
"""

from collections import Counter
from collections.abc import Callable, Collection, Generator, Iterator, Sequence
from dataclasses import dataclass
from enum import StrEnum
from itertools import chain
from operator import attrgetter

from registry.protocols.eureka.reading.entries import Address, Identity, Mirrored
from registry.protocols.eureka.reading.mirror import State
from registry.state.catalog.indexes import stands_for

# How many instances are processed between two yields.
STEP = 50

type Steps[T] = Generator[None, None, T]
MayRead = Callable[[str], bool]
ByApp = dict[str, list[Mirrored]]


class DeltaAction(StrEnum):
    """What a client does with an instance of a delta."""

    ADDED = "ADDED"
    MODIFIED = "MODIFIED"
    DELETED = "DELETED"


ADDED, MODIFIED, DELETED = DeltaAction.ADDED, DeltaAction.MODIFIED, DeltaAction.DELETED

# Instances of one application that all have the same delta action.
Run = tuple[DeltaAction, list[Mirrored]]
Application = tuple[str, list[Run]]


@dataclass(frozen=True, slots=True)
class ApplicationList:
    """A response before it is rendered."""

    version: int
    hashcode: str
    # A lazy iterator: each application is built only when it is rendered, so that the
    # garbage collector has fewer live objects to scan.
    applications: Iterator[Application]


def with_regions(ours: State, remote: State, regions: Collection[str]) -> Steps[State]:
    """Add the instances of the linked datacenters that are named in ``regions``.

    Failover instances from those datacenters are dropped, to avoid duplicates.
    """

    def joined(
        own: Sequence[Mirrored], copies: Sequence[Mirrored]
    ) -> Steps[list[Mirrored]]:
        found: list[Mirrored] = []
        for part in parts(own):
            found += [each for each in part if each.names.datacenter not in regions]
            yield
        for part in parts(copies):
            found += [each for each in part if each.names.datacenter in regions]
            yield
        return found

    return State(
        (yield from joined(ours.entries, remote.entries)),
        max(ours.version, remote.version),
        (yield from joined(ours.deleted, remote.deleted)),
        ours.since_s,
        ours.is_complete and remote.is_complete,
    )


def whole(state: State, may_read: MayRead) -> Steps[ApplicationList]:
    """List all instances."""
    shown, _ = yield from _shown(state.entries, may_read)
    hashcode = yield from _hashcode(shown)
    by_app = yield from _by_app(shown)
    return ApplicationList(state.version, hashcode, _sorted(ADDED, by_app))


def delta(state: State, may_read: MayRead) -> Steps[ApplicationList]:
    """Build a delta: each recently changed instance once, in its current state.

    If the mirror may have missed recent changes, the delta includes all instances. It
    may still lack a deletion, so the client may keep a deleted instance. No other error
    is possible. The client notices the extra instance because the response's hash code
    does not match its own list, and then fetches the full list.

    Within each application, the instances have this order:

    1. Added and modified instances.
    2. Deleted instances. They come later because of the Java client. When it first
       meets an application, it copies all of that application's instances from the
       delta, including deleted ones. A deletion that it had processed before that
       moment would thus be undone.
    3. Added or modified instances that have the address of a deleted instance. Some
       clients identify instances by address, so they must see the deletion first.
    """
    shown, _ = yield from _shown(state.entries, may_read)
    hashcode = yield from _hashcode(shown)
    gone: dict[Identity, Mirrored] = {}
    for part in parts((yield from _deleted(state, may_read))):
        gone.update([(entry.names.identity, entry) for entry in part])
        yield
    # Each changed entry, with a flag that is true if no client can have seen it yet.
    changed: list[tuple[Mirrored, bool]] = []
    for part in parts(shown):
        for entry in part:
            was_gone = gone.pop(entry.names.identity, None) is not None
            if was_gone or not state.is_complete or entry.changed_s >= state.since_s:
                changed.append((entry, entry.is_new and not was_gone))
        yield
    runs: dict[str, tuple[list[Mirrored], ...]] = {}
    vacated: set[tuple[str, Address]] = set()
    for part in parts(list(gone.values())):
        for entry in part:
            _runs_of(runs, entry)[2].append(entry)
            vacated.add((entry.names.identity[0], entry.names.address))
        yield
    for some in parts(changed):
        for entry, is_new in some:
            added, modified, _, last = _runs_of(runs, entry)
            if (entry.names.identity[0], entry.names.address) in vacated:
                last.append(entry)
            else:
                (added if is_new else modified).append(entry)
        yield
    actions = (ADDED, MODIFIED, DELETED, MODIFIED)
    applications = ((app, list(zip(actions, runs[app], strict=True))) for app in runs)
    return ApplicationList(state.version, hashcode, applications)


def replacing_delta(state: State, may_read: MayRead) -> Steps[ApplicationList]:
    """Delete all instances of each changed application, then add the current ones.

    This works around bugs in eureka-js-client 4.5:

    - It ignores the hash code, and never fetches the full list again.
    - It identifies instances by address. If several instances share an address, it adds
      the first of them that is UP.
    - It keeps a MODIFIED instance even if the instance is DOWN.
    - It modifies or deletes an application's first instance instead of the matching
      one. We sort all lists by address, so that the matching instance is always the
      first.
    - Its lists by VIP address mix applications, so a deletion may remove another
      application's instance at the same address. We add such instances again.
    """
    shown, hidden = yield from _shown(state.entries, may_read)
    hashcode = yield from _hashcode(shown)
    present = yield from _by_app(shown)
    former = yield from _by_app(hidden + (yield from _deleted(state, may_read)))
    added: ByApp = {}
    for app, entries in present.items():
        if (
            app in former
            or not state.is_complete
            or any(entry.changed_s >= state.since_s for entry in entries)
        ):
            added[app] = entries
            former[app] = former[app] + entries if app in former else entries
        yield
    vacated: set[Address] = set()
    for part in chain.from_iterable(map(parts, former.values())):
        vacated.update([entry.names.address for entry in part])
        yield
    for app in [app for app in present if app not in added]:
        if neighbours := [e for e in present[app] if e.names.address in vacated]:
            added[app] = neighbours
        yield
    applications = chain(_sorted(DELETED, former), _sorted(ADDED, added))
    return ApplicationList(state.version, hashcode, applications)


def parts[T](items: Sequence[T]) -> Iterator[Sequence[T]]:
    """Split the items into parts that each take at most 3 ms to render."""
    return (items[start : start + STEP] for start in range(0, len(items), STEP))


def rank_of(entry: Mirrored) -> tuple[bool, bool, int]:
    """Return a sort key for instances that have the same application and id.

    Clients get only the instance with the highest key. These rules decide, in order:

    1. A local instance beats an instance from another datacenter.
    2. An instance that got the id that it asked for beats one that got a substitute id.
       An instance gets a substitute if its id is already in use by a service that was
       registered with another token.
    3. The newer instance wins.
    """
    registration = entry.sighting.instance.registration
    is_ours = not entry.names.datacenter
    return is_ours, not stands_for(registration), registration.generation


def _shown(
    entries: list[Mirrored], may_read: MayRead
) -> Steps[tuple[list[Mirrored], list[Mirrored]]]:
    """Return the entries that a client gets, and the duplicates that are left out.

    Entries are duplicates if they have the same application and instance id. That can
    happen if they were registered through two different APIs. Clients would count them
    as one instance, so we keep the entry that ``rank_of`` ranks highest.
    """
    shown: dict[Identity, Mirrored] = {}
    hidden: list[Mirrored] = []
    for part in parts(entries):
        for entry in part:
            if entry.names.is_shown_to(may_read):
                other = shown.setdefault(entry.names.identity, entry)
                if other is not entry:
                    lower, higher = sorted((entry, other), key=rank_of)
                    shown[entry.names.identity] = higher
                    hidden.append(lower)
        yield
    return list(shown.values()), hidden


def _deleted(state: State, may_read: MayRead) -> Steps[list[Mirrored]]:
    found: list[Mirrored] = []
    for part in parts(state.deleted):
        recent = [entry for entry in part if entry.changed_s >= state.since_s]
        found += [entry for entry in recent if entry.names.is_shown_to(may_read)]
        yield
    return found


def _hashcode(shown: list[Mirrored]) -> Steps[str]:
    counts: Counter[str] = Counter()
    for part in parts(shown):
        counts.update([entry.status for entry in part])
        yield
    return "".join(f"{status}_{count}_" for status, count in sorted(counts.items()))


def _by_app(entries: list[Mirrored]) -> Steps[ByApp]:
    found: ByApp = {}
    for part in parts(entries):
        for entry in part:
            found.setdefault(entry.names.identity[0], []).append(entry)
        yield
    return found


def _sorted(action: DeltaAction, by_app: ByApp) -> Iterator[Application]:
    for app, entries in by_app.items():
        yield app, [(action, sorted(entries, key=attrgetter("names.address")))]


def _runs_of(
    runs: dict[str, tuple[list[Mirrored], ...]], entry: Mirrored
) -> tuple[list[Mirrored], ...]:
    return runs.setdefault(entry.names.identity[0], ([], [], [], []))
