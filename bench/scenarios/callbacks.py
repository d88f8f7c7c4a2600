"""How long one turn holds the loop of a whole replica under reads and writes.

By the CPU time of its thread in each callback, as `stall` does for snapshots: asyncio's
own loop, whose callbacks can be wrapped; all in them is the product's. Registrations
come to a catalog that is full already, so what depends on its size shows.
"""

import asyncio
import logging
from pathlib import Path
from uuid import UUID

import orjson
import structlog

from bench.load.run import loads, numbers
from bench.load.spec import Load
from bench.load.stream import NUMBER, Stream, request
from bench.runs.results import Outcome, cost
from bench.scenarios import large_catalog
from bench.scenarios.members import flood, until
from bench.scenarios.stage import Size, Stage
from bench.scenarios.stall import OUTSTANDING, Stopwatch
from registry.config.settings import Address, ClusterSettings, Config
from registry.node import garbage
from registry.node.node import RegistryNode

WORKLOAD = (
    "256 connections register, send heartbeats and read at one replica that holds "
    "100,000 instances."
)
LIMIT_MS = 5.0
# New instances are spread over so many.
SERVICES = 1_000
BEATING = 1_000
TTL_S = 3600


def run(stage: Stage) -> Outcome:
    """Put each kind of load on one replica in this process."""
    size, folder = stage.size, stage.folder
    quiet = structlog.make_filtering_bound_logger(logging.WARNING)
    structlog.configure(wrapper_class=quiet)
    garbage.tune()
    watch = Stopwatch()
    with watch.watching():
        longest_ms = asyncio.run(_measure(size, folder, watch))
    beside = f"{size.registrations:,} registrations"
    figures = [
        cost(f"longest callback, {kind} beside {beside}", ms, "ms CPU", LIMIT_MS)
        for kind, ms in longest_ms.items()
    ]
    return Outcome("callbacks", WORKLOAD, figures=tuple(figures))


async def _measure(size: Size, folder: Path, watch: Stopwatch) -> dict[str, float]:
    cluster = ClusterSettings(node_id="a", data_dir=str(folder / "a"), single=True)
    node = RegistryNode(Config(bind_address=Address("127.0.0.1", 0), cluster=cluster))
    await node.start()
    try:
        replica = node.replication.replica
        await until(lambda: replica.status().caught_up)
        full = (
            large_catalog.command(number, ttl_seconds=TTL_S)
            for number in range(size.registrations)
        )
        await flood(replica, full, outstanding=OUTSTANDING)
        longest_ms = {}
        for kind, requests in _kinds(size.registrations).items():
            load = Load(
                urls=(f"http://127.0.0.1:{node.api.port}",),
                stream=Stream(requests, first=numbers()),
                connections=4 * size.connections,
                seconds=size.seconds,
            )
            longest_ms[kind] = await _longest_ms(load, watch)
        return longest_ms
    finally:
        await node.stop()


async def _longest_ms(load: Load, watch: Stopwatch) -> float:
    def under_way() -> float:
        with loads(load) as (running,):
            watch.take_ms()
            running.result()
            return watch.take_ms()

    return await asyncio.to_thread(under_way)


def _kinds(registered: int) -> dict[str, tuple[bytes, ...]]:
    host = {"host": f"node-{NUMBER.decode()}"}
    services = range(0, SERVICES * large_catalog.PER_SERVICE, large_catalog.PER_SERVICE)
    new = [orjson.dumps(_body(number) | host) for number in services]
    ids = [UUID(int=number) for number in range(min(BEATING, registered))]
    return {
        "registrations": tuple(request("POST", "/register", body) for body in new),
        "heartbeats": tuple(request("POST", f"/heartbeat/{one}") for one in ids),
        "reads": (request("GET", f"/services/{_body(registered - 1)['name']}"),),
    }


def _body(number: int) -> dict[str, object]:
    """Return one with a lease and without a check: nothing is to be asked here."""
    return large_catalog.body(number) | {"ttl_seconds": TTL_S}
