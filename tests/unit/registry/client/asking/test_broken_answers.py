"""Clients survive invalid answers, for example of a proxy."""

import asyncio
from collections.abc import Sequence
from errno import ECONNREFUSED

import pytest

from registry.client.asking.asker import Asker
from registry.client.asking.transport import ReplicaResponse
from registry.client.errors import Unavailable
from registry.client.instance import Instance
from registry.client.watching.polling import Polling
from tests.support.simulation.virtual import virtually

# JSON of the right shape in another encoding than UTF-8.
NO_TEXT = b'{"instances": [{"service_id": "\xff", "host": "h", "port": 1}]}'


class _Nonsense:
    """A transport to something that is no registry."""

    async def exchange(
        self, url: str, method: str, path: str, body: object, *, within_s: float
    ) -> ReplicaResponse:
        """Answer the same to everything."""
        return ReplicaResponse(url, 200, NO_TEXT)

    async def close(self) -> None:
        """Nothing to let go of."""


async def test_invalid_answer_does_not_end_a_watch() -> None:
    lost = asyncio.Event()
    asker = Asker(["http://r"], _Nonsense(), timeout_s=5.0)
    polling = Polling(asker, listed=_never, lost=lost.set, on_new_cluster=_never)
    following = asyncio.ensure_future(polling.follow(["web"]))
    told = asyncio.ensure_future(lost.wait())
    done, _ = await asyncio.wait({following, told}, return_when=asyncio.FIRST_COMPLETED)

    assert done == {told}
    assert not await asker.is_new_cluster("http://r", 7)
    following.cancel()


class _Crowded:
    """A transport to a registry that sheds reads, and takes heartbeats as ever."""

    async def exchange(
        self, url: str, method: str, path: str, body: object, *, within_s: float
    ) -> ReplicaResponse:
        """See Transport."""
        if method == "GET":
            return ReplicaResponse(url, 503, b'{"code": "overloaded"}')
        return ReplicaResponse(url, 200, b"{}")

    async def close(self) -> None:
        """Nothing to let go of."""


@virtually
async def test_heartbeats_go_on_while_reads_are_refused() -> None:
    asker = Asker(["http://r"], _Crowded(), timeout_s=5.0)
    for _ in range(4):
        with pytest.raises(Unavailable):
            await asker.read("/services/web")
        await asker.renew("/heartbeat/x", None, timeout_s=0.1)


class _Recovered:
    """A transport to a replica that has had no leader for a moment."""

    def __init__(self) -> None:
        self.statuses = iter((503, 200))

    async def exchange(
        self, url: str, method: str, path: str, body: object, *, within_s: float
    ) -> ReplicaResponse:
        """See Transport."""
        return ReplicaResponse(
            url, next(self.statuses), b'{"detail": "there is no leader"}'
        )

    async def close(self) -> None:
        """Nothing to let go of."""


@virtually
async def test_error_does_not_name_replicas_that_have_recovered() -> None:
    asker = Asker(["http://r"], _Recovered(), timeout_s=5.0)
    await asker.read("/services/web")
    with pytest.raises(Unavailable) as failed:
        await asker.renew("/heartbeat/x", None, timeout_s=0.0)

    assert "there is no leader" not in str(failed.value)


class _Closed:
    """A transport to a port where nothing listens, which takes its time."""

    async def exchange(
        self, url: str, method: str, path: str, body: object, *, within_s: float
    ) -> ReplicaResponse:
        """See Transport."""
        async with asyncio.timeout(within_s):
            await asyncio.sleep(0.7)
        raise ConnectionRefusedError(ECONNREFUSED, "")

    async def close(self) -> None:
        """Nothing to let go of."""


@virtually
async def test_error_keeps_its_reason_if_the_last_attempt_had_too_little_time() -> None:
    asker = Asker(["http://r:8100"], _Closed(), timeout_s=5.0, random=lambda: 0.0)
    with pytest.raises(Unavailable) as failed:
        await asker.read("/services/web")

    assert "nothing listens there" in str(failed.value)


def _never(
    name: str, instances: Sequence[Instance] = (), *, is_live: bool = False
) -> None:
    raise AssertionError(f"{name} was told of: {instances}")
