"""Resolves registered hosts to IP addresses, for protocols that cannot return names.

``HostAddresses.of`` returns the cached addresses, and never waits. A name is looked up
when an instance with that host is registered or changes, and then periodically, in case
its address changes. ``Resolver`` applies a deadline to each lookup, and caches the
result for its TTL, but for at least 5 s.

All protocols of a replica share one ``HostAddresses``. It is idle until a protocol
calls ``use``, so no name server is queried unless a protocol needs addresses.

If this replica serves DNS, names in its DNS zone are resolved by ``own_zone`` instead
of a name server. If the host of another datacenter's instance is such a name, it refers
to a node or a service in that datacenter. The calling code must therefore translate a
host with ``name_of`` before it calls ``of``.

There is one entry for each host name in the catalog, so the catalog's limits bound the
number of entries.
"""

import asyncio
import socket
from collections import OrderedDict
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Protocol

import structlog

from registry.health.networks import NetworkRules
from registry.health.probes.causes import NAME_NOT_FOUND, NotReached
from registry.health.probes.resolver import Resolver
from registry.limits.budgets.pacer import Pacer
from registry.protocols.catalog_scan import CatalogScan
from registry.state.catalog.commands import Key
from registry.state.catalog.machine import Listener
from registry.state.catalog.views import Catalog
from registry.support.names.addresses import canonical_host
from registry.support.names.remote_names import remote_name

# All host names are looked up again periodically. This is the pause between two such
# passes.
REFRESH_S = 1.0
MAX_REFRESHED_PER_S = 200
# The limit on concurrent lookups of new names. The periodic refresh has a separate
# limit of the same size, so that names whose name server is down do not delay new
# names.
MAX_AT_ONCE = 32
# How long readers may wait for the first lookup of a name.
FIRST_LOOKUP_S = 2.0
_POLL_S = 0.01

log = structlog.get_logger()

# IP addresses, each of 4 or 16 bytes.
Addresses = tuple[bytes, ...]


class NameResolver(Protocol):
    """The part of ``Resolver`` that this module uses."""

    async def addresses(self, host: str) -> tuple[str, ...]: ...
    def expire(self, host: str) -> None: ...
    async def close(self) -> None: ...


class OwnZone(Protocol):
    """Resolves the names that this replica serves itself."""

    def has(self, host: str) -> bool: ...

    def look_up(self, host: str) -> None:
        """Schedule a lookup, whose result goes to ``HostAddresses.resolved``.

        ``resolved`` is called again whenever the result may have changed.
        """

    def forget(self, host: str) -> None: ...

    def changed(self, name: str) -> None:
        """Note that the lookup of a host outside our DNS zone has a new result."""


def system_resolver() -> NameResolver:
    """Return a resolver that may return addresses in any network.

    No network needs to be denied, because the registry never connects to these
    addresses.
    """
    return Resolver(NetworkRules(allow=(), deny=()))


def packed_address(host: str) -> bytes | None:
    """Return the bytes of an IP address in any notation, or None for a name."""
    if ":" in host:
        host = canonical_host(host).partition("%")[0]
    elif not host[-1:].isdigit():
        return None
    try:
        return socket.inet_pton(
            socket.AF_INET6 if ":" in host else socket.AF_INET, host
        )
    except OSError, ValueError:
        return None


@dataclass(slots=True)
class _Host:
    instances: set[Key] = field(default_factory=set)
    # How many times this host is used as the address of a Consul node.
    nodes: int = 0
    is_in_own_zone: bool = False
    addresses: Addresses | None = None
    # Why the last lookup failed, or empty if it succeeded.
    failure: str = ""
    # The deadline, in event loop time, until which ``first_lookups`` waits for this
    # host's first lookup. The first call that has to wait sets the deadline, and later
    # calls use the same one.
    awaited_until_s: float | None = None

    @property
    def is_new(self) -> bool:
        return self.addresses is None and not self.failure


class HostAddresses(Listener):
    """Tracks the host names in the catalog. The task ``run`` resolves them."""

    def __init__(
        self,
        catalog: Catalog,
        pacer: Pacer,
        make_resolver: Callable[[], NameResolver] = system_resolver,
        *,
        refresh_s: float = REFRESH_S,
    ) -> None:
        self._catalog = catalog
        self._make_resolver = make_resolver
        self._refresh_s = refresh_s
        self._hosts: dict[str, _Host] = {}
        # For most instances, we resolve the host itself. But for a remote instance,
        # ``name_of`` can return another name, such as `db1.node.consul@west`. This maps
        # the key of such an instance to that name.
        self._renamed: dict[Key, str] = {}
        # Names to look up now, without waiting for the periodic refresh.
        self._urgent: OrderedDict[str, None] = OrderedDict()
        self._has_urgent = asyncio.Event()
        self._lane = pacer.lane("host addresses")
        self._scan = CatalogScan(self._follow, self._lane)
        self._is_used = asyncio.Event()
        # Each callback is called with the instances whose host's addresses have
        # changed.
        self.on_change: list[Callable[[list[Key]], None]] = []
        # The DNS server sets this field. It must do so before calling ``use``.
        self.own_zone: OwnZone | None = None
        # Rises whenever ``of`` may answer differently for a registered host.
        self.version = 0
        # The number of names whose last lookup failed.
        self.failing = 0

    def __len__(self) -> int:
        return len(self._hosts)

    def use(self) -> None:
        """Start tracking and resolving the catalog's hosts."""
        if not self._is_used.is_set():
            self._is_used.set()
            self.restored()

    def counters(self) -> dict[str, float]:
        """Return the metrics."""
        return {
            "registry_host_names": len(self._hosts),
            "registry_host_names_unresolved": self.failing,
        }

    def name_of(self, host: str, datacenter: str) -> str:
        """Return the name under which an instance's host is resolved.

        ``datacenter`` is the instance's datacenter, or empty for a local instance. The
        result is normally ``host`` itself. But if a remote instance's host is a name in
        our DNS zone, it means a node or service of that other datacenter. The result
        then has the datacenter's suffix, as in ``db1.node.consul@west``.
        """
        if datacenter and self.own_zone is not None:
            there = remote_name(host, datacenter)
            return there if self.own_zone.has(there) else host
        return host

    def failure_of(self, host: str) -> str:
        """Return why the last lookup of a host failed, or "" if it did not."""
        known = self._hosts.get(host)
        return "" if known is None else known.failure

    def of(self, host: str) -> Addresses | None:
        """Return the addresses of a host, or an empty tuple if it does not exist.

        Return None if the addresses are unknown: the name server has never answered for
        this host, or its last answer is minutes old.
        """
        packed = packed_address(host)
        if packed is not None:
            return (packed,)
        known = self._hosts.get(host)
        return None if known is None else known.addresses

    async def first_lookups(self, hosts: Sequence[str]) -> None:
        """Wait until each of these names has been looked up once, with any result.

        These names are looked up before all others. The wait ends after
        ``FIRST_LOOKUP_S``, and later calls do not wait for the same name again.
        """
        now_s = asyncio.get_running_loop().time
        deadline_s = now_s() + FIRST_LOOKUP_S
        while not self._scan.is_done and now_s() < deadline_s:
            await asyncio.sleep(_POLL_S)
        awaited: list[tuple[_Host, float]] = []
        async for names in self._lane.slices(hosts):
            for name in names:
                host = self._hosts.get(name)
                if host is not None and host.is_new:
                    if host.awaited_until_s is None:
                        host.awaited_until_s = deadline_s
                    if name in self._urgent:
                        self._urgent.move_to_end(name, last=False)
                    awaited.append((host, host.awaited_until_s))
        for host, until_s in awaited:
            while host.is_new and host.instances and now_s() < until_s:
                await asyncio.sleep(_POLL_S)

    def changed(self, keys: list[Key]) -> None:
        if self._is_used.is_set():
            for key in keys:
                self._follow(key)

    def restored(self) -> None:
        """Rescan a restored catalog.

        Hosts that are still in it keep their addresses.
        """
        if not self._is_used.is_set():
            return
        former = [key for host in self._hosts.values() for key in host.instances]
        # The scan starts at the end of the list, so it adds the new instances before it
        # removes those in ``former``.
        own = self._catalog.instances.own_keys()
        self._scan.begin(former + own + self._catalog.remote_keys())

    async def run(self) -> None:
        """Resolve host names, until cancelled."""
        await self._is_used.wait()
        resolver = self._make_resolver()
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._scan.run())
                group.create_task(self._look_up_urgent(resolver, group))
                group.create_task(self._look_up_in_rounds(resolver, group))
        finally:
            await resolver.close()

    def count_node(self, name: str, change: int) -> None:
        """Record that a node starts (1) or stops (-1) using a host as its address.

        The host is then resolved even if no instance uses it.
        """
        if packed_address(name) is None:
            host = self._look_up_soon(name) if change > 0 else self._hosts[name]
            host.nodes += change
            self._drop_if_unused(name, host)

    def _follow(self, key: Key) -> None:
        if packed_address(key[1]) is not None:
            return
        former, name = self._renamed.pop(key, key[1]), ""
        if (instance := self._catalog.shown(key)) is not None:
            name = self.name_of(key[1], instance.registration.datacenter)
            if name != key[1]:
                self._renamed[key] = name
            # Look the name up even if it is known: a container that registers again
            # often has a new address.
            self._look_up_soon(name).instances.add(key)
        if former != name and (host := self._hosts.get(former)) is not None:
            host.instances.discard(key)
            self._drop_if_unused(former, host)

    def _look_up_soon(self, name: str) -> _Host:
        host = self._hosts.get(name)
        if host is None:
            host = self._hosts[name] = _Host()
        if self.own_zone is not None and self.own_zone.has(name):
            host.is_in_own_zone = True
            self.own_zone.look_up(name)
        else:
            self._urgent[name] = None
            self._has_urgent.set()
        return host

    def _drop_if_unused(self, name: str, host: _Host) -> None:
        if not host.instances and not host.nodes:
            self.failing -= bool(host.failure)
            del self._hosts[name]
            self._urgent.pop(name, None)
            if self.own_zone is not None:
                self.own_zone.forget(name)

    async def _look_up_urgent(
        self, resolver: NameResolver, group: asyncio.TaskGroup
    ) -> None:
        places = asyncio.Semaphore(MAX_AT_ONCE)
        while True:
            await places.acquire()
            while not self._urgent:
                self._has_urgent.clear()
                await self._has_urgent.wait()
            name, _ = self._urgent.popitem(last=False)
            resolver.expire(name)
            task = group.create_task(self._look_up(resolver, name))
            task.add_done_callback(lambda _: places.release())

    async def _look_up_in_rounds(
        self, resolver: NameResolver, group: asyncio.TaskGroup
    ) -> None:
        places = asyncio.Semaphore(MAX_AT_ONCE)
        while True:
            await asyncio.sleep(self._refresh_s)
            for name in [n for n, h in self._hosts.items() if not h.is_in_own_zone]:
                await places.acquire()
                task = group.create_task(self._look_up(resolver, name))
                task.add_done_callback(lambda _: places.release())
                await asyncio.sleep(1 / MAX_REFRESHED_PER_S)

    async def _look_up(self, resolver: NameResolver, name: str) -> None:
        if name not in self._hosts:
            return
        addresses: Addresses | None
        failure = ""
        try:
            found = map(packed_address, await resolver.addresses(name))
            # Sort the addresses, because name servers rotate their order.
            addresses = tuple(sorted({address for address in found if address}))
        except NotReached as error:
            failure = error.cause
            addresses = () if failure == NAME_NOT_FOUND else None
        self.resolved(name, addresses, failure)

    def resolved(self, name: str, addresses: Addresses | None, failure: str) -> None:
        """Store the result of a lookup. See ``of`` and ``failure_of``."""
        host = self._hosts.get(name)
        if host is None or (addresses, failure) == (host.addresses, host.failure):
            return
        if self.own_zone is not None and not host.is_in_own_zone:
            self.own_zone.changed(name)
        if failure and not host.failure and not host.instances:
            log.warning("Host of a node has no address", host=name, reason=failure)
        elif failure and not host.failure:
            log.warning(
                "Host of an instance has no address",
                host=name,
                service_name=next(iter(host.instances))[0],
                reason=failure,
            )
        self.failing += bool(failure) - bool(host.failure)
        host.failure = failure
        if addresses != host.addresses:
            host.addresses = addresses
            self.version += 1
            for notify in self.on_change:
                notify(list(host.instances))
