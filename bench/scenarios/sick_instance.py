"""The calls that one sick instance spoils, beside Envoy and nginx: `sick-instance`.

A *cell* is one fault with one way of calling, and has its own service. The cells of a
round run at the same time. There are four rounds, so that one core can make the calls.
"""

import asyncio
import logging
import os
import random
import signal
from collections.abc import Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from itertools import product

import uvloop
from msgspec.structs import replace

from bench.fakes.sick_services import (
    FAILS,
    HANGS,
    USUAL_S,
    WORKS,
    Backend,
    Behaviour,
    Caller,
    Result,
    steadily,
    unlimited_session,
)
from bench.launchers.ports import LOOPBACK
from bench.load import cores
from bench.load.sockets import ask_all
from bench.peers import balancers, proxies
from bench.peers.clients import NativeClient
from bench.peers.ours import library, login, secured
from bench.peers.peer import BODY, NotHere, Peer, Setting
from bench.peers.processes import READY_S
from bench.runs.results import Figure, Outcome, cost
from bench.scenarios.sides import setting
from bench.scenarios.stage import Stage
from registry.client.integrations.aiohttp import ServiceSession
from registry.http.access.grants import Permission

NAME = "sick-instance"
WORKLOAD = (
    "One of five instances is sick for 60 s. A caller makes 10 calls a second, and "
    "gives up after 2 s. Each figure is the share of calls that fail or take over "
    "0.7 s. With retries, a try ends after 0.3 s, and is repeated once."
)
INSTANCES, CALLS_PER_S = 5, 10
WARM_UP_S, SICK_S, GIVE_UP_S, LATE_S = 5.0, 60.0, 2.0, 0.7
FAULTS = {
    "hangs": HANGS,
    "500": FAILS,
    "1 s slower": Behaviour(delay_s=1 + USUAL_S),
    "30 % errors": Behaviour(500, share=0.3),
    "429": Behaviour(429),
}
# Cells without a fault show what a busy machine adds to the others.
CONTROL = "no fault"
# By strategy and fault. Only `adaptive` promises to avoid all five faults.
LIMITS_PCT = {
    strategy: {"hangs": 2.5, "500": 2.5}
    for strategy in (
        *("round_robin", "weighted", "least_connections", "p2c", "consistent_hash"),
    )
} | {"adaptive": dict(zip(FAULTS, (1.5, 2.0, 1.5, 2.5, 2.5), strict=True))}
RETRIES = {
    "explicit": ["retry"],
    "timeout_ms": balancers.TRY_MS,
    "retry": {"attempts": 2, "on": ["connect_error", "timeout", "5xx", "rejected"]},
}
PEERS = {"envoy": balancers.envoy, "nginx": balancers.nginx}
# Our caller, and the peer that is measured meanwhile. Without one, the replicas die.
ROUNDS = (("library", "envoy"), ("proxy", "nginx"), ("library", ""), ("proxy", ""))


@dataclass
class _Cell:
    side: str
    strategy: str
    fault: str
    has_retries: bool = False
    service: str = ""
    backends: list[Backend] = field(default_factory=list)

    async def start(self, stack: AsyncExitStack, service: str) -> None:
        self.service = service
        for _ in range(INSTANCES):
            listening = Backend(seed=self.side + service).listening()
            self.backends.append(await stack.enter_async_context(listening))

    @property
    def upstream(self) -> balancers.Upstream:
        ports = [backend.port for backend in self.backends]
        return balancers.Upstream(self.service, ports, self.has_retries)

    async def calls(self, caller: Caller, seconds: float) -> list[Result]:
        async def call() -> Result:
            has_key = self.strategy == "consistent_hash"
            key = f"user-{random.randrange(1_000)}" if has_key else ""
            return await caller.call(self.service, give_up_s=GIVE_UP_S, key=key)

        await asyncio.sleep(random.random() / CALLS_PER_S)
        return await steadily(call, CALLS_PER_S, seconds)

    async def warm_up(self, caller: Caller, seconds: float) -> None:
        async with asyncio.timeout(READY_S):
            while (await caller.call(self.service, give_up_s=READY_S)).status != 200:
                await asyncio.sleep(0.2)
        await self.calls(caller, seconds)

    async def measure(self, caller: Caller, seconds: float, note: str) -> Figure:
        random.choice(self.backends).behaviour = FAULTS.get(self.fault, WORKS)
        results = await self.calls(caller, seconds)
        bad = sum(one.status != 200 or one.took_s > LATE_S for one in results)
        words = (self.side, self.strategy, "retries" * self.has_retries, note)
        name = f"{', '.join(filter(None, words))}: {self.fault}"
        limit = LIMITS_PCT.get(self.strategy, {}).get(self.fault)
        return cost(name, 100 * bad / len(results), "%", limit)


def run(stage: Stage) -> Outcome:
    """Run each round with a new cluster."""
    figures: list[Figure] = []
    absent: list[str] = []
    for number, (side, peer) in enumerate(ROUNDS):
        stage.tell(f"the {side}, {f'and {peer}' if peer else 'without the registry'}")
        own = replace(setting(stage, cores.ALL), folder=stage.folder / str(number))
        figures += uvloop.run(_round(stage, own, side, peer, absent))
    return Outcome(NAME, WORKLOAD, figures=tuple(figures), absent=tuple(absent))


async def _round(
    stage: Stage, own: Setting, side: str, peer: str, absent: list[str]
) -> list[Figure]:
    warm_up_s, sick_s = (0.5, 1.0) if stage.quick else (WARM_UP_S, SICK_S)
    ours = _our_cells(side)
    theirs = [_Cell(peer, "", *case) for case in product(FAULTS, (False, True))]
    async with AsyncExitStack() as stack:
        for number, cell in enumerate(ours + theirs):
            await cell.start(stack, f"cell-{number}")
        rights = (Permission.POLICY, Permission.REPORT)
        cluster = stack.enter_context(secured(own, names="*", more_permissions=rights))
        _register(cluster, ours)
        caller = await _our_caller(stack, side, own, cluster)
        running = [(cell, caller) for cell in ours]
        if peer:
            try:
                caller = await _peer_caller(stack, peer, own, theirs)
                running += [(cell, caller) for cell in theirs]
            except NotHere as error:
                absent.append(str(error))

        await asyncio.gather(*(cell.warm_up(by, warm_up_s) for cell, by in running))
        if not peer:
            for pid in cluster.pids:
                os.kill(pid, signal.SIGKILL)
        note = "" if peer else "no registry"
        return await asyncio.gather(
            *(cell.measure(by, sick_s, note) for cell, by in running)
        )


def _our_cells(side: str) -> list[_Cell]:
    """Round robin stands for all strategies in the faults that have no limit."""
    every = (*FAULTS, CONTROL)
    faults = LIMITS_PCT | {"round_robin": every}
    plain = [_Cell(side, name, fault) for name in faults for fault in faults[name]]
    return plain + [_Cell(side, "adaptive", one, has_retries=True) for one in every]


def _register(cluster: Peer, cells: Sequence[_Cell]) -> None:
    client, requests = NativeClient(cluster.token), []
    for cell in cells:
        policy = {"balancing": {"policy": cell.strategy}}
        policy |= RETRIES if cell.has_retries else {}
        path = f"/services/{cell.service}/policy"
        requests.append(client.request("PUT", path, policy))
        for port in cell.upstream.ports:
            body = BODY | {"name": cell.service, "host": LOOPBACK, "port": port}
            requests.append(client.request("POST", "/register", body))
    ask_all(cluster.urls[0], requests)


async def _our_caller(
    stack: AsyncExitStack, side: str, own: Setting, cluster: Peer
) -> Caller:
    session = await stack.enter_async_context(unlimited_session())
    variables = login(own, cluster)
    if side == "proxy":
        return Caller(session, stack.enter_context(proxies.ours(own, variables)).url)
    logging.disable(logging.WARNING)  # It warns of each instance that it avoids.
    stack.callback(logging.disable, logging.NOTSET)
    registry = await stack.enter_async_context(library(variables, side))
    return Caller(ServiceSession(registry, session))


async def _peer_caller(
    stack: AsyncExitStack, peer: str, own: Setting, cells: Sequence[_Cell]
) -> Caller:
    server = stack.enter_context(PEERS[peer](own, [cell.upstream for cell in cells]))
    return Caller(await stack.enter_async_context(unlimited_session()), server.url)
