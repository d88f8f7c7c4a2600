"""The hand-over of a lock, here, at Consul and at etcd.

The clock runs from the end of the holder's block, which sends the release, until the
block of a waiter begins. All contenders run in this process.
"""

import asyncio
import os
import time
from collections.abc import Callable
from contextlib import AsyncExitStack, ExitStack
from typing import Any, NamedTuple

import orjson
import uvloop

from bench.load.answers import body_of
from bench.load.meter import cpu_s, is_runnable
from bench.load.sockets import RequestFailed, ask
from bench.load.stream import request
from bench.peers import consul, etcd, lock_clients
from bench.peers.lock_clients import Contender, Hold
from bench.peers.ours import ours
from bench.peers.peer import NotHere, Peer
from bench.runs.results import Figure, Outcome, cost, figure, percentile
from bench.scenarios.beside import too_slow_for_quick
from bench.scenarios.sides import ALL_CORES, setting
from bench.scenarios.stage import Stage

NAME = "locks"
WORKLOAD = (
    "A holder releases a lock for which 1 or 100 clients wait, spread over three "
    "durable servers without tokens or TLS. The next hand-over begins when clients and "
    "servers are quiet again."
)
LIMIT_MS = 50.0
# The release, and one request of each replica. A renewal may come on top.
LIMIT_ENTRIES = 4.5
# The hand-overs of one turn, by the number of waiters.
HAND_OVERS = {1: 20, 100: 20}
QUICK_HAND_OVERS = {1: 2, 10: 2}
# Quiet means that clients and servers have used so little of a core for so long.
QUIET_SHARE, QUIET_S = 0.15, 0.025
DEADLINE_S = 30.0


class _Side(NamedTuple):
    name: str
    peer: Peer
    contender: Contender
    # Returns the Raft index of the server at a URL.
    index: Callable[[str], int]


class _Grant(NamedTuple):
    held_s: float
    hold: Hold
    # Ends the holder's block.
    release: asyncio.Event
    # Lets it wait again. It must not win its own lock back.
    again: asyncio.Event


class _Turn(NamedTuple):
    times_ms: list[float]
    entries_each: float


def run(stage: Stage) -> Outcome:
    """Let the sides take turns, with each number of waiters."""
    shared, absent = setting(stage, ALL_CORES), list[str]()
    with ExitStack() as stack:
        stage.tell("the servers start")
        mine = stack.enter_context(ours(shared))
        sides = [
            _Side("our library", mine, lock_clients.library, _our_index),
            _Side("our routes", mine, lock_clients.ours, _our_index),
        ]
        for name, opening, contender, index in (
            (consul.NAME, consul.cluster, lock_clients.consul, _consuls_index),
            (etcd.NAME, etcd.etcd, lock_clients.etcd, _etcds_index),
        ):
            if reason := too_slow_for_quick(stage, name):
                absent += reason
                continue
            try:
                peer = stack.enter_context(opening(shared))
            except NotHere as error:
                absent.append(str(error))
            else:
                sides.append(_Side(name, peer, contender, index))
        figures = []
        for waiters, count in (QUICK_HAND_OVERS if stage.quick else HAND_OVERS).items():
            what = f"{waiters} waiting"
            turns: dict[str, list[_Turn]] = {side.name: [] for side in sides}
            for number in range(stage.size.turns):
                for side in reversed(sides) if number % 2 else sides:
                    stage.tell(f"{what}: {side.name}, turn {number + 1}")
                    turns[side.name].append(uvloop.run(_turn(side, waiters, count)))
            for side in sides:
                name = f"{what}: {side.name}"
                figures += _figures(name, turns[side.name], is_ours=side.peer is mine)
    return Outcome(NAME, WORKLOAD, figures=tuple(figures), absent=tuple(absent))


def _figures(name: str, turns: list[_Turn], *, is_ours: bool) -> list[Figure]:
    limit_ms, limit_entries = (LIMIT_MS, LIMIT_ENTRIES) if is_ours else (None, None)
    medians = [percentile(turn.times_ms, 0.5) for turn in turns]
    p99 = percentile([ms for turn in turns for ms in turn.times_ms], 0.99)
    entries = [turn.entries_each for turn in turns]
    return [
        figure(f"{name}, median", medians, "ms", floor=limit_ms, better="lower"),
        cost(f"{name}, p99", p99, "ms", limit_ms),
        figure(f"{name}, log", entries, "entries", floor=limit_entries, better="lower"),
    ]


async def _turn(side: _Side, waiters: int, count: int) -> _Turn:
    urls, name = side.peer.urls, f"bench-{time.time_ns()}"
    grants = asyncio.Queue[_Grant]()
    released_s, is_over = 0.0, False

    async def contend(hold: Hold) -> None:
        nonlocal released_s
        while not is_over:
            async with hold():
                grant = _Grant(
                    time.perf_counter(), hold, asyncio.Event(), asyncio.Event()
                )
                grants.put_nowait(grant)
                await grant.release.wait()
                released_s = time.perf_counter()
            await grant.again.wait()

    async def hand_over(former: _Grant) -> _Grant:
        former.release.set()
        grant = await next_grant()
        former.again.set()
        return grant

    async def next_grant() -> _Grant:
        try:
            return await asyncio.wait_for(grants.get(), DEADLINE_S)
        except TimeoutError:
            raise RequestFailed(f"{side.name}: no waiter got the lock") from None

    async with AsyncExitStack() as clients, asyncio.TaskGroup() as group:
        holds = [
            await clients.enter_async_context(side.contender(urls[n % len(urls)], name))
            for n in range(1 + waiters)
        ]
        tasks = {hold: group.create_task(contend(hold)) for hold in holds}
        grant = await next_grant()
        await _quiet(side.peer)
        grant = await hand_over(grant)  # It does not count, as it opens connections.
        await _quiet(side.peer)
        times_ms, first_index = [], max(map(side.index, urls))
        for _ in range(count):
            grant = await hand_over(grant)
            times_ms.append((grant.held_s - released_s) * 1e3)
            await _quiet(side.peer)
        entries = max(map(side.index, urls)) - first_index
        is_over = True
        if side.name == etcd.NAME:  # 3.4 can hang after many cancelled requests.
            for _ in range(waiters):
                grant = await hand_over(grant)
        else:
            for hold in set(holds) - {grant.hold}:
                tasks[hold].cancel()
        grant.release.set()
        grant.again.set()
    return _Turn(times_ms, entries / count)


async def _quiet(peer: Peer) -> None:
    pids = (os.getpid(), *peer.pids)
    async with asyncio.timeout(DEADLINE_S):
        while True:
            before_s = cpu_s(pids)
            await asyncio.sleep(QUIET_S)
            is_idle = cpu_s(pids) - before_s < QUIET_SHARE * QUIET_S
            # On a busy machine, a server with work may have got no core.
            if is_idle and not is_runnable(peer.pids):
                return


def _our_index(url: str) -> int:
    return int(_json(url, "GET", "/cluster")["index"])


def _consuls_index(url: str) -> int:
    return int(_json(url, "GET", "/v1/agent/self")["Stats"]["raft"]["last_log_index"])


def _etcds_index(url: str) -> int:
    return int(_json(url, "POST", "/v3/maintenance/status", b"{}")["raftIndex"])


def _json(url: str, method: str, path: str, body: bytes = b"") -> Any:
    return orjson.loads(body_of(ask(url, request(method, path, body))))
