"""What happens in the demo: three times something is killed, and a stopwatch runs."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress

import aiohttp

from bench.launchers.cluster import ProcessCluster
from tests.programs.demo.client import SERVICE, Client
from tests.programs.demo.recording import (
    CALL,
    LEADS,
    READ,
    UP,
    WRITE,
    Episode,
    Recording,
)
from tests.programs.demo.services import Service, services
from tests.support.until import until

INSTANCES = 3
LOOK_EVERY_S = 0.05
# Before something is killed, after it, and before the next.
CALM_S = 1.5
# How long there is no replica at all.
DARK_S = 2.0

Tell = Callable[[str], None]


async def play(cluster: ProcessCluster, recording: Recording, tell: Tell) -> int:
    """Play it; return how many acknowledged writes were lost."""
    tell("three replicas begin on this machine")
    await asyncio.to_thread(cluster.start)
    urls = cluster.urls
    tell(f"ready; {INSTANCES} instances of the service {SERVICE} register themselves")
    async with (
        services(SERVICE, INSTANCES, urls) as started,
        _watched(cluster, started, recording),
        Client(urls, recording) as client,
    ):
        view = await client.registry.watch(SERVICE)
        await until(lambda: len(view.instances) == INSTANCES)
        tell("a client calls them, writes and reads, up to 40 times a second each")
        story = _Story(cluster, client, recording, tell)
        await asyncio.sleep(CALM_S)
        await story.a_service(started[1])
        await story.the_leader()
        return await story.all_replicas()


class _Story:
    """The three episodes."""

    def __init__(
        self, cluster: ProcessCluster, client: Client, recording: Recording, tell: Tell
    ) -> None:
        self._cluster = cluster
        self._client = client
        self._recording = recording
        self._tell = tell

    async def a_service(self, victim: Service) -> None:
        """Kill one instance: its callers go on with the others."""
        view = await self._client.registry.watch(SERVICE)
        async with self._episode(f"kill -9 {victim.name}") as episode:
            victim.process.kill()
            await victim.process.wait()
            await until(lambda: victim.port not in {i.port for i in view.instances})
            off_s = self._recording.now_s - episode.began_s
            await asyncio.sleep(CALM_S)
            count, again, failed = self._calls(episode)
            episode.figure, episode.meaning = f"{failed}", "calls failed"
            episode.more = (
                f"{again} of {count} reached another instance at the second try;"
                f" off the list after {off_s:.1f} s"
            )

    async def the_leader(self) -> None:
        """Kill it: writes wait for the next one, and nothing else waits."""
        leader = await asyncio.to_thread(self._cluster.leader)
        async with self._episode(f"kill -9 {leader.node_id}, the leader") as episode:
            await asyncio.to_thread(leader.kill)
            await self._next_write()
            await asyncio.sleep(CALM_S)
            since = episode.began_s, self._recording.now_s
            longest_s = self._recording.longest_s(WRITE, *since)
            read_s = self._recording.longest_s(READ, *since)
            count, _, failed = self._calls(episode)
            episode.figure = f"{longest_s:.2f} s"
            episode.meaning = "for the slowest write"
            episode.more = (
                f"a read took {1e3 * read_s:.0f} ms at most;"
                f" {failed} of {count} calls failed"
            )
        leader.start()
        await asyncio.to_thread(self._cluster.wait_ready)

    async def all_replicas(self) -> int:
        """Kill all: calls go on from memory, and what was acknowledged is there."""
        async with self._episode("kill -9 all three replicas") as episode:
            for replica in self._cluster:
                replica.kill()
            await asyncio.sleep(DARK_S)
            self._tell("they are started again")
            started_s = self._recording.now_s
            for replica in self._cluster:
                replica.start()
            await self._next_write()
            back_s = self._recording.now_s - started_s
            await asyncio.to_thread(self._cluster.wait_ready)
            written = len(self._client.acknowledged)
            lost = await self._client.missing()
            count, _, failed = self._calls(episode)
            episode.figure, episode.meaning = f"{lost}", "acknowledged writes lost"
            episode.more = (
                f"{written:,} are there; {failed} of {count} calls failed meanwhile;"
                f" writes were taken {back_s:.1f} s after the new start"
            )
        return lost

    @asynccontextmanager
    async def _episode(self, title: str) -> AsyncIterator[Episode]:
        episode = Episode(title, self._recording.now_s)
        self._recording.episodes.append(episode)
        self._tell(title)
        yield episode
        episode.ended_s = self._recording.now_s
        self._tell(f"  {episode.figure} {episode.meaning}: {episode.more}")
        await asyncio.sleep(CALM_S)

    async def _next_write(self) -> None:
        """Wait until one more write is acknowledged."""
        before = len(self._client.acknowledged)
        await until(lambda: len(self._client.acknowledged) > before)

    def _calls(self, episode: Episode) -> tuple[int, int, int]:
        """Return how many there were, of them with a second try, and failed."""
        calls = [*self._recording.during(CALL, episode.began_s, self._recording.now_s)]
        again = sum(one.is_done and one.tries > 1 for one in calls)
        return len(calls), again, sum(not one.is_done for one in calls)


@asynccontextmanager
async def _watched(
    cluster: ProcessCluster, started: list[Service], recording: Recording
) -> AsyncIterator[None]:
    """Note which replicas are up, and which one leads, until the end."""
    timeout = aiohttp.ClientTimeout(1.0)
    async with aiohttp.ClientSession(timeout=timeout) as web:

        async def look() -> None:
            while True:
                for service in started:
                    recording.look(service.name, UP, is_so=service.is_running)
                for replica in cluster:
                    role = await _role(web, replica.url) if replica.is_running else ""
                    is_up = replica.is_running and role != ""
                    recording.look(replica.node_id, UP, is_so=is_up)
                    recording.look(replica.node_id, LEADS, is_so=role == "leader")
                await asyncio.sleep(LOOK_EVERY_S)

        looking = asyncio.create_task(look(), name="look")
        try:
            yield
        finally:
            looking.cancel()
            with suppress(asyncio.CancelledError):
                await looking


async def _role(web: aiohttp.ClientSession, url: str) -> str:
    """Return ``leader``, ``follower`` …, or nothing while it does not answer."""
    try:
        async with web.get(f"{url}/cluster") as answer:
            return str((await answer.json())["role"])
    except aiohttp.ClientError, TimeoutError:
        return ""
