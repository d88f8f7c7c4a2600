"""Which instances a list or a delta has, and in what order. Pure.

Each function is a generator that yields wherever other tasks may get their turn.
"""

from collections import Counter
from collections.abc import Callable, Generator, Iterator, Sequence
from dataclasses import dataclass
from enum import StrEnum
from operator import attrgetter
from typing import TypeVar

from registry.protocols.eureka.reading.entries import Entry, Identity
from registry.protocols.eureka.reading.mirror import State

# Between two yields.
STEP = 100
# Makes a hash that no client can arrive at, so that it reads everything. An error would
# not do: py-eureka-client takes it for a failed server.
FETCH_ALL = "FETCH_ALL_1_"

T = TypeVar("T")
Steps = Generator[None, None, T]
MayRead = Callable[[str], bool]
ByApp = dict[str, list[Entry]]


class Action(StrEnum):
    """What a client does with an instance of a delta."""

    ADDED = "ADDED"
    MODIFIED = "MODIFIED"
    DELETED = "DELETED"


# Instances of one application, with one action.
Run = tuple[Action, list[Entry]]


@dataclass(frozen=True, slots=True)
class Listing:
    """An answer before it is rendered."""

    version: int
    hashcode: str
    applications: list[tuple[str, list[Run]]]


def whole(state: State, may_read: MayRead) -> Steps[Listing]:
    """List all instances."""
    shown, _ = yield from _shown(state.entries, may_read)
    hashcode = yield from _hashcode(shown)
    by_app = yield from _by_app(list(shown.values()))
    applications: list[tuple[str, list[Run]]] = []
    for app, entries in by_app.items():
        applications.append((app, [(Action.ADDED, _by_address(entries))]))
        yield
    return Listing(state.version, hashcode, applications)


def delta(state: State, may_read: MayRead) -> Steps[Listing]:
    """List each instance that changed lately once, as it is now.

    The deleted ones come late: a Java client that meets an application that it lacks
    takes all of its instances, also deleted ones that it has passed. But an instance at
    a deleted one's address comes after it, for clients that go by the address.
    """
    shown, _ = yield from _shown(state.entries, may_read)
    hashcode = yield from _hashcode(shown)
    gone: dict[Identity, Entry] = {}
    vacated = set()
    for part in parts((yield from _deleted(state, may_read))):
        gone.update([(entry.names.identity, entry) for entry in part])
        vacated.update([entry.names.address for entry in part])
        yield
    runs: dict[str, tuple[list[Entry], ...]] = {}
    for part in parts(list(shown.values())):
        for entry in part:
            names = entry.names
            was_gone = gone.pop(names.identity, None) is not None
            if was_gone or entry.changed_s >= state.since_s:
                added, modified, _, last = _runs_of(runs, entry)
                if names.address in vacated:
                    last.append(entry)
                else:
                    (added if entry.is_new and not was_gone else modified).append(entry)
        yield
    for part in parts(list(gone.values())):
        for entry in part:
            _runs_of(runs, entry)[2].append(entry)
        yield
    actions = (Action.ADDED, Action.MODIFIED, Action.DELETED, Action.MODIFIED)
    applications: list[tuple[str, list[Run]]] = []
    for app, lists in runs.items():
        applications.append((app, list(zip(actions, lists, strict=True))))
        yield
    suffix = "" if state.is_complete else FETCH_ALL
    return Listing(state.version, hashcode + suffix, applications)


def replacing_delta(state: State, may_read: MayRead) -> Steps[Listing]:
    """Delete all instances of each application that changed, and add the present ones.

    This is for eureka-js-client 4.5. It ignores the hash and never reads everything
    again, knows instances by address, and keeps a MODIFIED one that is DOWN. And it
    modifies or deletes the first instance of an application instead of the one that it
    found. So all lists are sorted by address, which makes that one the first.
    """
    shown, hidden = yield from _shown(state.entries, may_read)
    hashcode = yield from _hashcode(shown)
    present = yield from _by_app(list(shown.values()))
    former = yield from _by_app(hidden + (yield from _deleted(state, may_read)))
    deleted: list[tuple[str, list[Run]]] = []
    added: list[tuple[str, list[Run]]] = []
    for app in present | former:
        entries = present.get(app, [])
        if (
            app in former
            or not state.is_complete
            or any(entry.changed_s >= state.since_s for entry in entries)
        ):
            known = _by_address(entries + former.get(app, []))
            deleted.append((app, [(Action.DELETED, known)]))
            yield
            if entries:
                added.append((app, [(Action.ADDED, _by_address(entries))]))
        yield
    suffix = "" if state.is_complete else FETCH_ALL
    return Listing(state.version, hashcode + suffix, deleted + added)


def parts(items: Sequence[T]) -> Iterator[Sequence[T]]:
    """Return the items in parts that take a fraction of a millisecond."""
    return (items[start : start + STEP] for start in range(0, len(items), STEP))


def generation_of(entry: Entry) -> int:
    """Of two instances with one identity, clients get the one where this is higher."""
    return entry.sighting.instance.registration.generation


def _shown(
    entries: list[Entry], may_read: MayRead
) -> Steps[tuple[dict[Identity, Entry], list[Entry]]]:
    """Return one entry for each identity, and those that these hide.

    Two APIs can register the same identity. Clients would count it once.
    """
    shown: dict[Identity, Entry] = {}
    hidden: list[Entry] = []
    for part in parts(entries):
        for entry in part:
            if may_read(entry.names.service):
                other = shown.setdefault(entry.names.identity, entry)
                if other is not entry:
                    older, newer = sorted((entry, other), key=generation_of)
                    shown[entry.names.identity] = newer
                    hidden.append(older)
        yield
    return shown, hidden


def _deleted(state: State, may_read: MayRead) -> Steps[list[Entry]]:
    found: list[Entry] = []
    for part in parts(state.deleted):
        recent = [entry for entry in part if entry.changed_s >= state.since_s]
        found += [entry for entry in recent if may_read(entry.names.service)]
        yield
    return found


def _hashcode(shown: dict[Identity, Entry]) -> Steps[str]:
    counts: Counter[str] = Counter()
    for part in parts(list(shown.values())):
        counts.update([entry.status for entry in part])
        yield
    return "".join(f"{status}_{count}_" for status, count in sorted(counts.items()))


def _by_app(entries: list[Entry]) -> Steps[ByApp]:
    found: ByApp = {}
    for part in parts(entries):
        for entry in part:
            found.setdefault(entry.names.identity[0], []).append(entry)
        yield
    return found


def _by_address(entries: list[Entry]) -> list[Entry]:
    return sorted(entries, key=attrgetter("names.address"))


def _runs_of(
    runs: dict[str, tuple[list[Entry], ...]], entry: Entry
) -> tuple[list[Entry], ...]:
    return runs.setdefault(entry.names.identity[0], ([], [], [], []))
