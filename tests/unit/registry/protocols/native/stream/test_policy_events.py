"""What streams send to clients that pick by policies."""

import asyncio

import orjson

from registry.protocols.native.stream import policy_source
from registry.protocols.native.stream.event_source import MAX_OTHERS
from registry.protocols.native.stream.event_text import PIECE_BYTES
from registry.state.catalog.commands import ReportSync, SyncReport
from registry.state.catalog.policies.policy import (
    Balancing,
    BreakerSettings,
    Policy,
    Route,
    Subset,
)
from tests.support.oracles.event_picture import EventPicture
from tests.support.random_links import remote_copy
from tests.support.simulation.virtual import virtually
from tests.support.watching import Client, Replica, settle

FAILOVER, SHOWN = Policy(failover=("spare",)), {"failover": ["spare"]}


def follow(replica, *names, since=None):
    client = Client(EventPicture(wants_policies=True))
    return replica.follow(*names, since=since, client=client)


@virtually
async def test_only_streams_that_ask_get_changes_of_policies_and_share_them():
    replica = Replica()
    replica.log.register("a")
    one, other = follow(replica, "web", "dead"), follow(replica, "web", "dead")
    released = replica.follow()
    await settle()

    for policy, shown in ((FAILOVER, {"web": SHOWN, "dead": SHOWN}), (None, {})):
        for name in ("web", "dead", "unwatched"):
            replica.log.set_policy(name, policy)
            await settle()
        assert one.picture.policies == shown
        assert one.blocks[-1] is other.blocks[-1]
    assert {event.kind for event in released.picture.events} == {"reset", "instance"}


@virtually
async def test_each_first_block_has_all_policies_that_concern_callers():
    replica = Replica()
    replica.log.set_policy("dead", FAILOVER)
    replica.log.set_policy("web", Policy())

    for names in ((), ("web", "dead", "none")):
        for since in (None, 0, replica.log.index):
            picture = follow(replica, *names, since=since).picture
            await settle()
            assert picture.ids == ["cafe-2"]
            assert [e.data for e in picture.events if e.kind != "reset"] == [
                {"service_name": "dead", "policy": SHOWN, "starting": {}}
            ]


@virtually
async def test_a_full_connection_catches_up_with_policies():
    for remembered, resets in ((100, ["start"]), (1, ["start", "too_old"])):
        replica = Replica(remembered)
        replica.log.set_policy("kept", FAILOVER)
        client = follow(replica, "kept", "old", "new")
        await settle()
        client.stall()
        for name, policy in (("old", FAILOVER), ("old", None), ("new", FAILOVER)):
            replica.log.set_policy(name, policy)
            await settle()

        client.read_on()
        await settle()

        assert client.picture.policies == {"kept": SHOWN, "new": SHOWN}
        assert client.picture.resets == resets


@virtually
async def test_many_policies_wait_for_the_client_to_read():
    replica = Replica()
    for number in range(500):
        replica.log.set_policy(f"s{number}", Policy(failover=("x" * 250,)))
    for since in (None, replica.log.index):
        replica.log.set_policy("s499", None)
        client = follow(replica, since=since)
        client.stall()
        await settle()
        assert sum(len(block.text) for block in client.blocks) < 2 * PIECE_BYTES

        replica.log.set_policy("s499", FAILOVER)
        client.read_on()
        await settle()

        assert len(client.picture.policies) == 500
        assert client.picture.policies["s499"] == SHOWN


@virtually
async def test_ages_grow_until_the_slow_start_is_over():
    replica = Replica()
    replica.log.set_policy("web", Policy(Balancing(slow_start_ms=5_000)))
    replica.log.register("a")
    replica.since_s["web", "web-1", 8500] = asyncio.get_running_loop().time()

    for starting in ({"web-1:8500": 2_000}, {"web-1:8500": 4_000}, {}):
        await asyncio.sleep(2.0)
        _, pieces = await replica.feed.routing("web")
        assert orjson.loads(b"".join(pieces))["starting"] == starting


@virtually
async def test_others_has_the_best_instance_of_each_subset_and_zone():
    replica = Replica()
    for name, version, weight in ("a21", "b21", "c20", "d31", "e11"):
        replica.log.register(
            name, version=version, weight=int(weight), is_separate=True
        )
    early = follow(replica, "web")

    async def others():
        late = follow(replica, "web")
        await settle()
        assert late.picture.instances == early.picture.instances
        (shown,) = late.picture.instances.values()
        return [other["service_id"] for other in shown.get("others", ())]

    assert await others() == []
    replica.log.set_policy("web", Policy(routes=(Route(subset=Subset(version="2")),)))
    assert await others() == ["b"]
    replica.log.deregister("b")
    assert await others() == ["a"]
    for number in range(MAX_OTHERS + 5):
        replica.log.register(f"z{number}", zone=f"z{number}", is_separate=True)
    assert len(await others()) == MAX_OTHERS


@virtually
async def test_others_has_the_best_instance_of_each_set_of_tags_without_a_policy():
    replica = Replica()
    for name, *tags in ("ax", "bx", "cxy", "d", "e"):
        replica.log.register(name, tags=tuple(tags), is_separate=True)
    client = follow(replica, "web")
    await settle()

    (shown,) = client.picture.instances.values()
    assert [other["service_id"] for other in shown["others"]] == ["c", "b"]


@virtually
async def test_the_routing_of_a_large_service_equals_its_events():
    replica = Replica()
    for port in range(1, 301):
        replica.log.register(f"i{port}", port=port, metadata={"a": "\n\ndata: }"})
    replica.log.set_policy("web", FAILOVER)
    replica.log.register("elsewhere", "db")
    client = follow(replica, "web")

    index, pieces = await replica.feed.routing("web")
    await settle()

    assert index == replica.log.index
    assert orjson.loads(b"".join(pieces)) == {
        "service_name": "web",
        "policy": SHOWN,
        "starting": {},
        "instances": list(client.picture.instances.values()),
    }


def linked():
    """Return a replica, and a function that moves a copy of `spare` to a host."""
    replica = Replica()
    replica.log.set_policy("web", FAILOVER)
    report = SyncReport(kind="datacenter", holder="a", ttl_seconds=60.0)
    replica.log.apply(ReportSync(name="@west", report=report, expected=0, at_ms=0))
    fence = replica.log.catalog.syncs.records["@west"].term, 1

    def put(service_id, host):
        replica.log.apply(remote_copy(f"{service_id}@west", "spare", host, fence))

    return replica, put


@virtually
async def test_a_vacated_address_is_sent_only_while_a_remote_instance_has_it():
    replica, put = linked()
    put("far", "elsewhere")
    picture = follow(replica, "web").picture
    for host in "abc":
        replica.log.register(host, host=host)
        await settle()
        replica.log.expire(host)
    for host in ("still-elsewhere", "b", "elsewhere"):
        put("far", host)
        await settle()

    sent = [e.data.get("vacated") for e in picture.events if e.kind == "policy"]
    assert sent == [None, [["b", 8500]], None]


@virtually
async def test_vacated_addresses_come_in_the_block_of_the_loss_and_are_bounded(
    monkeypatch,
):
    monkeypatch.setattr(policy_source, "MAX_VACATED_BYTES", 20)
    replica, put = linked()
    for host in "ab":
        put(host, host)
        replica.log.register(host, host=host)
    picture = follow(replica, "web").picture
    await settle()

    replica.log.expire("a", "b")
    await settle()
    assert len(picture.ids) == 2
    assert [event.kind for event in picture.events[-3:]] == ["gone", "gone", "policy"]
    assert len(picture.events[-1].data["vacated"]) == 1

    for host in "ab":
        replica.log.deregister(host)
    await settle()
    assert picture.events[-1].data.keys() == {"service_name", "policy", "starting"}


@virtually
async def test_fields_beside_the_policy_give_released_libraries_no_policy():
    replica, breaker = Replica(), BreakerSettings(min_calls=1, ignore_statuses=())
    replica.log.set_policy(
        "web", Policy(breaker=breaker, timeout_ms=9, explicit=("retry",))
    )
    picture = follow(replica, "web").picture
    await settle()

    (sent,) = [e.data for e in picture.events if e.kind == "policy"]
    assert (sent["policy"], sent["breaker"]) == (None, {"ignore_statuses": []})
    assert sent["breaker_settings"] == {"min_calls": 1, "ignore_statuses": []}
    assert (sent["timeout_ms"], sent["explicit"]) == (9, ["retry"])
