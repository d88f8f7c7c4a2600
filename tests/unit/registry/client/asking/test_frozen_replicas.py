"""Several replicas that hang cost a client no more time than one."""

import asyncio
from contextlib import suppress

import pytest

from registry.client.asking.asker import TRY_S, Asker, now_s
from registry.client.asking.transport import ReplicaResponse
from registry.client.errors import Unavailable
from tests.support.simulation.virtual import virtually


class Cluster:
    """A transport, and an asker that begins with replica a."""

    def __init__(self, urls: str = "abcdefg", frozen: str = "abc") -> None:
        self.frozen = frozen
        self.sent: list[str] = []
        self.asker = Asker(list(urls), self, timeout_s=10.0, random=lambda: 0.0)

    async def exchange(
        self, url: str, method: str, path: str, body: object, *, within_s: float
    ) -> ReplicaResponse:
        self.sent.append(f"{method} {url}")
        async with asyncio.timeout(within_s):
            await asyncio.sleep(60 if url in self.frozen else 0.01)
        return ReplicaResponse(url, 200, b"{}")

    async def close(self) -> None:
        pass


@virtually
async def test_calls_wait_for_one_time_out_and_share_their_look_ahead() -> None:
    for frozen, next_url in (("abc", "d"), ("abd", "c"), ("a", "b")):
        cluster, began_s = Cluster(frozen=frozen), now_s()
        writes = [cluster.asker.write("DELETE", "/x") for _ in range(5)]

        assert {one.url for one in await asyncio.gather(*writes)} == {next_url}
        assert now_s() - began_s < TRY_S + 0.1
        assert [one for one in cluster.sent if "GET" in one] == ["GET b", "GET c"]


@virtually
async def test_heartbeat_after_a_time_out_goes_to_a_living_replica() -> None:
    for cluster in (Cluster(), Cluster("abc", frozen="a")):
        with suppress(Unavailable):
            await cluster.asker.renew("/heartbeat/x", None, timeout_s=0.5)
        await asyncio.sleep(1)

        await cluster.asker.renew("/heartbeat/x", None, timeout_s=0.5)


@virtually
async def test_unanswered_report_is_not_repeated_and_the_next_one_arrives() -> None:
    cluster = Cluster()
    with pytest.raises(Unavailable):
        await cluster.asker.report("/report", {})
    await cluster.asker.report("/report", {})
    await asyncio.sleep(TRY_S)

    assert cluster.sent == ["POST a", "GET b", "GET c", "POST d"]


@virtually
async def test_silent_replica_is_asked_again_if_no_other_answers() -> None:
    cluster = Cluster("ab", frozen="a")
    await cluster.asker.read("/x")
    cluster.frozen = "b"

    assert (await cluster.asker.read("/x")).url == "a"
