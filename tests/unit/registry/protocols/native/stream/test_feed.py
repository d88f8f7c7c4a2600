"""Event streams: each client gets every change in order, also if it is slow."""

import asyncio

from registry.model import BreakerState, ServiceName
from registry.protocols.native.stream.catch_up import FEW_CHANGES
from registry.protocols.native.stream.client_stream import Stream
from registry.protocols.native.stream.event_text import PIECE_BYTES
from registry.state.catalog.commands import Key
from tests.support.simulation.virtual import virtually
from tests.support.watching import Client, Replica, settle

WEB = ("web-1", 8500)
FIRST: Key = (ServiceName("web"), *WEB)
CLIENTS = 20


@virtually
async def test_a_new_client_gets_the_state_and_then_each_change() -> None:
    replica = Replica()
    replica.log.register("a")
    client = replica.follow("web")
    await settle()
    assert client.picture.listed("web") == {WEB}

    replica.log.register("b", host="web-2")
    await settle()
    replica.log.deregister("a")
    await settle()

    assert client.picture.listed("web") == {("web-2", 8500)}
    assert client.picture.ids == ["cafe-1", "cafe-2", "cafe-3"]
    assert client.picture.events[-1].data["cause"] == "deregistered"


@virtually
async def test_all_watchers_of_a_change_get_the_same_bytes() -> None:
    replica = Replica()
    clients = [replica.follow("web") for _ in range(200)]
    clients.append(replica.follow("web", "db"))
    await settle()

    replica.log.register("a")
    await settle()

    assert len({id(client.blocks[-1]) for client in clients}) == 1
    assert all(client.picture.listed("web") == {WEB} for client in clients)


@virtually
async def test_changes_of_other_services_are_not_sent() -> None:
    replica = Replica()
    client, everything = replica.follow("web"), replica.follow()
    await settle()

    replica.log.register("a", "db")
    await settle()

    assert len(client.blocks) == 1
    assert everything.picture.listed("db") == {WEB}


class LookedAt(Stream):
    """Counts how often it is looked at."""

    looks = 0

    @property
    def knows_silence(self) -> bool:
        self.looks += 1
        return False

    @knows_silence.setter
    def knows_silence(self, value: bool) -> None:
        """Do nothing."""


@virtually
async def test_changes_of_other_services_cost_nothing_per_stream() -> None:
    replica = Replica()
    stream = LookedAt(Client(), frozenset(("web",)), 0)
    following = asyncio.create_task(replica.feed.follow(stream, "start"))
    await settle()
    before = stream.looks

    for number in range(10):
        replica.log.register(str(number), "db")
        await settle()

    assert stream.looks == before
    following.cancel()


@virtually
async def test_a_returning_client_gets_exactly_what_it_missed() -> None:
    replica = Replica()
    replica.log.register("a")
    replica.log.register("b", host="web-2")
    replica.log.register("c", host="web-3")

    client = replica.follow("web", since=2)
    await settle()

    assert [event.data["host"] for event in client.picture.events] == ["web-3"]
    assert client.picture.resets == []


@virtually
async def test_a_client_that_returns_too_late_gets_the_whole_state() -> None:
    replica = Replica(max_remembered=1)
    for number in range(4):
        replica.log.register(str(number), host=f"web-{number}")

    client = replica.follow("web", since=2)
    await settle()

    assert client.picture.resets == ["too_old"]
    assert client.picture.listed("web") == replica.listed("web")


@virtually
async def test_a_slow_client_gets_the_last_state_of_each_change() -> None:
    replica = Replica()
    client = replica.follow("web")
    await settle()
    client.stall()
    for number in range(20):
        replica.log.register("a", port=9000 + number)
        await settle()
    assert len(client.blocks) == 2

    client.read_on()
    await settle()

    assert client.picture.listed("web") == {("web-1", 9019)}
    assert len(client.blocks) == 3


@virtually
async def test_long_lists_are_complete_although_they_change() -> None:
    replica = Replica()
    for number in range(3 * FEW_CHANGES):
        replica.log.register(str(number), host=f"web-{number}")
    client = replica.follow()
    for number in range(0, 3 * FEW_CHANGES, 50):
        await asyncio.sleep(0)
        replica.log.deregister(str(number))
        replica.log.register(f"new-{number}", host=f"new-{number}")
    await settle()

    assert client.picture.listed("web") == replica.listed("web")
    assert client.picture.resets == ["start"]


@virtually
async def test_cut_off_instances_and_panic_are_sent() -> None:
    replica = Replica()
    replica.log.register("a")
    replica.log.register("b", host="web-2")
    client = replica.follow("web")
    await settle()

    replica.log.set_breaker(FIRST, BreakerState.OPEN)
    await settle()
    assert client.picture.listed("web") == {("web-2", 8500)}
    replica.log.deregister("b")
    await settle()
    assert client.picture.listed("web") == replica.listed("web") == {WEB}
    replica.log.register("b", host="web-2")
    await settle()
    assert client.picture.listed("web") == {("web-2", 8500)}


@virtually
async def test_a_drain_is_sent() -> None:
    replica = Replica()
    replica.log.register("a")
    client = replica.follow("web")
    await settle()

    replica.log.drain(FIRST)
    await settle()

    assert client.picture.listed("web") == set()
    assert client.picture.instances[FIRST]["status"] == "draining"


@virtually
async def test_an_installed_snapshot_is_sent_as_a_whole() -> None:
    other = Replica()
    other.log.register("x", host="web-9")
    replica = Replica()
    client = replica.follow("web")
    await settle()

    for _ in replica.log.machine.restore(iter(other.log.snapshot())):
        pass
    await settle()

    assert client.picture.listed("web") == {("web-9", 8500)}
    assert client.picture.resets == ["start", "too_old"]


@virtually
async def test_a_large_state_is_sent_in_pieces() -> None:
    replica = Replica()
    for number in range(FEW_CHANGES * 2):
        replica.log.register(str(number), host=f"web-{number}")
    client = Client()
    client.stall()
    replica.follow("web", client=client)
    await settle()
    largest = max(len(block.text) for block in client.blocks)
    assert len(client.blocks) == 1
    assert largest < 3 * PIECE_BYTES

    client.read_on()
    await settle()

    assert client.picture.listed("web") == replica.listed("web")


def register_a_burst(replica):
    for number in range(FEW_CHANGES):
        replica.log.register(str(number), host=f"web-{number}")


@virtually
async def test_a_long_block_is_sent_in_shared_pieces() -> None:
    replica = Replica()
    one, other = replica.follow("web"), replica.follow("web")
    await settle()

    register_a_burst(replica)
    await asyncio.sleep(1)

    assert one.blocks[1:] == other.blocks[1:]
    assert max(len(piece.text) for piece in one.blocks) < PIECE_BYTES + 100
    assert len(one.picture.ids) == 2
    assert one.picture.listed("web") == replica.listed("web")


@virtually
async def test_missed_changes_are_sent_in_pieces() -> None:
    replica = Replica()
    replica.log.register("a", "db")
    register_a_burst(replica)

    client = replica.follow("web", since=1)
    await asyncio.sleep(1)

    assert max(len(block.text) for block in client.blocks) < 2 * PIECE_BYTES
    assert client.picture.resets == []
    assert client.picture.listed("web") == replica.listed("web")


@virtually
async def test_a_client_can_change_the_replica_without_duplicates() -> None:
    one, other = Replica(), Replica()
    for replica in (one, other):
        replica.log.register("a")
    client = one.follow("web")
    await settle()

    client.picture.reconnect()
    other.follow("web", since=client.picture.index, client=client)
    await settle()
    other.log.register("b", host="web-2")
    await settle()

    assert client.picture.ids == ["cafe-1", "cafe-2"]


@virtually
async def test_many_clients_that_catch_up_do_not_block_the_loop() -> None:
    """Only a few clients catch up in each turn. All at once would take seconds, in
    which a leader is silent and loses the leadership.
    """
    assert await _most_told_in_a_turn(5) <= 5 * CLIENTS // 3
    assert await _most_told_in_a_turn(FEW_CHANGES // 2) == FEW_CHANGES // 2


async def _most_told_in_a_turn(missed: int) -> int:
    """Let clients return that have each missed so many changes."""
    replica = Replica()
    for number in range(FEW_CHANGES):
        replica.log.register(str(number), host=f"web-{number}")
    clients = [
        replica.follow("web", since=FEW_CHANGES - missed) for _ in range(CLIENTS)
    ]
    told, most = 0, 0
    while told < CLIENTS * missed:
        await asyncio.sleep(0)
        now = replica.feed.events
        told, most = now, max(most, now - told)
    assert {client.picture.index for client in clients} == {FEW_CHANGES}
    assert all(client.picture.resets == [] for client in clients)
    return most


@virtually
async def test_a_client_that_missed_too_much_gets_the_whole_state() -> None:
    replica = Replica(max_remembered=10 * FEW_CHANGES)
    for life in ("a", "b"):
        for number in range(FEW_CHANGES + 1):
            replica.log.register(f"{life}{number}", host=f"web-{number}")

    early = replica.follow("web", since=FEW_CHANGES + 1)
    late = replica.follow("web", since=replica.log.index - 2)
    await settle()

    assert (early.picture.resets, late.picture.resets) == (["too_old"], [])
    assert early.picture.listed("web") == replica.listed("web")
