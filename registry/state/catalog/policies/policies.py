"""Stores the policies of the services that do not use the default (since schema 3)."""

from collections.abc import Iterable, Iterator
from typing import ClassVar

from registry.model import ServiceName
from registry.state.catalog.commands import NoteApplied
from registry.state.catalog.limits import Limits
from registry.state.catalog.outcomes import Code, Outcome
from registry.state.catalog.policies.policy import DEFAULT, Policy, Route
from registry.state.catalog.policies.policy_history import (
    PolicyChange,
    PolicyHistory,
    route_size,
)
from registry.state.catalog.records import PolicyRecord
from registry.state.catalog.rules import SchemaOf
from registry.state.catalog.store import Section, Store, free, getter

# The estimated memory of one route or subset, and the overhead of each string in it.
PART_BYTES, TEXT_BYTES = 300, 75


def routes_bytes(routes: Iterable[Route | None]) -> int:
    """Estimate how many bytes of memory these routes take.

    The estimate does not affect the outcome of any command.
    """
    return sum([route_size(one, PART_BYTES, TEXT_BYTES) for one in routes if one])


class Policies(Store):
    """The policies by service name. A service without instances can have one, too."""

    def __init__(self, limits: Limits) -> None:
        self.entries: dict[ServiceName, PolicyRecord] = {}
        self.get = getter(self.entries)
        self.history = PolicyHistory(limits.past_policy_bytes)
        # Takes a service's name, and returns the canary release that the traffic split
        # in the service's policy belongs to.
        self.release = getter(self.history.releases)
        # Maps each service to the default route in its settings file, as of the last
        # time that `registry apply` accepted the file. The most recently applied
        # service comes last. The leader may remove a service's policy between two
        # canary releases, but the service's entry here stays.
        self.applied: dict[ServiceName, Route | None] = {}
        self._max_applied = limits.policies
        # The estimated memory of the routes in ``entries`` and ``applied``. It counts
        # towards the memory quota.
        self.routes_bytes = 0

    def put(self, name: ServiceName, record: PolicyRecord) -> None:
        """Add or replace a service's policy."""
        self.routes_bytes += routes_bytes(record.policy.routes)
        self.routes_bytes -= routes_bytes(self.in_force(name).routes)
        self.entries[name] = record

    def remove(self, name: ServiceName) -> None:
        """Remove a policy that is present."""
        self.routes_bytes -= routes_bytes(self.entries.pop(name).policy.routes)

    def in_force(self, name: str) -> Policy:
        """Return a service's own policy, or else the default."""
        record = self.get(name)
        return DEFAULT if record is None else record.policy

    def changes(self, name: str) -> tuple[PolicyChange, ...]:
        """Return the last changes of a service's policy, oldest first."""
        if kept := self.history.entries.get(ServiceName(name)):
            return kept
        record = self.get(name)
        return () if record is None else (record.as_change(),)

    def names(self) -> list[ServiceName]:
        """Return a new list of the services that have a policy, oldest first."""
        return list(self.entries)

    def note_applied(self, _position: int, command: NoteApplied) -> Outcome:
        """Remember the default route that `registry apply` accepted for a service.

        The default route takes the calls that no other route matches. If too many
        services have such an entry, drop the oldest entry whose service has no policy.
        """
        record = self.get(command.name)
        if command.expected not in (-1, record.position if record else 0):
            return Outcome(Code.POLICY_CHANGED)
        self._drop_applied(command.name)
        self._add_applied(command.name, command.route)
        if len(self.applied) > self._max_applied:
            # ``applied`` now has more services than there can be policies, because both
            # have the same limit. So at least one of those services has no policy.
            self._drop_applied(next(n for n in self.applied if n not in self.entries))
        return Outcome(Code.OK)

    def _add_applied(self, name: ServiceName, route: Route | None) -> None:
        self.applied[name] = route
        self.routes_bytes += routes_bytes([route])

    def _drop_applied(self, name: ServiceName) -> None:
        self.routes_bytes -= routes_bytes([self.applied.pop(name, None)])

    HANDLERS: ClassVar = {NoteApplied: note_applied}

    def sections(self) -> Iterator[Section]:
        record = tuple[ServiceName, PolicyRecord]
        schema = SchemaOf.breakers_and_policies
        yield Section("policies", record, schema, self.entries.items, self.put)
        item, past = tuple[ServiceName, tuple[PolicyChange, ...]], self.history
        yield Section(
            "policy_history", item, SchemaOf.releases, past.entries.items, past.put
        )
        route, applied = tuple[ServiceName, Route | None], self.applied.items
        yield Section(
            "applied_routes", route, SchemaOf.applied_routes, applied, self._add_applied
        )

    def discard(self, count: int) -> bool:
        return free(count, self.entries, self.applied, *self.history.maps())
