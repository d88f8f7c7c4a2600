"""The list of the catalog's stores.

A store may use the stores that are created before it. Code that must also change stores
created later belongs in ``State`` or in a command handler.
"""

from typing import Any

from registry.state.catalog.backup_times import BackupTimes
from registry.state.catalog.event_log import EventLog
from registry.state.catalog.expiring import ExpiringMap
from registry.state.catalog.failovers.failovers import Failovers
from registry.state.catalog.failovers.vacated import VacatedAddresses
from registry.state.catalog.indexes import BreakerRecords
from registry.state.catalog.instances.drains import Drains
from registry.state.catalog.instances.elections import Elections
from registry.state.catalog.instances.history import Histories
from registry.state.catalog.instances.instances import Instances
from registry.state.catalog.instances.machines import Machines
from registry.state.catalog.instances.name_claims import NameClaims
from registry.state.catalog.instances.named_checks import CheckResults
from registry.state.catalog.instances.tombstones import Tombstones
from registry.state.catalog.limits import LIMITS, Limits
from registry.state.catalog.outages.callers import Callers
from registry.state.catalog.outages.declarations import Expectation, Expectations
from registry.state.catalog.outages.outages import Outages
from registry.state.catalog.outages.replacements import Replacements
from registry.state.catalog.outages.setbacks import Setbacks
from registry.state.catalog.policies.policies import Policies
from registry.state.catalog.policies.unlistings import Unlistings
from registry.state.catalog.rules import rules_of
from registry.state.catalog.store import Store
from registry.state.catalog.syncs.copies import Copies
from registry.state.catalog.syncs.reservations import Reservations
from registry.state.catalog.syncs.syncs import Syncs
from registry.state.catalog.tokens.store import StoredTokens


class Stores:
    """All stores. Commands change them through ``State``; readers get ``Catalog``."""

    def __init__(self, limits: Limits) -> None:
        # The rules of the schema that all replicas have agreed on.
        self.rules = rules_of(0)
        self.machines = Machines()
        self.results = CheckResults()
        self.breakers = BreakerRecords()
        self.instances = Instances(self.machines, self.results, self.breakers)
        self.drains = Drains()
        self.tombstones = Tombstones(limits, self.instances.leases)
        self.history = Histories(limits, self.instances.leases)
        self.events = EventLog(max_events=limits.events)
        self.policies = Policies(limits)
        self.claims = NameClaims(limits)
        self.elections = Elections(self.claims)
        self.syncs = Syncs()
        self.copies = Copies(self.syncs, self.instances, self.claims)
        self.reservations = Reservations(self.syncs, limits.reserved_names)
        self.failovers = Failovers()
        self.outages = Outages(limits.outages)
        self.callers = Callers(limits)
        self.setbacks = Setbacks(limits.setbacks, self.history.own)
        self.expectations = Expectations(limits.expectations)
        self.vacated_addresses = VacatedAddresses(limits.vacated)
        self.unlistings = Unlistings()
        self.tokens = StoredTokens(limits)
        self.backups = BackupTimes()
        self.replacements = Replacements(self.setbacks)

    def stores(self) -> list[Store]:
        """Return the stores, in the order in which they were made."""
        return [getattr(self, name) for name in STORES]

    def expectation(self, name: str) -> Expectation | None:
        """Return how many instances a service should have, if that is declared.

        An operator's declaration takes priority over the instances' metadata.
        """
        if not self.rules.service_states:
            return None
        # Skip the call of ServiceName() for speed: every status change runs this.
        return self.expectations.of(name, self.instances.service(name))  # type: ignore[arg-type]

    def may_be_empty(self, name: str) -> bool:
        """True if a service is declared to need no instance."""
        expectation = self.expectation(name)
        return expectation is not None and not expectation.instances

    def expiring(self) -> tuple[ExpiringMap[Any], ...]:
        """Return the maps from which ``Lapse`` commands remove expired records."""
        return (*self.setbacks.maps, self.expectations.left)


# The class of each store, by its name in ``Stores``.
STORES = {n: type(s) for n, s in vars(Stores(LIMITS)).items() if isinstance(s, Store)}
