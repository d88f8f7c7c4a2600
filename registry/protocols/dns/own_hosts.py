"""Resolves hosts that are names in our DNS zone, such as ``db1.node.consul``.

The operating system's resolver either does not know our zone, or forwards the query
back to us. We therefore resolve such a host directly from the catalog, and resolve it
again whenever a name in its resolution chain changes. The result goes to
``HostAddresses``, where DNS, xDS and ``registry why`` find it like any other host's
addresses.

Each resolution follows the whole chain of names, and never uses the cached result for
another host in our zone. Otherwise two names that point at each other would keep an
outdated address alive.
"""

import asyncio
from collections import OrderedDict
from collections.abc import Callable

from registry.health.probes.resolver import MAX_ADDRESSES
from registry.limits.budgets.pacer import Pacer
from registry.protocols.dns.listings import MAX_FOLLOWED
from registry.protocols.dns.node_names import dns_name
from registry.protocols.dns.zone import Zone
from registry.protocols.host_addresses import HostAddresses, packed_address
from registry.support.names.remote_names import datacenter_of, plain_name

NOT_IN_CATALOG = "it leads to no address in the catalog"
_POLL_S = 0.05


class OwnHosts:
    """Implements the ``OwnZone`` interface that ``HostAddresses`` uses."""

    def __init__(
        self,
        zone: Zone,
        hosts: HostAddresses,
        pacer: Pacer,
        is_ready: Callable[[], bool],
    ) -> None:
        self._zone = zone
        self._hosts = hosts
        self._is_ready = is_ready
        self._lane = pacer.lane("host addresses")
        self._due: OrderedDict[str, None] = OrderedDict()
        self._has_due = asyncio.Event()
        # `_labels` maps each host to the DNS labels of all names in its resolution
        # chain, and `_dependents` is the reverse index. We track labels instead of
        # service names, because the catalog's content decides which labels of a DNS
        # name form the service's name.
        self._labels: dict[str, tuple[str, ...]] = {}
        self._dependents: dict[str, set[str]] = {}

    def has(self, host: str) -> bool:
        return self._zone.own_labels(host) is not None

    def look_up(self, host: str) -> None:
        self._due[host] = None
        self._has_due.set()

    def forget(self, host: str) -> None:
        self._due.pop(host, None)
        for label in self._labels.pop(host, ()):
            dependents = self._dependents.get(label, set())
            dependents.discard(host)
            if not dependents:
                self._dependents.pop(label, None)

    def changed(self, name: str) -> None:
        """Re-resolve the hosts that may depend on this service, node or host."""
        if self._dependents:
            for host in self._dependents.pop(_labels_of(name)[0], ()):
                self.look_up(host)

    def restored(self) -> None:
        """Resolve all hosts again."""
        for host in self._labels:
            self.look_up(host)

    async def run(self) -> None:
        """Resolve hosts, until cancelled."""
        while True:
            await self._has_due.wait()
            await self._lane.pause()
            if not self._due:
                self._has_due.clear()
            elif self._is_ready():
                self._resolve(next(iter(self._due)))
            else:
                await asyncio.sleep(_POLL_S)

    def _resolve(self, host: str) -> None:
        way = [host]
        found: set[bytes] = set()
        # The hosts that we do not resolve from the catalog, and for which no name
        # server has answered.
        unknown: list[str] = []
        for name in way:  # The list grows during the loop.
            if (labels := self._zone.own_labels(name)) is not None:
                hosts = self._zone.hosts_at(labels, datacenter_of(name))
                way += [each for each in hosts if each not in way]
                del way[1 + MAX_FOLLOWED :]
            elif (addresses := self._hosts.of(name)) is not None:
                found.update(addresses)
            else:
                unknown.append(name)
        self._depend(host, [name for name in way if packed_address(name) is None])
        if found:
            self._hosts.resolved(host, tuple(sorted(found)[:MAX_ADDRESSES]), "")
        elif unknown:
            self._hosts.resolved(host, None, self._hosts.failure_of(unknown[0]))
        else:
            self._hosts.resolved(host, (), NOT_IN_CATALOG)

    def _depend(self, host: str, names: list[str]) -> None:
        self.forget(host)
        labels: set[str] = set()
        for name in names:
            # Leave out the DNS zone and the label `node` or `service` in front of it.
            # All hosts have these labels, so a change of a service called `node` would
            # affect every host.
            own = self._zone.own_labels(name)
            labels.update(_labels_of(name if own is None else ".".join(own[:-1])))
        self._labels[host] = tuple(labels)
        for label in labels:
            self._dependents.setdefault(label, set()).add(host)


def _labels_of(name: str) -> list[str]:
    return [label.lstrip("_") for label in dns_name(plain_name(name)).split(".")]
