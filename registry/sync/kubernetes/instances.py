"""Follows the healthy instances of one service in the registry.

This module reads the event stream itself, because the exporter needs the id of the
cluster that a list came from. The client library can also follow a service, but it does
not expose that id.
"""

import asyncio
import random
import time
from collections.abc import Callable
from http import HTTPStatus

import msgspec

from registry.client import RegistryError
from registry.client.asking.addresses import path_of
from registry.client.asking.asker import now_s
from registry.client.asking.reasons import reason
from registry.client.asking.replicas import Replicas
from registry.client.asking.transport import FAILURES
from registry.client.errors import problem_of
from registry.client.watching.event_stream import Event, EventParser, Garbage
from registry.client.watching.feed import SILENCE_S
from registry.support.backoff import Backoff
from registry.sync.target_registry import TargetRegistry

MIN_PAUSE_S, MAX_PAUSE_S = 0.1, 5.0
_MAX_REFUSAL_BYTES = 4096
# Close each stream's connection: behind a load balancer, only a new connection can lead
# to another replica.
_HEADERS = {"Accept-Encoding": "identity", "Connection": "close"}


class _Data(msgspec.Struct):
    """The fields that we need, from any kind of event."""

    host: str = ""
    port: int = 0
    zone: str = ""
    sync: str = ""
    listed: bool = False
    age_ms: int = 0


class OtherInstances:
    """The instances of a service in the registry, except this sync's own copies."""

    def __init__(self, name: str, sync: str, on_change: Callable[[], None]) -> None:
        self.name = name
        self._sync = sync
        self._on_change = on_change
        # The zone of each host and port. Valid only while ``is_current``.
        self.zones: dict[tuple[str, int], str] = {}
        self.is_current = False
        self.error = ""
        # The id of the registry's cluster. It changes if the cluster loses its data.
        self.registry = ""
        # When the cluster with that id first listed an instance of the service.
        self.known_since_s: float | None = None

    async def follow(self, target: TargetRegistry) -> None:
        """Run until cancelled."""
        # Keep a separate replica list here. Otherwise, if a replica refused this
        # stream, the sync's other requests would avoid that replica, too.
        replicas, pause_s = Replicas(target.asker.replicas.urls, random.random), 0.0
        failures, backoff = 0, Backoff(MIN_PAUSE_S, MAX_PAUSE_S, random.random)
        while True:
            replicas.use(target.asker.replicas.urls)
            url, _ = replicas.choose(now_s())
            await asyncio.sleep(pause_s)
            try:
                await self._stream(target, url)
                cause = ""
                replicas.settle(target.asker.replicas.settled, now_s())
            except (*FAILURES, Garbage, RegistryError) as error:
                replicas.failed(url, now_s())
                cause = reason(error, url)
            failures += 1
            if self.is_current:
                self.is_current, failures = False, 0
                backoff.reset()
            elif cause and failures > len(replicas):
                self.error = f"cannot follow {self.name} at {url}: {cause}"
                self._on_change()
            pause_s = backoff.next_s()

    async def _stream(self, target: TargetRegistry, url: str) -> None:
        # Use a consistent read, so that a lagging replica does not bring back ended
        # instances.
        path = path_of("events", service=self.name, consistent="true")
        parser = EventParser()
        stream = target.transport.stream(url, path, _HEADERS, silence_s=SILENCE_S)
        async with stream as response:
            if response.status != HTTPStatus.OK:
                problem = problem_of(await response.content.read(_MAX_REFUSAL_BYTES))
                raise ConnectionError(problem.detail or f"answered {response.status}")
            zones: dict[tuple[str, int], str] = {}
            async for data in response.content.iter_any():
                for event in parser.feed(data):
                    if event.kind == "end":
                        return
                    self._take(event, zones)
        raise ConnectionError("the stream of events ended")

    def _take(self, event: Event, zones: dict[tuple[str, int], str]) -> None:
        data = event.decoded(_Data) if event.kind else _Data()
        if data.age_ms:
            raise ConnectionError("this replica has no contact with a leader")
        if event.kind == "reset":
            zones.clear()
        elif event.kind == "instance" and data.listed and data.sync != self._sync:
            zones[data.host, data.port] = data.zone
        elif event.kind in ("instance", "gone"):
            zones.pop((data.host, data.port), None)
        if event.id:
            if (registry := event.id.partition("-")[0]) != self.registry:
                self.registry, self.known_since_s = registry, None
            if zones and self.known_since_s is None:
                self.known_since_s = time.monotonic()
            self.zones, self.is_current, self.error = dict(zones), True, ""
            self._on_change()
