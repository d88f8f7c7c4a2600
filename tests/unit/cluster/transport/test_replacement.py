"""Connections that use the key are replaced one by one."""

import asyncio
from random import Random

from cluster.transport.tcp import Replacement
from tests.support.simulation.virtual import virtually

EVERY_S = 1.0


class Peers:
    """Peers whose connections use the key until they are replaced."""

    def __init__(self, *names: str) -> None:
        self.by_key = set(names)
        self.up = set(names)
        self.replaced: list[str] = []
        self.replacement = Replacement(
            Random(1),
            every_s=EVERY_S,
            is_due=lambda peer: peer in self.by_key & self.up,
            is_up=lambda peer: peer in self.up,
            replace=self._replace,
        )

    def _replace(self, peer: str) -> None:
        self.replaced.append(peer)
        self.up.remove(peer)

    def back(self, peer: str) -> None:
        """The peer is connected again, by its certificate."""
        self.by_key.remove(peer)
        self.up.add(peer)


@virtually
async def test_the_next_one_waits_until_the_last_one_is_back() -> None:
    peers = Peers("b", "c")
    peers.replacement.ask("bc")
    assert peers.replaced == []
    await asyncio.sleep(20 * EVERY_S)
    assert peers.replaced == ["b"]
    peers.back("b")
    await asyncio.sleep(3 * EVERY_S)

    assert peers.replaced == ["b", "c"]


@virtually
async def test_only_connections_by_key_are_replaced() -> None:
    peers = Peers("b", "c")
    peers.by_key.remove("b")
    peers.replacement.ask("bc")
    peers.by_key.remove("c")  # it has connected again meanwhile
    await asyncio.sleep(9 * EVERY_S)

    assert peers.replaced == []


@virtually
async def test_nothing_is_replaced_after_the_end() -> None:
    peers = Peers("b")
    peers.replacement.ask("b")
    peers.replacement.close()
    await asyncio.sleep(9 * EVERY_S)

    assert peers.replaced == []
