"""Writes and elections while syncs are slow, beside Consul.

strace delays the syncs, because a preloaded library does not reach a Go program.
"""

import statistics
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from itertools import count
from pathlib import Path
from shutil import which
from typing import NamedTuple

import orjson

from bench.launchers.waiting import wait_until
from bench.load.answers import body_of
from bench.load.cores import ALL
from bench.load.sockets import ask, try_ask
from bench.peers import consul, ours
from bench.peers.clients import ConsulClient, NativeClient
from bench.peers.peer import TEAM, NotHere, Peer, Setting
from bench.runs.results import Figure, Outcome, cost
from bench.scenarios.beside import too_slow_for_quick
from bench.scenarios.sides import setting
from bench.scenarios.stage import Stage

NAME = "slow-disks"
WORKLOAD = (
    "Two clients at each of three servers register without a pause, with tokens and "
    "TLS, while strace delays the servers' syncs. The time of a write is the median of "
    "the second half of a case."
)
SECONDS, QUICK_SECONDS = 12.0, 1.0
SYNCS = "fsync,fdatasync"

_numbers = count()


class Case(NamedTuple):
    """Which syncs are slow."""

    name: str
    delay_s: float
    each: int = 1
    is_leader_only: bool = False


CASES = (
    Case("each sync takes 0.7 s", 0.7),
    Case("each sync takes 0.5 s", 0.5),
    Case("one sync in ten takes 0.7 s", 0.7, each=10),
    Case("the leader's syncs take 0.4 s", 0.4, is_leader_only=True),
)


class Side(NamedTuple):
    """A cluster, and how it is asked."""

    peer: Peer
    register: Callable[[str, str], bytes]
    # Returns a server's term, and whether it leads.
    state: Callable[[str], tuple[int, bool]]
    # The most failed writes that pass; None judges nothing.
    max_failed: float | None


def run(stage: Stage) -> Outcome:
    """Take each cluster through all cases."""
    shared = setting(stage, ALL)
    figures: list[Figure] = []
    absent = list(too_slow_for_quick(stage, consul.NAME))
    for opening in (_ours,) if absent else (_ours, _consul):
        try:
            with opening(shared) as side:
                for case in CASES[:1] if stage.quick else CASES:
                    stage.tell(f"{side.peer.name}: {case.name}")
                    figures += _measure(stage, side, case)
        except NotHere as error:
            absent.append(str(error))
    return Outcome(NAME, WORKLOAD, (), tuple(figures), tuple(absent))


@contextmanager
def _ours(shared: Setting) -> Iterator[Side]:
    with ours.secured(shared) as peer:
        client = NativeClient(peer.token)

        def state(url: str) -> tuple[int, bool]:
            said = orjson.loads(body_of(ask(url, client.request("GET", "/cluster"))))
            return said["term"], said["role"] == "leader"

        yield Side(peer, client.register, state, max_failed=0)


@contextmanager
def _consul(shared: Setting) -> Iterator[Side]:
    with consul.cluster(shared, is_secured=True) as peer:
        client = ConsulClient(peer.token)

        def state(url: str) -> tuple[int, bool]:
            answer = ask(url, client.request("GET", "/v1/agent/self"))
            raft = orjson.loads(body_of(answer))["Stats"]["raft"]
            return int(raft["term"]), raft["state"] == "Leader"

        yield Side(peer, client.register_in_catalog, state, max_failed=None)


def _measure(stage: Stage, side: Side, case: Case) -> list[Figure]:
    urls, seconds = side.peer.urls, QUICK_SECONDS if stage.quick else SECONDS
    wait_until(lambda: any(side.state(url)[1] for url in urls), "a leader")
    term = max(side.state(url)[0] for url in urls)
    pids = [
        server.pids[0]
        for server in side.peer.servers
        if not case.is_leader_only or side.state(server.url)[1]
    ]
    with _delayed(pids, case), ThreadPoolExecutor(2 * len(urls)) as pool:
        ends_s = time.monotonic() + seconds
        clients = pool.map(partial(_write, side, ends_s), urls * 2)
        writes = [write for client in clients for write in client]
    late_s = [took_s for at_s, took_s, _ in writes if at_s > ends_s - seconds / 2]
    failed = sum(not has_passed for _, _, has_passed in writes)
    terms = max(side.state(url)[0] for url in urls) - term
    name = f"{case.name}: {side.peer.name}"
    return [
        cost(f"{name}, a write", statistics.median(late_s), "s"),
        cost(f"{name}, the longest write", max(took for _, took, _ in writes), "s"),
        cost(f"{name}, failed", 100 * failed / len(writes), "%", side.max_failed),
        cost(f"{name}, elections", terms, "terms"),
    ]


def _write(side: Side, ends_s: float, url: str) -> list[tuple[float, float, bool]]:
    """Return when each write ended, how long it took, and whether it passed."""
    writes = []
    while (began_s := time.monotonic()) < ends_s:
        number = next(_numbers)
        host = f"10.1.{number // 256 % 256}.{number % 256}"
        answer = try_ask(url, side.register(f"{TEAM}-{number % 100}", host))
        ended_s = time.monotonic()
        writes.append((ended_s, ended_s - began_s, answer is not None))
    return writes


@contextmanager
def _delayed(pids: Sequence[int], case: Case) -> Iterator[None]:
    """Delay the syncs of these servers. strace counts the syncs of each thread."""
    if not which("strace"):
        raise NotHere("there is no program strace")
    delay = f"delay_enter={round(case.delay_s * 1e6)}:when={case.each}+{case.each}"
    command = ["strace", "-fqq", "-o/dev/null", f"-etrace={SYNCS}"]
    command += [f"-einject={SYNCS}:{delay}", *(f"-p{pid}" for pid in pids)]
    with subprocess.Popen(command, stderr=subprocess.DEVNULL) as tracer:
        try:
            wait_until(
                lambda: tracer.poll() is not None or all(map(_is_traced, pids)),
                "strace",
            )
            if tracer.poll() is not None:
                raise NotHere("strace may not attach to the servers")
            yield
        finally:
            tracer.terminate()


def _is_traced(pid: int) -> bool:
    return "TracerPid:\t0\n" not in Path(f"/proc/{pid}/status").read_text()
