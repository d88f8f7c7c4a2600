"""Real links between replicas on loopback, and what their owners heard."""

import asyncio
import contextlib
import weakref
from collections.abc import AsyncIterator, Callable, Coroutine, Mapping
from random import Random
from typing import Any

from bench.launchers.ports import ReservedPorts, refusing_port
from cluster.transport.settings import (
    Address,
    LinkConfig,
    LinkLimits,
    NoSecurity,
    Security,
    TlsAndKey,
)
from cluster.transport.tcp import TcpLinks

DEADLINE_S = 60.0
NOWHERE: Address = ("127.0.0.1", refusing_port())
LIMITS = LinkLimits(
    retry_min_s=0.01, retry_max_s=0.05, replace_every_s=0.1, look_every_s=0.05
)


async def until(condition: Callable[[], bool]) -> None:
    """Return once it holds; fails the test after a deadline."""
    async with asyncio.timeout(DEADLINE_S):
        while not condition():
            await asyncio.sleep(0.002)


class Replica:
    """One replica's links and, as their owner, a record of all events."""

    def __init__(
        self,
        node_id: str,
        peers: dict[str, Address],
        security: Security | TlsAndKey,
        limits: LinkLimits,
        bind: Address | None = None,
    ) -> None:
        self.node_id = node_id
        self.peers = peers
        self.refusal: str | None = None
        # Peers that run an older version.
        self.older: set[str] = set()
        self.connected: set[str] = set()
        self.breaks = 0
        self.frames: list[tuple[str, bytes]] = []
        self.refusals: list[tuple[str, str]] = []
        self.rejected: list[str] = []
        self.failures: list[str] = []
        self.problems: list[tuple[str, str]] = []
        self.setbacks: list[tuple[str, str]] = []
        self.events: list[str] = []
        # Its peers keep dialling after it has closed, and must not reach another test.
        ports = ReservedPorts()
        weakref.finalize(self, ports.close)
        bind = bind or ("127.0.0.1", ports.take())
        self.links = TcpLinks(
            LinkConfig(node_id, peers, bind, security, limits),
            random=Random(node_id),
            fatal=self.failures.append,
            on_rejected=lambda reason, _remote: self.rejected.append(reason),
            report=self._report,
        )

    def _report(self, event: str, fields: dict[str, object]) -> None:
        self.events.append(event)
        if "peer" in fields:
            is_setback = event == "a peer is connected by the Raft key only"
            found = self.setbacks if is_setback else self.problems
            found.append((str(fields["peer"]), str(fields.get("reason", ""))))

    def hello(self) -> bytes:
        """Return our id."""
        return self.node_id.encode()

    def on_hello(self, peer: str, hello: bytes) -> str | None:
        """Accept unless the test wants a refusal."""
        assert hello == peer.encode()
        return self.refusal

    def knows_trials(self, peer: str) -> bool:
        """Tell it by what the test says."""
        return peer not in self.older

    def on_refused(self, peer: str, reason: str) -> None:
        """Record it."""
        self.refusals.append((peer, reason))

    def on_connected(self, peer: str) -> None:
        """Record it."""
        assert peer not in self.connected
        self.connected.add(peer)

    def on_disconnected(self, peer: str) -> None:
        """Record it."""
        self.connected.remove(peer)
        self.breaks += 1

    def on_frame(self, peer: str, frame: bytes) -> None:
        """Record it; one content stands for what no honest peer sends."""
        if frame == b"dishonest":
            raise ValueError("invalid")
        self.frames.append((peer, frame))

    def refused(self, reason: str) -> int:
        """Return how many connections were refused for the reason."""
        return self.links.stats().refused.get(reason, 0)


@contextlib.asynccontextmanager
async def replicas(
    ids: str = "ab",
    security: Mapping[str, Security | TlsAndKey] | None = None,
    limits: LinkLimits = LIMITS,
) -> AsyncIterator[list[Replica]]:
    """Start one replica per letter; they know each other once all ports are bound."""
    addresses: dict[str, dict[str, Address]] = {
        one: {other: NOWHERE for other in ids if other != one} for one in ids
    }
    made = [
        Replica(one, addresses[one], (security or {}).get(one, NoSecurity()), limits)
        for one in ids
    ]
    try:
        for replica in made:
            await replica.links.start(replica)
        for replica in made:
            for peers in addresses.values():
                if replica.node_id in peers:
                    peers[replica.node_id] = ("127.0.0.1", replica.links.port)
        yield made
    finally:
        for replica in made:
            await replica.links.close()
    assert [replica.failures for replica in made] == [[] for _ in made]


async def meshed(made: list[Replica]) -> None:
    """Return once every replica can send to every other."""
    for replica in made:
        await until(lambda it=replica: len(it.connected) == len(made) - 1)  # type: ignore[misc]


Run = Callable[[Coroutine[Any, Any, None]], None]
