"""Learns which ports of synced instances this replica can reach.

A *copy* is a registration that a sync has made for a pod or container. This module
covers the copies that run on their sync's own machine and have no check. Their ports
may use UDP, or be in a network that no replica can reach. So a failed probe is
meaningful only if an earlier probe has passed. ``silent_syncs`` relies on that.

A port is probed at growing intervals until it responds once. Every replica does this by
itself, because the machine that loses power may be the leader's, and because each
replica has its own routes and network rules.
"""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from itertools import chain

from msgspec.structs import replace

from registry.health.leases.check_plan import Plan
from registry.health.scheduler import Scheduler
from registry.model import Registration
from registry.ports import Prober, ProbeResult, ProbeTarget
from registry.replication.context import ReplicaContext
from registry.replication.supervise import supervise
from registry.state.catalog.commands import InstanceKey
from registry.state.catalog.machine import Listener

# The settings of a port probe. The timeout allows for one lost packet. The timeout also
# limits how many hanging ports can be probed per minute: about 2,000.
INTERVAL_S, TIMEOUT_S, FAILURES = 10.0, 2.0, 2
# The pause between the probes of a port that has never answered doubles from
# FIRST_PAUSE_S to LONGEST_PAUSE_S.
FIRST_PAUSE_S, LONGEST_PAUSE_S = 1.0, 300.0
LOOK_EACH_S = 1.0

Address = tuple[str, int]


def needs_port_probe(registration: Registration) -> bool:
    """True if an instance has no check, and comes from a sync on the same machine.

    Only that sync would report the instance's death, but the sync may die together with
    the instance.
    """
    copy = registration.copy
    is_local = copy is not None and not copy.trouble and bool(registration.machine)
    return is_local and not registration.is_probed


def port_plan(host: str, port: int) -> Plan:
    """Return the TCP probe of a port; see ``needs_port_probe`` for its use."""
    return Plan(
        kind="tcp",
        host=host,
        port=port,
        path="",
        interval_s=INTERVAL_S,
        timeout_s=TIMEOUT_S,
        failures=FAILURES,
        successes=1,
        expected_status=0,
        lease_s=0.0,
    )


@dataclass(slots=True)
class _Port:
    # The number of synced instances at this address.
    copies: int = 0
    has_answered: bool = False
    pause_s: float = FIRST_PAUSE_S


class OpenPorts(Listener):
    """Tracks the synced instances that need a port probe, and probes their ports."""

    def __init__(
        self, context: ReplicaContext, prober: Prober, max_probes: int
    ) -> None:
        self._context = context
        self._catalog = context.catalog
        self._prober = prober
        self._lane = context.pacer.lane("open ports")
        self._scheduler: Scheduler[Address] = Scheduler(
            self, self, context.clock, max_probes
        )
        self._ports: dict[Address, _Port] = {}
        # ``syncs`` maps each tracked instance to the name of its sync. ``copies`` maps
        # each sync to its tracked instances, and has no empty entries.
        self.syncs: dict[InstanceKey, str] = {}
        self.copies: dict[str, dict[InstanceKey, None]] = {}
        # The instances that have changed since the last ``_look``. None means that all
        # instances must be examined.
        self._changed: dict[InstanceKey, None] | None = None
        # Called after each change of a tracked instance. It must not block or raise.
        self.on_change: Callable[[InstanceKey], None] = lambda _: None
        context.listen(self)

    def restored(self) -> None:
        self._changed = None

    def instances_changed(self, keys: list[InstanceKey]) -> None:
        addresses, changed = self._catalog.syncs.at, self._changed
        if changed is not None and (addresses or self.syncs):
            for key in keys:
                if key in self.syncs or key[:3] in addresses:
                    changed[key] = None

    async def probe(self, target: ProbeTarget) -> ProbeResult:
        """Probe a port. A failure is inconclusive if the port has never answered."""
        result = await self._prober.probe(target)
        port = self._ports.get((target.host, target.port), _Port())
        port.has_answered |= result.passed
        return result if port.has_answered else replace(result, is_inconclusive=True)

    def target(self, address: Address) -> ProbeTarget | None:
        return port_plan(*address).target

    def probed(self, address: Address, result: ProbeResult, started_s: float) -> None:
        port = self._ports[address]
        if not port.has_answered:
            self._scheduler.enter(address, started_s + port.pause_s, is_ailing=True)
            port.pause_s = min(2 * port.pause_s, LONGEST_PAUSE_S)

    async def run(self) -> None:
        """Track the synced instances and probe their ports, until cancelled."""
        await supervise(self._learn, name="open ports", observer=self._context.observer)

    async def _learn(self) -> None:
        self._changed = None
        async with asyncio.TaskGroup() as group:
            group.create_task(self._scheduler.run())
            while True:
                await asyncio.sleep(LOOK_EACH_S)
                # Probe only after catching up: old log entries have addresses that
                # other programs may use by now.
                if self._context.view().caught_up:
                    await self._look()
                else:
                    self._changed = None

    async def _look(self) -> None:
        changed, self._changed = self._changed, {}
        if changed is None:
            keys = chain(list(self.syncs), self._catalog.instance_keys())
        else:
            keys = chain(changed)
        async for key in self._lane.paced(keys):
            slot, sync = self._catalog.instances.slot(key), ""
            own = slot and self._catalog.instances.newest_lease(slot).registration
            if own and own.copy and needs_port_probe(own):
                sync = own.copy.sync
            former = self.syncs.get(key, "")
            if former and former != sync:
                self._remove(key, former)
            if sync and former != sync:
                self._add(key, sync)
            if sync or former:
                self.on_change(key)

    def _add(self, key: InstanceKey, sync: str) -> None:
        self.syncs[key] = sync
        self.copies.setdefault(sync, {})[key] = None
        address = (key[1], key[2])
        port = self._ports.setdefault(address, _Port())
        port.copies += 1
        if not port.has_answered:
            port.pause_s = FIRST_PAUSE_S
            self._scheduler.enter(address, self._context.clock.now_s(), is_ailing=False)

    def _remove(self, key: InstanceKey, sync: str) -> None:
        del self.syncs[key], self.copies[sync][key]
        if not self.copies[sync]:
            del self.copies[sync]
        address = (key[1], key[2])
        self._ports[address].copies -= 1
        if not self._ports[address].copies:
            del self._ports[address]
            self._scheduler.drop(address)
