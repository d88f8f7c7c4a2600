"""The policy of each service that has its own. Pure; schema 3."""

from collections.abc import Iterator
from typing import ClassVar

from registry.catalog.commands import (
    APPLIED_ROUTES,
    BREAKERS_AND_POLICIES,
    RELEASES,
    NoteApplied,
)
from registry.catalog.limits import Limits
from registry.catalog.outcomes import Code, Outcome
from registry.catalog.policies.policy import DEFAULT, Policy, Route
from registry.catalog.policies.policy_history import PolicyChange, PolicyHistory
from registry.catalog.records import PolicyRecord
from registry.catalog.store import Section, Store, free, getter, of_map
from registry.model import ServiceName


class Policies(Store):
    """A policy belongs to a name, so its service may have no instances."""

    def __init__(self, limits: Limits) -> None:
        self.entries: dict[ServiceName, PolicyRecord] = {}
        self.get = getter(self.entries)
        self.history = PolicyHistory(limits.past_policy_bytes)
        # Returns the release that the split of a service's policy is for.
        self.release = getter(self.history.releases)
        # The default route of the file that `registry apply` has last accepted, oldest
        # first. It outlasts the policy, which the leader may remove between releases.
        self.applied: dict[ServiceName, Route | None] = {}
        self._max_applied = limits.policies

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
        """Return the names that have a policy of their own, oldest first; a copy."""
        return list(self.entries)

    def note_applied(self, _position: int, command: NoteApplied) -> Outcome:
        """Record a route. At the bound, a service without a policy loses its record."""
        record = self.get(command.name)
        if command.expected not in (-1, record.position if record else 0):
            return Outcome(Code.POLICY_CHANGED)
        self.applied.pop(command.name, None)
        self.applied[command.name] = command.route
        if len(self.applied) > self._max_applied:
            # There is such a service, because policies have the same bound.
            del self.applied[next(n for n in self.applied if n not in self.entries)]
        return Outcome(Code.OK)

    HANDLERS: ClassVar = {NoteApplied: note_applied}

    def sections(self) -> Iterator[Section]:
        record = tuple[ServiceName, PolicyRecord]
        yield of_map("policies", record, BREAKERS_AND_POLICIES, self.entries)
        item, past = tuple[ServiceName, tuple[PolicyChange, ...]], self.history
        yield Section("policy_history", item, RELEASES, past.entries.items, past.put)
        route = tuple[ServiceName, Route | None]
        yield of_map("applied_routes", route, APPLIED_ROUTES, self.applied)

    def discard(self, count: int) -> bool:
        return free(count, self.entries, self.applied, *self.history.maps())
