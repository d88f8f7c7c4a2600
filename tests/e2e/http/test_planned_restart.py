"""Clients that keep connections and try nothing twice, while their replica stops."""

import asyncio
import signal
from collections.abc import Iterator
from contextlib import AsyncExitStack
from pathlib import Path
from random import Random

import pytest

from bench.launchers.cluster import ProcessCluster, process_cluster
from bench.launchers.http import metric
from bench.launchers.replica import ReplicaProcess
from registry.client import AsyncRegistry
from tests.support.api.http_bytes import get, heartbeat
from tests.support.api.kept import kept
from tests.support.processes.duties import register
from tests.support.seeds import run_seed
from tests.support.until import until

pytestmark = [pytest.mark.e2e, pytest.mark.realtime]

CLIENTS = 150
# Each begins at one of two replicas by chance.
WATCHERS = 12
# How often each client uses its connection, at least.
LONGEST_PAUSE_S = 5.0
# A container gets as long for its stop by default.
STOP_S = 10.0
# Other tests do not let a replica wait for connections.
BY_DEFAULT = {"SERVICE_REGISTRY_CONNECTION_DRAIN": ""}


@pytest.fixture(scope="module")
def replicas(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ProcessCluster]:
    """Return replicas that wait for connections, as they do by default."""
    folder: Path = tmp_path_factory.mktemp("restart")
    with process_cluster(folder, settings=lambda _: BY_DEFAULT) as cluster:
        yield cluster


class Client:
    """Uses one connection at irregular times; after the last answer, another one."""

    def __init__(self, first: int, other: int, service_id: str, random: Random) -> None:
        """``first`` and ``other`` are the ports of two replicas."""
        self._ports = [first, other]
        self._requests = (
            get(),
            heartbeat(service_id),
            get("/route/web"),
            get("/cluster"),
        )
        self._random = random
        pauses_s = 0.01, LONGEST_PAUSE_S, LONGEST_PAUSE_S * random.random()
        self._pause_s = random.choice(pauses_s)
        self.answers = 0

    @property
    def has_moved(self) -> bool:
        """Whether it has left the first replica."""
        return len(self._ports) == 1

    async def run(self) -> None:
        """Raises what happens when a request fails."""
        while True:
            async with kept(self._ports[0]) as connection:
                is_last = False
                while not is_last:
                    answer = await connection.ask(self._random.choice(self._requests))
                    assert answer.status == 200, answer
                    self.answers += 1
                    is_last = answer.is_last
                    await asyncio.sleep(0 if is_last else self._pause_s)
            self._ports.pop(0)


async def test_no_request_fails_when_a_replica_stops(replicas: ProcessCluster) -> None:
    leader = replicas.leader()
    other = replicas.others(leader)[0]
    service_id = register(leader.url, "web", "10.0.0.1", 80)
    clients = [
        Client(_port(leader), _port(other), service_id, Random(f"{run_seed()} {n}"))
        for n in range(CLIENTS)
    ]
    async with asyncio.TaskGroup() as group:  # It raises what a client raises.
        tasks = [group.create_task(client.run()) for client in clients]
        await until(lambda: all(client.answers for client in clients))

        leader.send(signal.SIGTERM)
        assert await asyncio.to_thread(leader.wait, deadline_s=STOP_S) == 0
        assert all(client.has_moved for client in clients)

        for task in tasks:
            task.cancel()
    replicas.start()


async def test_watchers_go_elsewhere_as_soon_as_their_replica_stops(
    replicas: ProcessCluster,
) -> None:
    first, other, _ = replicas
    register(other.url, "shop", "10.0.0.1", 1)
    async with kept(_port(first)) as idle, AsyncExitStack() as stack:
        await idle.ask(get())  # The replica waits for this connection.
        views = []
        for _ in range(WATCHERS):
            registry = AsyncRegistry([first.url, other.url])
            views.append(
                await (await stack.enter_async_context(registry)).watch("shop")
            )
        await until(lambda: metric(first.url, "registry_watch_streams") > 0)

        first.send(signal.SIGTERM)
        register(other.url, "shop", "10.0.0.1", 2)

        await until(lambda: all(len(view.instances) == 2 for view in views))
        assert first.is_running
        first.send(signal.SIGTERM)  # Now it waits no longer.
        assert await asyncio.to_thread(first.wait, deadline_s=2.0) == 0
        assert await idle.is_over()
    replicas.start()


async def test_a_single_replica_waits_for_no_client(tmp_path: Path) -> None:
    """Programs start one for their tests, and its clients have no other replica."""
    with process_cluster(tmp_path, size=1, settings=lambda _: BY_DEFAULT) as cluster:
        (replica,) = cluster
        async with kept(_port(replica)) as idle:
            await idle.ask(get())
            replica.send(signal.SIGTERM)

            code = await asyncio.to_thread(replica.wait, deadline_s=LONGEST_PAUSE_S)
            assert code == 0
            assert await idle.is_over()


def _port(replica: ReplicaProcess) -> int:
    return int(replica.url.rpartition(":")[2])
