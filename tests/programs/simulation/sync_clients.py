"""The workload of syncs: copies and self-registrations at the same few addresses.

Each sync has two processes, which are killed, stopped, paused, or lose their source.
Some requests arrive late or twice. Sources change, and sometimes claim the id of
another sync or of a service. Operators remove syncs, release names and deregister
copies. The token of a sync loses the right for `db` and gets it back, at one replica
after another. Some standbys have a token of their own. Syncs without a lease lose their
network for longer than it takes to probe the ports of their copies.

``sync_judge`` judges each command. When all is calm, every replica must show the
sources. Then the syncs with a lease lose `db`, and only these copies must end. At last
those syncs are killed, and all their copies must end. If the first sync has no lease,
its machine loses power, and comes back.
"""

import asyncio
from collections.abc import Iterator, Mapping, MutableMapping
from dataclasses import replace
from functools import partial
from itertools import count
from typing import Any, NoReturn

import structlog

from registry.discovery.copies.coordinator import TAKE_OVER_S
from registry.model import Status
from registry.ports import ProbeResult, ProbeTarget
from registry.state.catalog.commands import Deregister, Register, SetStatus
from registry.state.catalog.outcomes import Code
from registry.state.catalog.syncs.syncs import GONE_S, REPORT_EACH_S
from registry.sync.source_listing import WantedInstance
from tests.programs.simulation.clients import Ask, Caller
from tests.programs.simulation.duty_replica import PROBE_TAKES_S, SimProber
from tests.programs.simulation.lease_calm import replica_of
from tests.programs.simulation.lease_clients import LeaseWorkload
from tests.programs.simulation.sync_judge import NAMES, SyncJudge
from tests.programs.simulation.sync_process import (
    POLL_S,
    Client,
    Request,
    SimSource,
    SyncProcess,
    use_clock,
)
from tests.support.simulation.node import SimNode
from tests.support.simulation.node_loop import NodeLoop

HOSTS = tuple(f"10.2.0.{number}" for number in range(4))
PORT = 80
# The hosts of the instances of `web` that register themselves, by their ids.
OWN = {"own-0": HOSTS[0], "own-1": HOSTS[1]}
OWN_TTL_S = 2.0
PODS = 4
LEASES_S = (0.0, 6.0, 6.0, 8.0, 8.0)
CHECKS = (
    {},
    {},
    {"health_endpoint": "/health"},
    {"health_endpoint": "/health", "initial_status": "starting"},
    {"checks": [{"id": "port", "kind": "tcp"}]},
    {"checks": [{"id": "port", "kind": "tcp"}], "initial_status": "starting"},
)
LATE_S = (0.05, 0.5, 1.2, 2.0, 6.0)
# A takeover, a report that finds a difference, and two for refusals and checks.
CALM_WITHIN_S = max(LATE_S) + TAKE_OVER_S + 3 * REPORT_EACH_S
SLACK_S = 3.0
UNPLUGGED_S = GONE_S + 5.0


class HostProber(SimProber):
    async def probe(self, target: ProbeTarget) -> ProbeResult:
        await asyncio.sleep(self._random.uniform(*PROBE_TAKES_S))
        if self._net.is_blind(self._node_id):
            return ProbeResult(passed=False, cause="unreachable", is_unreachable=True)
        passed = target.host not in self._lease_judge.failing
        return ProbeResult(passed=passed, cause="200" if passed else "503")


class SyncWorkload(LeaseWorkload):
    lease_judge: SyncJudge

    def __init__(self, caller: Caller) -> None:
        super().__init__(caller, make_judge=SyncJudge, count=0, also_watched=NAMES)
        self.scene = replace(self.scene, make_prober=HostProber)
        use_clock(caller.now_s)
        random = self._random
        self._syncs = [f"sync-{number}" for number in range(random.choice((2, 3)))]
        self._ttls_s = {sync: random.choice(LEASES_S) for sync in self._syncs}
        self._sources: dict[str, dict[int, WantedInstance]] = {
            s: {} for s in self._syncs
        }
        self._processes: dict[tuple[str, int], SyncProcess] = {}
        self._beating: set[str] = set()
        self._serials = count()
        self._tokens = {
            (sync, place): f"{sync}/{place * random.randrange(2)}"
            for sync in self._syncs
            for place in range(2)
        }
        # The pairs of a token and a replica at which it may not register `db`.
        self._lost: set[tuple[str, str]] = set()
        self._unplugged: set[str] = set()
        # With wrong wall clocks a standby takes over at once, so few leases end.
        self._has_wrong_clocks = random.random() < 0.5

    @property
    def kinds(self) -> Mapping[Ask, float]:
        return {
            self._remove: 0.2,
            self._release: 0.2,
            self._meddle: 0.3,
            self._look: 1.0,
        }

    async def live(self, *, ends_s: float) -> None:
        for sync in self._syncs:
            self._go_on(self._change_source(sync))
            self._go_on(self._change_rights(self._tokens[sync, 0]))
            if not self._ttls_s[sync]:
                self._go_on(self._unplug(sync))
            for place in range(2):
                self._go_on(self._harm_process(sync, place))
        for service_id in OWN:
            self._go_on(self._register_itself(service_id))
        await super().live(ends_s=ends_s)
        self._is_calm.set()

    async def calm(self, nodes: list[SimNode]) -> None:
        self._watchers.calm_down()
        self._has_wrong_clocks = False
        self._lost.clear()
        self._unplugged.clear()
        for (sync, place), process in self._processes.items():
            process.is_paused = process.source.is_away = False
            process.source.is_partly_away = False
            if process.task.cancelling():
                self._start(sync, place)
        for sync, pods in self._sources.items():
            for number, pod in list(pods.items()):
                if not pod.service_id.startswith(sync):  # Either side may win that id.
                    del pods[number]
        await self._demand_sources(nodes, CALM_WITHIN_S, "all is calm")
        for (sync, _), token in self._tokens.items():
            if self._ttls_s[sync]:
                self._lost |= {(token, node.node_id) for node in nodes}
                pods = self._sources[sync].items()
                # The processes still have the former list.
                self._sources[sync] = {n: p for n, p in pods if p.body["name"] != "db"}
        within_s = REPORT_EACH_S + max(LEASES_S) + SLACK_S
        await self._demand_sources(nodes, within_s, "the syncs with a lease lose db")
        for (sync, _), process in self._processes.items():
            if self._ttls_s[sync]:
                process.kill()
                self._sources[sync] = {}
        within_s = max(LATE_S) + max(LEASES_S) + SLACK_S
        await self._demand_sources(nodes, within_s, "the syncs with a lease are killed")
        if not self._ttls_s[self._syncs[0]]:
            await self._lose_power(self._syncs[0], nodes)
        for process in self._processes.values():
            process.kill()
        await self._watchers.check()
        for task in self._background:
            task.cancel()

    async def _lose_power(self, sync: str, nodes: list[SimNode]) -> None:
        body = {"service_id": f"{sync}-0", "name": "web", "host": "10.2.1.1", "port": 1}
        self._sources[sync].clear()
        self._sources[sync][0] = WantedInstance.of(sync, (), "pod 0", body).on()
        await self._demand_sources(nodes, CALM_WITHIN_S, f"{sync} has one copy")
        await asyncio.sleep(SLACK_S)
        self._unplugged.add(sync)
        self.lease_judge.failing.add(body["host"])
        await self._demand_sources(nodes, 60.0, f"the machine of {sync} loses power")
        self._unplugged.clear()
        await self._demand_sources(nodes, CALM_WITHIN_S, f"{sync} is back")

    async def _demand_sources(self, nodes: list[SimNode], within_s: float, since: str):
        judge, ends_s = self.caller.judge, self.caller.now_s() + within_s
        judge.say(since)
        while any(self._wrongs(nodes)) and self.caller.now_s() < ends_s:
            await asyncio.sleep(POLL_S)
        for wrong in self._wrongs(nodes):
            judge.violated(f"{within_s:g} s after {since}, {wrong}")

    def _wrongs(self, nodes: list[SimNode]) -> Iterator[str]:
        own = {("web", OWN[service_id]) for service_id in self._beating}
        truth = {(service_id, None, Status.HEALTHY) for service_id in self._beating}
        for pod in (pod for pods in self._sources.values() for pod in pods.values()):
            has_check = "checks" in pod.body or "health_endpoint" in pod.body
            is_probed = has_check or pod.service_id[:-2] in self._unplugged
            fails = is_probed and pod.body["host"] in self.lease_judge.failing
            status = Status.UNHEALTHY if fails or pod.health_problem else Status.HEALTHY
            if (pod.body["name"], pod.body["host"]) not in own:
                truth.add((pod.service_id, pod.digest, status))
        for node in nodes:
            catalog, shown = replica_of(node).catalog, set()
            for instance in map(catalog.instance_at, catalog.instance_keys()):
                r = instance.registration
                shown.add((r.service_id, r.copy and r.copy.digest, instance.status))
            if shown != truth:
                yield f"{node.node_id} shows {shown - truth}, and lacks {truth - shown}"

    # -- sources, processes and services

    async def _is_rough_after(self, mean_s: float) -> bool:
        await asyncio.sleep(self._random.expovariate(1 / mean_s))
        return not self._is_calm.is_set()

    async def _change_source(self, sync: str) -> None:
        random, pods = self._random, self._sources[sync]
        mean_s = random.choice((0.3, 1.0, 2.0))
        while await self._is_rough_after(mean_s):
            number, draw = random.randrange(PODS), random.random()
            old = pods.pop(number, None)
            if draw < 0.2:
                self.lease_judge.failing ^= {random.choice(HOSTS)}
                continue
            contested = random.choice(("shared", *OWN))
            body = {
                "service_id": contested if draw > 0.9 else f"{sync}-{number}",
                "name": random.choice(NAMES),
                "host": random.choice(HOSTS),
                "port": PORT,
                **random.choice(CHECKS),
            }
            if old and draw < 0.6:
                body = {**old.body, "version": str(next(self._serials))}
            trouble = "not ready" if random.random() < 0.25 else ""
            pods[number] = WantedInstance.of(sync, (), f"pod {number}", body, trouble)
            if number:
                pods[number] = pods[number].on(f"machine-of-{sync}")

    async def _unplug(self, sync: str) -> None:
        if await self._is_rough_after(5.0):
            self.caller.judge.say(f"{sync} loses its network")
            self._unplugged.add(sync)
            await asyncio.sleep(UNPLUGGED_S)
            if not self._is_calm.is_set():
                self._unplugged.discard(sync)

    async def _change_rights(self, token: str) -> None:
        is_lost = False
        while await self._is_rough_after(6.0):
            is_lost = not is_lost
            for _ in range(8):  # Now and then a replica keeps the former file.
                if not await self._is_rough_after(0.1):
                    return
                change = self._lost.add if is_lost else self._lost.discard
                change((token, self.caller.some_node().node_id))

    def _covers(self, token: str, node_id: str, service: str) -> bool:
        return service == "web" or (
            service == "db" and (token, node_id) not in self._lost
        )

    def _start(self, sync: str, place: int) -> SyncProcess:
        holder = f"process-{next(self._serials)}"
        source = SimSource(sync, self._sources[sync])
        token = self._tokens[sync, place]
        client = Client(sync, token, partial(self._covers, token))
        send = partial(self._send, sync)
        process = SyncProcess(holder, client, source, self._ttls_s[sync], send)
        process.task.add_done_callback(self._ended)
        self._processes[sync, place] = process
        return process

    async def _harm_process(self, sync: str, place: int) -> None:
        process = self._start(sync, place)
        while await self._is_rough_after(7.0):
            harm = self._random.choice(("killed", "stopped", "paused", "cut off"))
            self.caller.judge.say(f"process {place} of {sync} is {harm}")
            process.is_paused = harm == "paused"
            process.source.is_away = harm == "cut off"
            process.source.is_partly_away = self._random.random() < 0.2
            if harm == "killed":
                process.kill()
            elif harm == "stopped":
                process.task.cancel()
            if not await self._is_rough_after(5.0):
                return
            process.is_paused = process.source.is_away = False
            if process.task.cancelling():
                process = self._start(sync, place)

    async def _send(self, sync: str, request: Request) -> object:
        if sync in self._unplugged:
            return None

        async def late() -> None:
            await asyncio.sleep(self._random.choice(LATE_S))
            await self._ask(self.caller.some_node(), request)

        if not self._is_calm.is_set() and self._random.random() < 0.2:
            self._go_on(late())
            if self._random.random() < 0.3:  # Otherwise a retry has overtaken it.
                return None
        return await self._ask(self.caller.some_node(), request)

    async def _register_itself(self, service_id: str) -> None:
        random = self._random
        command = Register(
            "web", OWN[service_id], PORT, service_id=service_id, at_ms=0,
            ttl_seconds=OWN_TTL_S, is_separate=random.random() < 0.5,
            exclusive=random.random() < 0.5,
        )  # fmt: skip
        while True:
            await asyncio.sleep(OWN_TTL_S / 4)
            if not self._is_calm.is_set() and random.random() < 0.12:
                self._beating ^= {service_id}
                if random.random() < 0.3:
                    await self.deregister(service_id)
            if service_id in self._beating:
                code = await self._ask(
                    self.caller.some_node(),
                    lambda at, by_s: at.heartbeat(service_id, deadline_s=by_s),
                )
                if code is Code.UNKNOWN_SERVICE_ID:
                    await self.register(command)

    # -- operators

    async def _remove(self, node: SimNode) -> None:
        sync = self._random.choice(self._syncs[1:])  # Only its lease ends the first.
        self.lease_judge.removals.add(sync)
        await self._ask(
            node, lambda at, by_s: Client(sync).writer_at(at, by_s).remove()
        )

    async def _release(self, node: SimNode) -> None:
        choice = self._random.choice
        client, name, to = Client(choice(self._syncs)), choice(NAMES), choice(("", "b"))
        await self._ask(
            node, lambda at, by_s: client.names_at(at, by_s).release(name, to)
        )

    async def _meddle(self, node: SimNode) -> None:
        """Deregister a copy, or report it as healthy against its source."""
        random = self._random
        service_id = f"{random.choice(self._syncs)}-{random.randrange(PODS)}"
        stored = node.serving and replica_of(node).catalog.registration(service_id)
        command = Deregister(service_id=service_id, at_ms=0)
        if stored and stored.copy.trouble:
            command = SetStatus(
                service_id=service_id, generation=stored.generation, at_ms=0,
                status=Status.HEALTHY, cause="reported healthy",
            )  # fmt: skip
        await self._write(node, command)

    # -- the rest of the world

    def _wall_ms(self, node_id: str) -> int:
        return super()._wall_ms(node_id if self._has_wrong_clocks else "")

    def _on_log_line(
        self, logger: object, level: str, event: MutableMapping[str, Any]
    ) -> NoReturn:
        if not isinstance(asyncio.get_running_loop(), NodeLoop):
            raise structlog.DropEvent  # A sync logs each failed request as an error.
        super()._on_log_line(logger, level, event)
