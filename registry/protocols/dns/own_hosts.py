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
    """Resolves hosts that are names in our DNS zone, by reading the catalog.

    ``HostAddresses`` calls this class through the interface ``OwnZone``.
    """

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
        # These two maps tell us which hosts to resolve again after a service or a node
        # changes. Resolving a host can lead through several DNS names. `_labels` maps
        # the host to the labels (the parts between the dots) of all those names.
        # `_dependents` maps each label back to the hosts.
        #
        # We track labels instead of service names, because a DNS name alone does not
        # show which of its labels are the service's name. That depends on which
        # services exist.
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
        # The host names that we reach, but whose addresses are unknown. Such a name
        # must be resolved by a name server instead of from the catalog, and no name
        # server has answered for it.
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
            # From a name such as `db1.node.consul`, keep just `db1`. Leave out the DNS
            # zone, and the label `node` or `service` in front of the zone. All hosts
            # share those labels. If we tracked them, a change of a service that happens
            # to be called `node` would make us resolve every host again.
            own = self._zone.own_labels(name)
            labels.update(_labels_of(name if own is None else ".".join(own[:-1])))
        self._labels[host] = tuple(labels)
        for label in labels:
            self._dependents.setdefault(label, set()).add(host)


def _labels_of(name: str) -> list[str]:
    return [label.lstrip("_") for label in dns_name(plain_name(name)).split(".")]
