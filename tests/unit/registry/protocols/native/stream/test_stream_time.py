"""Event streams over time: heartbeats, a silent leader, and how streams end."""

import asyncio

from registry.limits.budgets.pacer import SLICE
from registry.protocols.native.stream import broadcast
from registry.protocols.native.stream.catch_up import SLOW_S
from tests.support.simulation.virtual import virtually
from tests.support.watching import Replica, settle


@virtually
async def test_a_client_that_does_not_read_is_disconnected() -> None:
    replica = Replica()
    client = replica.follow("web")
    await settle()
    client.stall()
    replica.log.register("a")
    await settle()
    replica.log.register("b")

    await asyncio.sleep(SLOW_S + 1)

    assert client.picture.end == "slow"
    assert (len(replica.feed), replica.feed.slow) == (0, 1)


@virtually
async def test_a_quiet_stream_sends_heartbeats_with_the_present_index() -> None:
    replica = Replica(max_remembered=5)
    replica.log.register("a")
    client = replica.follow("web")
    await settle()
    for number in range(10):
        replica.log.register(str(number), "db", host=f"db-{number}")
        await settle()

    await asyncio.sleep(broadcast.KEEP_ALIVE_S + broadcast.CHECK_EVERY_S)
    back = replica.follow("web", since=client.picture.index)
    await settle()

    assert client.picture.index == 11
    assert back.picture.resets == []


@virtually
async def test_clients_hear_of_a_silent_leader_after_an_election_timeout() -> None:
    """I10: a list that may be old is marked as such, until it is up to date again."""
    replica = Replica()
    client = replica.follow("web")
    replica.consensus.silent_leader(1.5)
    await asyncio.sleep(2)
    assert client.picture.age_ms == 0

    replica.consensus.silent_leader(4.0)
    await asyncio.sleep(2)
    assert client.picture.age_ms == 4_000
    replica.consensus.silent_leader(0.1)
    await asyncio.sleep(2)
    assert client.picture.age_ms == 0


@virtually
async def test_a_slow_client_hears_later_that_the_leader_is_back() -> None:
    replica = Replica()
    client = replica.follow("web")
    replica.consensus.silent_leader(4.0)
    await asyncio.sleep(2)
    client.stall()
    replica.log.register("a")
    await settle()
    replica.log.register("b")
    replica.consensus.silent_leader(0.1)
    await asyncio.sleep(2)

    client.read_on()
    await asyncio.sleep(2)

    assert client.picture.age_ms == 0


@virtually
async def test_streams_end_by_their_time_and_when_the_replica_stops() -> None:
    replica = Replica()
    short, long = replica.follow("web", lasts_s=600.0), replica.follow("web")
    await asyncio.sleep(599.0)
    assert short.picture.end == ""
    await asyncio.sleep(2.0)
    assert (short.picture.end, long.picture.end) == ("expired", "")

    replica.feed.stop()
    late = replica.follow("web")
    await settle()

    assert (long.picture.end, late.picture.end) == ("stopping", "stopping")
    assert len(replica.feed) == 0


@virtually
async def test_a_stop_at_the_end_of_a_stream_works() -> None:
    replica = Replica()
    client = replica.follow("web", lasts_s=5.0)
    asyncio.get_running_loop().call_later(5.0, replica.feed.stop)

    await asyncio.sleep(6.0)

    assert client.picture.end in ("expired", "stopping")


@virtually
async def test_a_stop_right_after_the_whole_state_works() -> None:
    """The stream waits for changes before it hears of the stop. As a replica that stops
    wakes all watchers at once, that must not become an endless loop.
    """
    for turns in range(1, 8):  # After one of these, the last piece is just rendered.
        await _stop_after(turns)


async def _stop_after(turns: int) -> None:
    replica = Replica()
    for number in range(SLICE):
        replica.log.register(str(number), host=f"web-{number}")
    client = replica.follow("web")
    for _ in range(turns):
        await asyncio.sleep(0)

    replica.feed.stop()
    replica.watch.close()
    await settle()

    assert client.picture.end == "stopping"
    assert len(replica.feed) == 0


@virtually
async def test_a_heartbeat_has_no_index_that_was_not_sent() -> None:
    """The id of a heartbeat says which changes the client has. A snapshot may be
    installed when the heartbeat is due, and then the client must get its state, too.
    """
    other = Replica()
    other.log.register("x", host="web-9")
    other.log.register("y", host="web-8")
    replica = Replica()
    client = replica.follow("web")
    await asyncio.sleep(broadcast.KEEP_ALIVE_S - broadcast.CHECK_EVERY_S / 2)
    replica.log.register("a")  # From now on it looks at another beat.
    await asyncio.sleep(broadcast.CHECK_EVERY_S * 0.7)
    told = len(client.blocks)

    for _ in replica.log.machine.restore(iter(other.log.snapshot())):
        pass
    await settle()

    assert client.blocks[told].text.startswith(b"event: reset")
