"""Defines the list of machines, for both the command line and the console.

A reader's list contains each machine whose record the reader may see. It also contains
each host without a record, if an instance that the reader may see runs there, or was
lost there in the last hour.
"""

import re
from collections import defaultdict
from collections.abc import AsyncIterator, Iterable, Sequence
from heapq import merge, nsmallest
from itertools import groupby

from registry.discovery.hidden_names import Sees
from registry.discovery.machines.failures import has_failed, lost_registrations
from registry.discovery.machines.records import (
    AT_ONCE,
    Machine,
    machine_named,
    nodes_at,
)
from registry.model import Registration, Status
from registry.replication.context import ReplicaContext
from registry.state.catalog.indexes import host_value
from registry.state.catalog.instances.machines import site_of
from registry.state.catalog.views import is_listed
from registry.support.names.addresses import is_loopback
from registry.wire.machines import Usage

# A machine's `usage` names at most this many services, and this many zones.
MAX_NAMES = 200
_SORTED_AT_ONCE = 2_000
_IP_ADDRESS = re.compile(r"[0-9.]+|.*:.*")


class MachineList:
    """Lists the machines that one reader may see, for one request."""

    def __init__(self, context: ReplicaContext, sees: Sees) -> None:
        self._context = context
        self._catalog = context.catalog
        self._lane = context.pacer.lane("machines")
        self._sees = sees
        self._lost: defaultdict[str, list[Registration]] = defaultdict(list)

    async def after(
        self, last: str, *, with_hosts: bool, only_troubled: bool
    ) -> AsyncIterator[Machine]:
        """Yield the machines after ``last``, sorted by ``host_value`` of the name.

        With ``with_hosts``, also yield hosts that have no machine record.
        """
        catalog, names = self._catalog, list[str]()
        async for records in self._lane.slices(catalog.machines.find()):
            names += [
                host_value(record.registration.machine[0])
                for record in records
                if not only_troubled or record.status is not Status.HEALTHY
            ]
        if with_hosts:
            await self._find_lost()
            names += [] if only_troubled else [*catalog.instances.hosts(), *self._lost]
        parts = [
            sorted(name for name in part if name > last)
            async for part in self._lane.slices(names, _SORTED_AT_ONCE)
        ]
        async for name, _ in self._lane.paced(groupby(merge(*parts))):
            machine = await machine_named(catalog, name, self._sees, self._lane)
            if only_troubled and machine.status is Status.HEALTHY:
                continue
            if machine.records or (with_hosts and await self._is_host(machine)):
                yield machine

    async def _find_lost(self) -> None:
        async for r in self._lane.paced(await lost_registrations(self._context)):
            if self._sees(r.name):
                for name in _listed_under(r):
                    self._lost[name].append(r)

    async def _is_host(self, machine: Machine) -> bool:
        """True if a name without a machine record should be listed as a host.

        Some instance must use the name, and the name must not be the address of another
        machine.
        """
        name = machine.name
        is_used = name in self._lost or any(
            name in _listed_under(each.registration) for each in machine.instances
        )
        return is_used and not await nodes_at(
            self._catalog, name, self._sees, self._lane, limit=1
        )

    async def usage(self, machine: Machine) -> Usage:
        """Count a machine's listed, unhealthy, ejected and lost instances.

        ``machine`` must come from the method ``after``, which collects the lost
        instances.
        """
        catalog, instances = self._catalog, machine.instances
        names = {n for r in machine.records for n in r.shown.registration.machine}
        lost = {
            r.service_id: r
            for name in {host_value(n) for n in (machine.name, *names)}
            for r in self._lost.get(name, ())
        }
        every = [*(each.registration for each in instances), *lost.values()]
        failed, listed = list[Status](), 0
        async for part in self._lane.slices(instances, AT_ONCE):
            failed += [each.status for each in part if has_failed(each)]
            listed += sum(
                is_listed(each, is_panic=catalog.is_panic(each.registration.name))
                for each in part
            )
        return Usage(
            has_record=bool(machine.records),
            listed=listed,
            unhealthy=failed.count(Status.UNHEALTHY),
            cut_off=failed.count(Status.HEALTHY),
            lost=len(lost),
            services=_first(r.name for r in every),
            zones=_first(r.zone for r in every),
        )


def _listed_under(registration: Registration) -> Sequence[str]:
    """Return the machine names under which an instance appears in the list.

    A copy has exactly one machine, which its sync supplies. Any other instance can give
    several names for its machine:

    - If the first is a host name, only that name is returned. The others are just
      addresses of the same machine.
    - If the first is an IP address, it may be a proxy's address instead of the
      machine's. So the other names are returned too, except loopback addresses.
    """
    if registration.copy is not None:
        return (host_value(site_of(registration)),)
    first, *others = map(host_value, registration.machine or (registration.host,))
    if not others or not _IP_ADDRESS.fullmatch(first):
        return (first,)
    return (first, *(name for name in others if not is_loopback(name)))


def _first(names: Iterable[str]) -> list[str]:
    return nsmallest(MAX_NAMES, set(filter(None, names)))
