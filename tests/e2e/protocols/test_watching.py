"""Clients that watch real replicas: through the loss of a leader, and a shutdown."""

import asyncio
import signal
from contextlib import suppress

import pytest
from aiohttp import ClientError, ClientSession, ClientTimeout

from bench.launchers.cluster import ProcessCluster
from tests.support.oracles.event_picture import EventPicture
from tests.support.processes.duties import register
from tests.support.until import until

pytestmark = pytest.mark.e2e


async def _follow(url: str, picture: EventPicture) -> None:
    """Read one stream to its end, from where the picture is."""
    picture.reconnect()
    headers = {"Last-Event-ID": picture.last_id} if picture.last_id else {}
    with suppress(ClientError):  # of a replica that was killed
        await _read(url, headers, picture)


async def _read(url: str, headers: dict[str, str], picture: EventPicture) -> None:
    async with (
        ClientSession(timeout=ClientTimeout(total=None)) as session,
        session.get(f"{url}/events?service=web", headers=headers) as answer,
    ):
        assert answer.status == 200
        async for data in answer.content.iter_any():
            picture.take(data)


async def test_watchers_see_each_change_once_when_replicas_fail(
    cluster: ProcessCluster,
) -> None:
    await asyncio.to_thread(register, cluster.urls[0], "web", "10.0.0.1", 1)
    pictures = {replica.node_id: EventPicture() for replica in cluster}
    streams = {
        replica.node_id: asyncio.create_task(
            _follow(replica.url, pictures[replica.node_id])
        )
        for replica in cluster
    }
    await until(lambda: all(p.listed("web") for p in pictures.values()))

    leader = cluster.leader()
    left, other = cluster.others(leader)
    leader.kill()
    lost = pictures[leader.node_id]
    await asyncio.wait([streams[leader.node_id]])
    streams["moved"] = asyncio.create_task(_follow(left.url, lost))
    await asyncio.to_thread(cluster.leader)
    await asyncio.to_thread(register, left.url, "web", "10.0.0.1", 2)
    await until(lambda: all(len(p.listed("web")) == 2 for p in pictures.values()))

    for picture in pictures.values():
        told = [e.data.get("port") for e in picture.events if e.kind != "age"]
        assert told == [None, 1, 2], picture.events
    left.send(signal.SIGTERM)
    await until(lambda: lost.end == pictures[left.node_id].end == "stopping")
    assert pictures[other.node_id].end == ""
    for stream in streams.values():
        stream.cancel()
    await asyncio.wait(streams.values())
