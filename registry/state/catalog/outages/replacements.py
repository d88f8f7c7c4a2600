"""Tracks whether new instances have replaced a service's failed ones (since schema 15).

A dead instance with a check stays registered for an hour after its lease has expired,
because its check may pass again. The service should not count as degraded for that long
if other instances have taken the dead instance's place.

To decide that, each failure opens a *shortfall*, which records how many healthy
instances the service needs to be as large as before. The shortfall closes when the
service has that many, and a later scale-down does not reopen it. Once the shortfall is
closed, the dead instances no longer affect the service's state, but all other instances
still do. An instance is dead if its lease has expired and its port does not respond.
"""

from collections.abc import Iterator

import msgspec
from msgspec.structs import replace

from registry.model import CheckState, Instance, ServiceName, Status, Transition
from registry.state.catalog.causes.cause_kinds import is_silent
from registry.state.catalog.outages.outages import fails
from registry.state.catalog.outages.setbacks import SIBLINGS_WITHIN_MS, Setbacks
from registry.state.catalog.records import StoredService
from registry.state.catalog.rules import SchemaOf
from registry.state.catalog.store import Section, Store, free, of_map


class Shortfall(
    msgspec.Struct, frozen=True, gc=False, array_like=True, forbid_unknown_fields=True
):
    """How many healthy instances a service needs to make up for its failures."""

    needed: int
    # The time of the earliest failure whose instance has not been replaced yet. None if
    # all failed instances have been replaced.
    open_ms: int | None
    # When ``needed`` was last computed, or when the service reached that number of
    # healthy instances.
    at_ms: int


class Replacements(Store):
    """Tracks whether each service has replaced its failed instances (``Shortfall``).

    Invariant: a service has a record only if at least one of its instances is not
    healthy.
    """

    def __init__(self, setbacks: Setbacks) -> None:
        self._setbacks = setbacks
        self.entries: dict[ServiceName, Shortfall] = {}

    def covers(self, instance: Instance) -> bool:
        """True if an instance has been replaced, and its port does not respond."""
        r = instance.registration
        record = self.entries.get(r.name)
        if record is None or not is_silent(instance.cause):
            return False
        results = zip(r.checks, instance.results, strict=True)
        if any(
            not c.is_reported and x.state is not CheckState.FAILING for c, x in results
        ):
            return False
        return record.open_ms is None or instance.since_ms < record.open_ms

    def is_loss(self, service: StoredService, removed: Instance) -> bool | None:
        """Decide whether removing a failed instance counts as losing an instance.

        Returns False if other instances have replaced it, and True if the service is
        left with too few instances. Returns None if the service's ``Shortfall`` record
        cannot tell, for example because there is none. The caller then applies the
        usual rules for lost instances.
        """
        record = self.entries.get(service.name)
        if self.covers(removed):
            return False
        is_failing = fails(removed.status, removed.cause)
        if record is None or record.open_ms is None or not is_failing:
            return None
        return record.needed - service.healthy > self._lost(service)

    def _lost(self, service: StoredService) -> int:
        losses = self._setbacks.losses.get(service.name)
        return losses.count if losses else 0

    def follow(
        self, service: StoredService, line: Transition, before: Instance | None,
        alive_ms: int,
    ) -> None:  # fmt: skip
        """Update a service's shortfall after a transition of one of its instances.

        ``alive_ms`` is the time of the instance's last passing probe, or 0 if unknown.
        """
        if service.healthy == len(service.shown):
            self.entries.pop(service.name, None)
            return
        record = self.entries.get(service.name)
        was_failing = before is not None and fails(before.status, before.cause)
        if fails(line.after, line.cause) and not was_failing:
            record = self._opened(service, line, before, alive_ms or line.at_ms)
        if record is not None:
            if record.open_ms is not None and service.healthy >= record.needed:
                record = Shortfall(record.needed, None, line.at_ms)
            self.entries[service.name] = record

    def _opened(
        self, service: StoredService, line: Transition, before: Instance | None,
        failed_ms: int,
    ) -> Shortfall:  # fmt: skip
        """Return the service's shortfall after one more failure."""
        former, at_ms = self.entries.get(service.name), line.at_ms
        size, open_ms = len(service.shown), at_ms
        if former is not None:
            open_ms = at_ms if former.open_ms is None else min(at_ms, former.open_ms)
            # Computing ``needed`` scans all instances, so failures that happen close
            # together reuse the first result.
            if abs(at_ms - former.at_ms) < SIBLINGS_WITHIN_MS:
                return replace(former, open_ms=open_ms)
            # Leave out the other unhealthy instances: they have been replaced, or are
            # already counted in ``former``.
            size = 1 + sum(
                one.status is not Status.UNHEALTHY for one in service.shown.values()
            )
        # A pod's replacement often registers before the checks notice that the old pod
        # has died. Do not count such replacements towards the service's size before the
        # failure.
        after_ms, early = self._setbacks.successors(service, line, before, failed_ms)
        needed = size - early + self._lost(service)
        # A new instance that has already made up for an earlier failure must not make
        # up for this failure too. So where that could happen, require at least as many
        # healthy instances as the earlier failure did.
        if former and (former.open_ms is not None or former.at_ms > after_ms):
            needed = max(needed, former.needed)
        return Shortfall(needed, open_ms, at_ms)

    def sections(self) -> Iterator[Section]:
        item = tuple[ServiceName, Shortfall]
        yield of_map("shortfalls", item, SchemaOf.replacements, self.entries)

    def discard(self, count: int) -> bool:
        return free(count, self.entries)
