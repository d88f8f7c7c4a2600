"""Records which caller looks up which service, and when it last did (since schema 11).

A (caller, service) pair is a *dependency*. Most callers make lookups all the time, and
updating each dependency's time again and again would flood the log. Instead, a replica
marks such a dependency as *steady*. From then on it writes a single *pulse* for all its
steady dependencies, which means "I have seen each of them since this time". When a
caller stops, the replica writes the time of its last lookup and removes the mark.

Invariants:

1. The "last seen" time that readers get is never later than the caller's last lookup at
   a reporting replica, by that replica's wall clock.
2. ``steady`` and ``pulses`` have the same replicas as keys.
3. ``entries`` is ordered by ``position``.
"""

from collections import OrderedDict
from collections.abc import Iterator
from functools import lru_cache

import msgspec
from msgspec.structs import replace

from registry.state.catalog.commands import Dependency, DependencyKey
from registry.state.catalog.groups import Groups
from registry.state.catalog.interning import shared_dependency
from registry.state.catalog.limits import Limits
from registry.state.catalog.rules import SchemaOf
from registry.state.catalog.store import Section, Store, free, of_map

# Used in place of a service's name when the client fetches all services.
EVERYTHING = "*"
# The ways in which a caller can be identified. Once a limit is reached, a service's
# further callers get no entry of their own. They share the entry OTHERS.
ITSELF, TOKEN, SERVICE, ADDRESS = "itself", "token", "service", "address"
OTHERS = "others"
# ``Dependency.ways`` lists how a caller looks up a service. Since schema 12, an entry
# may have the form PROTOCOL@NUMBER. The number identifies the time period in which the
# caller last used that protocol.
STAMP = "@"


class Pulse(
    msgspec.Struct, frozen=True, gc=False, array_like=True, forbid_unknown_fields=True
):
    """A replica's latest confirmation that its steady callers are still active.

    A caller is steady if it makes lookups continuously. One pulse covers all of a
    replica's steady callers, so that they need no log entries of their own.
    """

    position: int
    seen_ms: int


class Callers(Store):
    """Which callers look up which services. Each such pair is a ``Dependency``."""

    def __init__(self, limits: Limits) -> None:
        self.limits = limits
        self.entries: OrderedDict[DependencyKey, Dependency] = OrderedDict()
        self.pulses: dict[str, Pulse] = {}
        self.of_service: Groups[str, DependencyKey] = Groups()
        self.of_caller: Groups[str, DependencyKey] = Groups()
        # For each replica, the keys of the (caller, service) dependencies that it has
        # marked as steady, which means that the caller makes lookups continuously.
        self.steady: Groups[str, DependencyKey] = Groups()
        self.unknown: set[DependencyKey] = set()

    def seen_ms(self, dependency: Dependency) -> int:
        """Return when a stored dependency was last seen."""
        pulse = self.pulses.get(dependency.steady_at)
        return max(dependency.seen_ms, pulse.seen_ms if pulse else 0)

    def has_room(self, key: DependencyKey, *, is_unknown: bool) -> bool:
        """True if the limits leave room for this new dependency."""
        limits = self.limits
        if len(self.entries) >= limits.dependencies:
            return False
        if is_unknown and len(self.unknown) >= limits.unknown_dependencies:
            return False
        return key[1] == OTHERS or not self.is_full(key[0])

    def is_full(self, service: str) -> bool:
        """True if a service has reached its limit of individually recorded callers."""
        keys = self.of_service.get(service, ())
        return len(keys) - ((service, OTHERS, "") in keys) >= self.limits.callers

    def note(self, new: Dependency, position: int) -> None:
        """Record that a replica has seen a caller look up a service.

        If this (caller, service) pair already has a record, ``new`` is merged into it.
        """
        # ``ways`` lists how the caller looks the service up. If it is empty, no new
        # record is added. A replica sends an empty ``ways`` after a restart. It had
        # earlier marked the caller as steady (making lookups all the time), and now
        # just wants to remove that mark.
        if (former := self.entries.get(new.key)) is None:
            if new.ways and self.has_room(new.key, is_unknown=new.is_unknown):
                self.put(replace(new, position=position))
        elif ways := all_ways(former.ways, new.ways):
            seen_ms = max(new.seen_ms, self.seen_ms(former))
            key = former.key  # Reuse the key object that the indexes hold.
            self.put(
                replace(new, key=key, ways=ways, seen_ms=seen_ms, position=position)
            )

    def put(self, dependency: Dependency) -> None:
        """Store a dependency as the newest."""
        if (former := self.entries.get(dependency.key)) is None:
            dependency = shared_dependency(dependency)
        key, replica = dependency.key, dependency.steady_at
        self.entries[key] = dependency
        if former is None:
            self.of_service.add(key[0], key)
            self.of_caller.add(key[2], key)
        else:
            self.entries.move_to_end(key)
            if former.is_unknown:
                self.unknown.remove(key)
            if former.steady_at != replica:
                self._unmark(former)
        if dependency.is_unknown:
            self.unknown.add(key)
        if replica:
            self.steady.add(replica, key)
            self.pulses.setdefault(replica, Pulse(dependency.position, 0))

    def drop(self, key: DependencyKey) -> None:
        """Remove a dependency, if it is there."""
        if (former := self.entries.pop(key, None)) is None:
            return
        self.of_service.remove(key[0], key)
        self.of_caller.remove(key[2], key)
        self.unknown.discard(key)
        self._unmark(former)

    def _unmark(self, former: Dependency) -> None:
        if replica := former.steady_at:
            self.steady.remove(replica, former.key)
            if replica not in self.steady:
                del self.pulses[replica]

    def oldest(self) -> int:
        """Return the position of the oldest dependency, or 0 if there is none."""
        return next(iter(self.entries.values())).position if self.entries else 0

    def forget_before(self, before: int, count: int, position: int) -> None:
        """Remove old (caller, service) records, handling at most ``count`` of them.

        A record is old if it was last written before the log position ``before``. But
        if a replica has confirmed since then that the caller is still active, the
        record is kept, and counts as written at ``position``.
        """
        for _ in range(count):
            if not 0 < self.oldest() < before:
                return
            oldest = next(iter(self.entries.values()))
            pulse = self.pulses.get(oldest.steady_at)
            if pulse is not None and pulse.position >= before:
                self.put(replace(oldest, position=position))
            else:
                self.drop(oldest.key)

    def popitem(self) -> None:
        """Remove one dependency, so that ``free`` can empty the store in steps."""
        self.drop(next(iter(self.entries)))

    def sections(self) -> Iterator[Section]:
        pulses = of_map("pulses", tuple[str, Pulse], SchemaOf.outages, self.pulses)
        yield replace(pulses, is_sorted=True)
        yield Section(
            "dependencies", Dependency, SchemaOf.outages, self.entries.values, self.put
        )

    def discard(self, count: int) -> bool:
        return free(count, self)

    def __len__(self) -> int:
        return len(self.entries)


@lru_cache(256)
def all_ways(some: tuple[str, ...], others: tuple[str, ...]) -> tuple[str, ...]:
    """Merge two lists of the ways in which a caller looks up a service, sorted.

    Of several entries PROTOCOL@NUMBER with the same protocol, only the one with the
    highest number (the latest time period) is kept.
    """
    by_age = sorted({*some, *others}, key=lambda way: (len(way), way))
    return tuple(sorted({way.partition(STAMP)[:2]: way for way in by_age}.values()))
