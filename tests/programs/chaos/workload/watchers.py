"""Clients that watch: one stream of events, at one replica after the other."""

import asyncio
import time
from contextlib import suppress

import aiohttp

from tests.programs.chaos.evidence import Told
from tests.programs.chaos.workload import kept
from tests.programs.chaos.workload.calls import Client
from tests.support.oracles.event_picture import EventPicture

WATCHERS = 2
# Something comes every 15 s.
SILENT_S = 25.0
AGAIN_S = 0.2
# A client hangs up by itself after so long.
MOVES_EACH_S = (2.0, 15.0)
_TIMEOUT = aiohttp.ClientTimeout(total=None, sock_connect=2.0, sock_read=SILENT_S)


async def watch(client: Client) -> None:
    """Follow the services that are kept, until the last client has ended."""
    picture = EventPicture()
    query = "&".join(f"service={name}" for name in kept.SERVICES)
    replica = ""
    while not client.scene.are_all_gone:
        replica = client.any_replica(but=replica)
        url = f"{client.scene.bed.url(replica)}/events?{query}"
        stream = asyncio.create_task(_follow(client, replica, url, picture))
        await client.rest(
            client.random.uniform(*MOVES_EACH_S),
            lambda: stream.done() or client.scene.are_all_gone,  # noqa: B023
        )
        stream.cancel()
        with suppress(aiohttp.ClientError, TimeoutError, asyncio.CancelledError):
            await stream  # A stream ends as the weather is.
        picture.reconnect()
        await asyncio.sleep(AGAIN_S)
    for service in kept.SERVICES:
        _tell(client, replica, picture, service, index=0, is_last=True)


async def _follow(
    client: Client, replica: str, url: str, picture: EventPicture
) -> None:
    headers = {"Last-Event-ID": picture.last_id} if picture.last_id else {}
    async with client.scene.session.get(
        url, headers=headers, timeout=_TIMEOUT
    ) as answer:
        if answer.status != 200:
            return
        async for data in answer.content.iter_any():
            known, seen = len(picture.ids), len(picture.events)
            picture.take(data)
            if len(picture.ids) == known:
                continue
            indices: dict[str, int] = {}
            for event in picture.events[seen:]:
                if event.kind in ("instance", "gone"):
                    name = str(event.data["service_name"])
                    indices[name] = int(str(event.data["index"]))
            picture.events.clear()
            for service, index in indices.items():
                _tell(client, replica, picture, service, index=index)


def _tell(
    client: Client,
    replica: str,
    picture: EventPicture,
    service: str,
    *,
    index: int,
    is_last: bool = False,
) -> None:
    listed = sorted(
        (str(fields["service_id"]), f"{host}:{port}")
        for (name, host, port), fields in picture.instances.items()
        if name == service and fields["listed"]
    )
    client.scene.recorder.add(
        Told(
            client=client.name,
            replica=replica,
            service=service,
            at_s=time.monotonic(),
            index=index,
            listed=tuple(listed),
            is_last=is_last,
        )
    )
