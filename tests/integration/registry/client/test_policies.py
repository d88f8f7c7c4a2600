"""The library follows the policy of a service, and decides as a replica does."""

import asyncio
import random
from collections import Counter

import pytest

from registry.client import NoInstance, UnknownService
from registry.client.calling import trials
from registry.client.watching import failovers, feed
from registry.model import BreakerState
from registry.routing.callers.reporter import CallerReporter
from tests.integration.registry.client.bed import HOST, bed, canary, three_shops, tokens
from tests.support.api.tokens import by
from tests.support.until import until

TESTERS = {"match": {"header.X-Canary": "1"}, "subset": {"version": "v2"}}


async def _random_service(at, rng, name, failover):
    ports = [rng.randint(1, 12) for _ in range(rng.choice((0, 2, 9, 15, 15)))]
    for port in ports:
        service_id = await at.start(
            port, name, separate=True, version=rng.choice(("v1", "v2")),
            zone=rng.choice("ab"), tags=rng.sample("xy", rng.randint(0, 2)),
            metadata={"gpu": rng.choice((True, 1))}, weight=port % 4,
        )  # fmt: skip
        if rng.random() < 0.3:
            await at.send("POST", f"/heartbeat/{service_id}", {"status": "unhealthy"})
    routes = [
        TESTERS,
        {
            "match": {"plan": "pro"},
            "subset": {"tags": ["x"], "metadata": {"gpu": True}},
        },
        canary(rng.choice((0, 5, 50))),
    ]
    balancing = {
        "policy": "consistent_hash",
        "zone": rng.choice(("prefer", "prefer", "require", "ignore")),
        "spill_factor": 1.1,
        "panic_pct": rng.choice((0, 70)),
    }
    routes = [route for route in routes if rng.random() < 0.7]
    await at.put(name, balancing=balancing, routes=routes, failover=failover)
    for port in ports[:3]:
        await at.cut_off(name, port)
    if ports:
        await at.send(
            "POST", f"/breakers/{name}/{HOST}:{ports[-1]}/force-open", {"reason": "x"}
        )


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(20))
async def test_library_and_replica_pick_the_same_instance(seed):
    rng = random.Random(seed)
    async with bed() as at:
        if seed % 2:  # It learns by events; otherwise by its first read.
            await at.client.calls.view("shop")
        await _random_service(at, rng, "dr", ["shop"])
        await _random_service(at, rng, "shop", ["dr"])
        policy = await at.send("GET", "/services/shop/policy")
        if seed % 2:
            await at.client.calls.view("shop")
        await at.put(**policy | {"retry": {"attempts": 5}})
        view = await at.client.calls.view("shop")
        for number in range(90):
            options = {
                "key": f"user-{number}",
                "zone": rng.choice(("", "a", "b", "c")),
                "tag": rng.choice(((), (), "x", ["x", "y"], "y,x", "")),
                "attributes": rng.choice(
                    ({}, {"plan": "pro"}, {"header.x-canary": "1"})
                ),
            }
            try:
                pick = await at.client.route("shop", **options)
            except NoInstance, UnknownService:
                with pytest.raises(NoInstance):
                    view.pick(**options)
                continue
            with at.client.calls.made(view, **options) as call:
                assert (call.service, call.instance.port) == (
                    pick.service,
                    pick.instance.port,
                ), options


@pytest.mark.parametrize("has_events", [True, False])
async def test_first_call_and_changes_follow_the_policy(has_events, monkeypatch):
    async with three_shops() as at:
        if not has_events:
            monkeypatch.setattr(feed.Feed, "_path", lambda _: "/not-passed-on")
        await at.put(routes=[TESTERS, canary(0)])

        assert await at.ports(10) == {1: 5, 2: 5}
        assert await at.ports(2, headers={"x-CANARY": "1"}) == {3: 2}
        assert await at.ports(2, headers={b"X-Canary": b"1"}) == {3: 2}
        await at.put(routes=[canary(100)])
        assert await at.ports(10) == {3: 10}
        await at.put()
        assert await at.ports(9) == {1: 3, 2: 3, 3: 3}


async def test_the_callers_algorithm_wins_within_the_route():
    async with three_shops() as at:
        await at.start(4, version="v2", weight=9)
        await at.put(balancing={"policy": "weighted"}, routes=[canary(100)])
        view = await at.client.watch("shop")

        assert await at.ports(20) == {3: 2, 4: 18}
        assert await at.ports(20, policy="round_robin") == {3: 10, 4: 10}
        assert Counter(view.pick().port for _ in range(10)) == {3: 1, 4: 9}
        assert Counter(view.pick("round_robin").port for _ in range(10)) == {3: 5, 4: 5}
        with pytest.raises(ValueError, match="policy must be one of"):
            view.pick("fastest")


async def test_consistent_hashing_without_a_key_goes_round_robin():
    async with three_shops() as at:
        await at.put(balancing={"policy": "consistent_hash"})

        assert await at.ports(6) == {1: 2, 2: 2, 3: 2}
        assert len(await at.ports(6, key=7)) == 1
        with pytest.raises(ValueError, match="needs a key"):
            await at.ports(policy="consistent_hash")


async def test_least_connections_counts_the_calls_in_progress():
    async with three_shops() as at:
        await at.put(balancing={"policy": "least_connections"})

        async with at.client.call("shop") as busy:
            assert busy.port not in await at.ports(10)
        assert busy.port in await at.ports(3)


@pytest.mark.parametrize(
    "policy", [{"breaker": {"open_ms": 9000}}, {"routes": [TESTERS]}]
)
async def test_defaults_of_a_policy_do_not_count(policy):
    async with three_shops() as at:
        await at.send("POST", "/instances/s3/drain")
        await at.put(**policy)

        assert await at.ports(100, zone="b") == {2: 100}
        assert at.client.calls.known("shop").retry is None


@pytest.mark.parametrize("is_watching", [True, False])
async def test_a_new_instance_starts_slowly(is_watching):
    async with three_shops() as at:
        await at.put(balancing={"slow_start_ms": 3_000_000})
        if is_watching:
            await at.ports()
            await at.put(balancing={"slow_start_ms": 3_600_000})
        await at.start(4)
        view = await at.client.calls.view("shop")
        await until(lambda: len(view.instances) == 4)

        assert 9 <= (await at.ports(310))[4] <= 11


async def test_a_slow_start_ends_without_an_event():
    async with three_shops() as at:
        await at.put(balancing={"slow_start_ms": 300})
        await at.start(4)
        view = await at.client.watch("shop")

        await until(lambda: Counter(view.pick().port for _ in range(400))[4] == 100)


async def test_retries_go_to_the_other_share_then_to_the_failover():
    async with three_shops() as at:
        await at.start(9, "dr")
        await at.put(routes=[canary(0)], failover=["dr"])
        view, tried = await at.client.calls.view("shop"), []
        for left in (4, 3, 2, 1, 0):
            assert view.count_left(exclude=tried) == left
            tried.append(view.pick(exclude=tried).address)

        assert tried[2:4] == [f"{HOST}:3", f"{HOST}:9"]
        assert tried[4] in tried[:2]


async def test_a_dead_canary_costs_one_call():
    async with three_shops() as at:
        await at.put(routes=[TESTERS, canary(100)])
        with pytest.raises(ConnectionRefusedError):
            async with at.client.call("shop"):
                raise ConnectionRefusedError

        assert await at.ports(4) == {1: 2, 2: 2}
        # This route has no other instance. The call reaches it, so it is back.
        assert await at.ports(headers={"X-Canary": "1"}) == {3: 1}
        assert await at.ports(4) == {3: 4}


async def test_a_failover_is_no_miss_and_works_without_the_registry():
    async with bed() as at:
        await at.send("DELETE", f"/deregister/{await at.start(1)}")
        await at.start(9, "dr")
        await at.put(failover=["empty", "dr"])
        assert await at.ports() == {9: 1}
        await CallerReporter(at.api.context, at.api.context.lookups).report()
        outages = await at.send("GET", "/outages")
        await at.api.server.stop()

        assert outages["down"] == outages["unknown_names"] == []
        assert await at.ports() == {9: 1}


async def test_no_call_fails_while_a_policy_moves_all_calls_to_a_new_failover():
    async with three_shops() as at:
        await at.start(9, "dr")
        view = await at.client.calls.view("shop")
        change = at.put(routes=[{"subset": {"version": "none"}}], failover=["dr"])

        async with asyncio.timeout(30), asyncio.TaskGroup() as group:
            group.create_task(change)
            while view.pick().port != 9:
                await asyncio.sleep(0)


async def test_failover_skips_what_the_token_may_not_discover(caplog, monkeypatch):
    monkeypatch.setattr(failovers, "AGAIN_S", 0.01)
    async with bed("shop", "dr") as at:
        await at.start(8, "secret")
        dr = await at.start(9, "dr")
        view = await at.client.calls.view("shop")
        await at.put(failover=["secret", "dr"])
        assert await at.ports() == {9: 1}
        assert caplog.text.count("Calls to shop cannot fail over to secret") == 1
        assert "Polling" not in caplog.text

        await at.send("DELETE", f"/deregister/{dr}")
        await until(lambda: not view.count_left())
        at.api.context.gate.tokens = tokens("*")
        with pytest.raises(NoInstance, match="its failover secret cannot be read"):
            await at.ports()
        await until(view.count_left)
        assert await at.ports() == {8: 1}

        at.api.context.gate.tokens = tokens("shop", "dr")
        await at.start(9, "dr")
        await until(lambda: view.count_left() and view.pick().port == 9)


async def test_an_instance_in_reserve_takes_the_retry():
    async with bed() as at:
        await at.start(1)
        await at.start(2, weight=0)
        await at.put(retry={"attempts": 3})
        view = await at.client.watch("shop")

        assert await at.ports(4) == {1: 4}
        assert view.count_left(exclude=[f"{HOST}:1"]) == 1
        assert view.pick(exclude=[f"{HOST}:1"]).port == 2


async def test_other_versions_take_the_share_of_a_canary_that_is_cut_off():
    async with three_shops() as at:
        view = await at.client.calls.view("shop")
        await at.put(routes=[canary(50)])
        await at.cut_off("shop", 3)
        await until(lambda: len(view.instances) == 2)

        assert set(await at.ports(50)) == {1, 2}
        for number in range(50):
            assert 3 not in await at.ports(key=f"user-{number}")


@pytest.mark.parametrize("routes", [None, [canary(0.1)]])
async def test_the_library_makes_trial_calls_and_reports_them(routes, monkeypatch):
    monkeypatch.setattr(trials, "REQUEST_EACH_S", 0.0)
    async with three_shops() as at:
        view = await at.client.calls.view("shop")
        if routes:
            await at.put(routes=routes)
        await at.cut_off("shop", 3, BreakerState.HALF_OPEN)
        await until(lambda: view.half_open)
        made = []

        def has_tried_three_times():
            with at.client.calls.made(view) as call:
                made.append(call.instance.port)
            return made.count(3) == 3

        # The replica has one permit, and each report frees it.
        await until(has_tried_three_times)


async def test_with_hashing_only_an_instances_own_keys_are_trial_calls():
    async with three_shops() as at:
        await at.start(4, weight=3)
        view, hashed = await at.client.calls.view("shop"), "consistent_hash"
        owners = {f"u{n}": view.pick(hashed, key=f"u{n}").port for n in range(60)}
        await at.cut_off("shop", 3, BreakerState.HALF_OPEN)
        await until(lambda: view.half_open)

        assert 3 in owners.values()
        for key, port in owners.items():
            is_suitable = view.suitable_for_trial(hashed, key, "", None, None)
            assert is_suitable(*view.half_open) == (port == 3)


async def test_a_trial_call_needs_the_right_to_report():
    async with bed("shop") as at:
        asked = [
            await at.api.request("POST", f"/route/{path}", headers=by("guest"))
            for path in (
                "shop/trial?instance=nowhere",
                "billing/trial?instance=nowhere",
                "shop/trial?" + "&".join(["instance=a"] * 11),
            )
        ]

    assert [answer.status for answer in asked] == [200, 403, 400]
    assert asked[0].json == {}
