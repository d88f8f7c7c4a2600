"""Watches the catalog, and reports which services' xDS resources may have changed.

A service's resources depend on its instances, their addresses, its policy, and the
services that it fails over to. Instances of other datacenters, including those that
serve during a failover, are treated like local instances.
"""

import asyncio
from collections.abc import Callable, Hashable, Sequence

from registry.http.access.grants import EVERY
from registry.model import ServiceName
from registry.protocols.catalog_scan import CatalogScan
from registry.protocols.frontend import Context
from registry.protocols.spellings import Spellings
from registry.protocols.xds.former_policies import FormerPolicies
from registry.state.catalog.commands import Key
from registry.state.catalog.instances.name_claims import PORT
from registry.state.catalog.machine import Listener
from registry.state.catalog.records import PolicyRecord
from registry.state.catalog.views import Catalog

OnChange = Callable[[set[str] | None], None]


class Changes(Listener):
    """Collects the catalog's changes, and reports them once per event loop iteration.

    It is idle until ``use`` is called.
    """

    def __init__(self, context: Context, notify: OnChange) -> None:
        self._catalog = context.catalog
        self._hosts = context.hosts
        self._notify = notify
        self._is_used = False
        self._spellings = Spellings(context.catalog)
        self._scan = CatalogScan[str](self._read_name, context.pacer.lane("xDS names"))
        # Maps a name to the service that gets its calls, if that is a different
        # service. The values are the latest results of ``holder_of``.
        self._holders: dict[str, str] = {}
        # The services that fail over to another datacenter, and whose names end in
        # something like a port, as `shop:80` does. See ``holder_of``.
        self._with_port: set[str] = set()
        self._policies: dict[str, PolicyRecord] = {}
        # Maps a service to the services that fail over to it.
        self._dependents: dict[str, set[str]] = {}
        # Tracks when the IP addresses of a service's host names last changed. For each
        # service, this has the value of the counter ``hosts.version`` at that time.
        self._moved: dict[str, int] = {}
        self._names: Sequence[str] = ()
        self._remote_names: Sequence[str] = ()
        # The changed services to announce in the next iteration of the event loop. None
        # means all services.
        self._pending: set[str] | None = set()
        self._is_due = False
        # A version number for the set of all clusters. It rises when a service is added
        # or removed, or when a policy's clusters change.
        self.outline = 0
        self._has_other_clusters = False
        self.former = FormerPolicies(context, self._clusters_changed)
        self._hosts.on_change.append(self._hosts_moved)

    async def use(self) -> None:
        """Start following the catalog, and wait until all service names are known."""
        if not self._is_used:
            self._is_used = True
            self._hosts.use()
            self._read_catalog()
        while not self._scan.is_done:
            await asyncio.sleep(0)

    def stamp(self, service: str) -> Hashable:
        """Return a value that changes with a service's instances, policy or addresses.

        The value ignores changes of the service's failover services.
        """
        catalog = self._catalog
        record = catalog.policies.get(service)
        return (
            catalog.service_index(service) if catalog.counts(service)[0] else 0,
            0 if record is None else record.position,
            self._moved.get(service, 0),
            *[each.end_index for each in self.former.recent(service)],
        )

    def service_at(self, target: str) -> str:
        """Return the service that a gRPC client means by ``xds:///TARGET``.

        ``target`` is a service's name in any letter case, and may end with a port.
        """
        bare = PORT.sub("", target)
        for name in (target, bare):
            if self._catalog.counts(name)[0] or self._catalog.policies.get(name):
                return self.holder_of(name)
        lower = bare.lower()
        first = next(iter(self._spellings.of(lower)), lower)
        return self.holder_of(first)

    def holder_of(self, name: str) -> str:
        """Return the service that gets the calls for a name, usually ``name`` itself.

        There are three special cases:

        - The service ``name`` is blocked, because another service had that name first.
          The other service gets the calls.
        - ``name`` is ``shop:80``, and we know such a service only because it fails over
          to another datacenter. If we have our own ``shop``, then ``shop`` gets the
          calls, and ``:80`` is read as a port. So the name means the same as it would
          without the link to that datacenter.
        - ``name`` is ``shop:80``, and ``shop`` is a newer service. ``shop:80`` gets the
          calls only while it has an instance or a policy.
        """
        catalog = self._catalog
        if _is_failover_with_port(catalog, name) and not self._is_ours(name):
            bare = PORT.sub("", name)
            others = (bare, *self._spellings.of(bare.lower()))
            name = next(filter(self._is_ours, others), name)
        return catalog.senior_of_target(name) or name

    def _is_ours(self, name: str) -> bool:
        catalog = self._catalog
        return bool(catalog.instances.service(name) or catalog.policies.get(name))

    def policy_changed(self, name: ServiceName) -> None:
        if self._is_used:
            self._note({name})

    def changed(self, keys: list[Key]) -> None:
        if self._is_used:
            self._note({key[0] for key in keys})

    def restored(self) -> None:
        """Start over after the catalog was replaced by a snapshot."""
        if self._is_used:
            self._read_catalog()
            self._pending = None
            self._note(set())

    async def run(self) -> None:
        """Read all service names in the background whenever the catalog is restored.

        This rebuilds our indexes of the names. It runs until cancelled.
        """
        await self._scan.run()

    def _read_catalog(self) -> None:
        self.outline += 1
        self._names = self._catalog.names()
        self._remote_names = self._catalog.instances.remote_names.all()
        self._spellings = Spellings(self._catalog)
        self._holders.clear()
        self._with_port.clear()
        self._scan.begin(self._names)
        counts = self._catalog.counts
        self._moved = {name: at for name, at in self._moved.items() if counts(name)[0]}
        for name in {*self._policies, *self._catalog.policies.names()}:
            self._follow_policy(name)

    def _read_name(self, name: str) -> None:
        self._follow_name(name)
        if (holder := self.holder_of(name)) != name:
            self._holders.setdefault(name, holder)

    def _follow_name(self, name: str) -> None:
        self._spellings.follow(name)
        if _is_failover_with_port(self._catalog, name):
            self._with_port.add(name)
        else:
            self._with_port.discard(name)

    def _hosts_moved(self, keys: list[Key]) -> None:
        if self._is_used:
            services: set[str] = {key[0] for key in keys}
            self._moved.update(dict.fromkeys(services, self._hosts.version))
            self._note(services)

    def _clusters_changed(self, service: str) -> None:
        if self._is_used:
            self._has_other_clusters = True
            self._note({service})

    def _note(self, services: set[str]) -> None:
        for name in services:
            self._follow_name(name)
            if not self._catalog.counts(name)[0]:
                self._moved.pop(name, None)
        if self._pending is not None:
            self._pending |= services
        if not self._is_due:
            self._is_due = True
            asyncio.get_running_loop().call_soon(self._flush)

    def _flush(self) -> None:
        services, self._pending, self._is_due = self._pending, set(), False
        has_other_clusters, self._has_other_clusters = self._has_other_clusters, False
        if services is None:
            self._read_catalog()
            self._notify(None)
            return
        has_new_policy = [self._follow_policy(name) for name in services]
        catalog = self._catalog
        names, remote = catalog.names(), catalog.instances.remote_names.all()
        has_other_names = names is not self._names or remote is not self._remote_names
        concerned = services.union(*[self._dependents.get(s, ()) for s in services])
        holders = set(map(self._follow_holder, services | self._with_port)) - {""}
        if any(has_new_policy) or has_other_clusters or has_other_names or holders:
            self._names, self._remote_names = names, remote
            self.outline += 1
            concerned |= {EVERY, *holders}
            # A name that a client asks for, such as `Shop`, may now lead to a different
            # service; see ``service_at``. So also report the other spellings of the
            # changed names.
            for name in services:
                bare = PORT.sub("", name).lower()
                concerned.update((bare, *self._spellings.of(bare)))
        self._notify(concerned)

    def _follow_holder(self, name: str) -> str:
        """Recompute which service gets the calls for a name.

        If that has changed, return the previous service. Otherwise return "".
        """
        former, holder = self._holders.pop(name, name), self.holder_of(name)
        if holder != name:
            self._holders[name] = holder
        return "" if holder == former else former

    def _follow_policy(self, name: str) -> bool:
        """Update a service's cached policy. Return True if it has changed."""
        record, former = self._catalog.policies.get(name), self._policies.get(name)
        if record is former:
            return False
        if former is not None:
            del self._policies[name]
            for other in former.policy.failover:
                self._dependents[other].discard(name)
                if not self._dependents[other]:
                    del self._dependents[other]
        if record is not None:
            self._policies[name] = record
            for other in record.policy.failover:
                self._dependents.setdefault(other, set()).add(name)
        return True


def _is_failover_with_port(catalog: Catalog, name: str) -> bool:
    return catalog.failovers.get(name) is not None and PORT.search(name) is not None
