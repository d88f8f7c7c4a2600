"""The names of peers are looked up in threads of their own."""

import asyncio
import socket

import pytest

from bench.launchers.ports import LOOPBACK
from cluster.transport.addresses import Resolved, Resolver
from tests.integration.cluster.transport.replicas import Run
from tests.support.fakes.system_names import system_names
from tests.support.until import WAIT_S, until

HERE = Resolved(socket.AF_INET, (LOOPBACK, 8101))


def test_names_that_hang_do_not_delay_another(run: Run, monkeypatch) -> None:
    async def scenario() -> None:
        # More than the threads of asyncio's default executor, or of libuv.
        peers = [(f"{n}.localhost", 8101) for n in range(40)]
        dead = asyncio.gather(*(Resolver(WAIT_S).resolve(peer) for peer in peers))
        await until(lambda: len(names.asked) == len(peers))
        assert await Resolver(WAIT_S).resolve(("a.localhost", 8101)) == [HERE]
        names.released.set()
        assert all(HERE in found for found in await dead)  # RFC 6761

    with system_names(monkeypatch) as names:
        names.address = LOOPBACK
        run(scenario())


async def test_attempts_share_one_slow_lookup(monkeypatch) -> None:
    resolver = Resolver(deadline_s=0.001)
    with system_names(monkeypatch) as names:
        for _ in range(3):
            with pytest.raises(TimeoutError, match="localhost was not resolved"):
                await resolver.resolve(("b.localhost", 8101))
        await until(lambda: bool(names.asked))
        resolver.close()

    assert names.asked == ["b.localhost"]
