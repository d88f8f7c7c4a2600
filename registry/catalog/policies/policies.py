"""The policy of each service that has its own. Pure; schema 3."""

from collections.abc import Iterator

from registry.catalog.commands import BREAKERS_AND_POLICIES, RELEASES
from registry.catalog.limits import Limits
from registry.catalog.policies.policy import DEFAULT, Policy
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

    def sections(self) -> Iterator[Section]:
        record = tuple[ServiceName, PolicyRecord]
        yield of_map("policies", record, BREAKERS_AND_POLICIES, self.entries)
        item, past = tuple[ServiceName, tuple[PolicyChange, ...]], self.history
        yield Section("policy_history", item, RELEASES, past.entries.items, past.put)

    def discard(self, count: int) -> bool:
        return free(count, self.entries, *self.history.maps())
