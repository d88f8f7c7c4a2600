"""A client returns to its home replica, and backs off from starved replicas."""

import asyncio
from collections import Counter
from contextlib import suppress
from random import Random
from types import SimpleNamespace

import aiohttp

from registry.client.asking.asker import Asker, now_s
from registry.client.asking.homing import Homing
from registry.client.asking.replicas import Replicas
from registry.client.asking.transport import ReplicaResponse
from registry.client.errors import Unavailable
from tests.support.simulation.virtual import virtually

KEY = SimpleNamespace(host="a", port=1, ssl=True)


class Client:
    """It is its own transport, to the replicas a, b and c."""

    def __init__(self, random=lambda: 0.0, urls="abc"):
        self.down, self.unfit, self.error = "", "", ConnectionRefusedError()
        self.response, self.paths, self.probed = {}, [], []
        self.asker = Asker(list(urls), self, timeout_s=10.0, random=random)
        self.homing = Homing(self.asker.replicas, self.is_fit)

    async def exchange(self, url, _method, path, _body, *, within_s):
        self.paths.append(path)
        if url in self.down:
            raise aiohttp.ClientConnectorError(KEY, self.error)
        return ReplicaResponse(url, 200, b"{}", **self.response)

    async def is_fit(self, url):
        self.probed.append(url)
        return url not in self.down + self.unfit

    async def place(self, down="", **response):
        self.down, self.response = down, response
        return (await self.asker.read("/x")).url


@virtually
async def test_clients_spread_again_after_a_rolling_restart():
    clients = [Client(Random(seed).random) for seed in range(90)]
    homes = [await client.place() for client in clients]
    for down in "abc":
        places = {await client.place(down) for client in clients}
        await asyncio.sleep(3)
    assert places == {"a"} == {await client.place() for client in clients}

    await asyncio.sleep(45)

    assert [await client.place() for client in clients] == homes
    assert max(Counter(homes).values()) < 45
    assert len(asyncio.all_tasks()) == 1


@virtually
async def test_client_stays_away_until_its_home_passes_a_probe():
    client = Client()
    await client.place(down="a")
    client.unfit = "a"
    await asyncio.sleep(300)
    assert await client.place() == "b"
    assert 6 <= len(client.probed) <= 20

    client.unfit = ""
    await asyncio.sleep(45)
    assert await client.place() == "a"


@virtually
async def test_home_that_passes_probes_but_fails_requests_is_avoided():
    client = Client()
    await client.place(down="a")
    client.down = ""
    while not client.probed:
        await asyncio.sleep(1)
    await client.place(down="a")
    client.down = ""

    await asyncio.sleep(590)
    assert await client.place() != "a"
    await asyncio.sleep(60)
    assert await client.place() == "a"


@virtually
async def test_client_leaves_a_busy_replica_for_a_while():
    client = Client()
    assert await client.place(is_busy=True) == await client.place() == "a"
    await asyncio.sleep(45)
    assert await client.place() == "b"
    await asyncio.sleep(600)
    assert await client.place() == "a"


def test_clients_of_a_busy_replica_spread_over_the_others():
    homes = Counter()
    for lot in range(100):
        replicas = Replicas("abc", lambda lot=lot: lot / 300)
        replicas.avoid("a", 0.0)
        homes[replicas.home(0.0)] += 1
    assert homes == {"b": 50, "c": 50}


@virtually
async def test_client_with_one_address_sends_no_probe():
    client = Client(urls="a")
    await client.place(is_busy=True)
    await asyncio.sleep(1_000)
    assert (await client.place(), client.probed) == ("a", [])


@virtually
async def test_reads_after_a_move_ask_for_what_the_client_has_seen():
    client = Client()
    await client.place(down="a", index=7)
    await client.place(index=8, is_last=True)
    await client.place(index=3)
    await asyncio.sleep(10)
    await client.place(index=9)
    client.asker.replicas.settle("a", now_s())
    await client.place()

    assert client.paths[2:] == ["/x", "/x?min_index=8", "/x", "/x?min_index=9"]
    await client.homing.close()


@virtually
async def test_replicas_that_break_off_handshakes_get_fewer_of_them():
    counts = []
    for error in (ConnectionRefusedError(), ConnectionResetError()):
        client = Client(Random(1).random)
        client.down, client.error = "abc", error
        with suppress(Unavailable):
            await client.asker.renew("/heartbeat/x", None, timeout_s=60)
        counts.append(len(client.paths))
        await client.homing.close()

    assert counts[1] < 75 < 200 < counts[0]


@virtually
async def test_read_after_a_move_soon_notices_a_cluster_that_began_again():
    client = Client(urls="a")
    await client.place(index=50, is_last=True)

    async def exchange(url, _method, path, _body, *, within_s):
        if "min_index" in path:
            await asyncio.sleep(within_s)
            raise TimeoutError
        state = b'{"caught_up": true, "contact_age_ms": 0, "index": 2}'
        return ReplicaResponse(url, 200, state, index=2)

    client.exchange, began_s = exchange, now_s()

    assert (await client.asker.read("/x")).index == 2
    assert now_s() - began_s < 2
