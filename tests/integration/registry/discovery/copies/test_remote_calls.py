"""Picks, reports, policies, releases and callers, with another datacenter."""

import asyncio
from contextlib import asynccontextmanager

import pytest

from registry.routing.breakers.outlier_detection import OutlierDetection
from registry.routing.canaries import keeper
from registry.routing.outcomes import stand_ins
from registry.state.catalog.commands import Counts, Heard, Outcomes
from tests.support.api.harness import running
from tests.support.api.links import Link
from tests.support.api.outages import bed
from tests.support.api.tokens import by
from tests.support.until import until

THERE, HERE = "10.1.0.1", "10.0.0.1"
POLICY, CANARY = "/services/shop/policy", "/services/shop/canary"
each_name = pytest.mark.parametrize("name", ["shop", "shop@west"])


@asynccontextmanager
async def linked(*tokens, failover=("*",)):
    async with bed(*tokens) as at:
        at.west = await Link(at.api, headers=at.headers).report(failover=failover)
        yield at


async def reported(at, name, instance, **fields):
    body = {"service": name, "instance": instance} | (fields or {"connect_error": 9})
    answer = (await at.send("POST", "/report", body)).json
    return [word for word, count in answer.items() if count]


async def counted(at, name):
    """Return the calls in the traffic, of any version, and on the way to a breaker."""
    await at.api.context.traffic.report()
    await at.api.cases.routing.counter.report()
    found = await at.get(f"/services/{name}/traffic")
    return (
        at.api.context.traffic.failed(name).total,
        sum(one["calls"] for one in found["instances"]),
        at.api.cases.routing._gatherer.counters()["registry_outcomes_waiting"],
    )


async def hosts(at, query="", name="shop"):
    picks = [await at.get(f"/route/{name}{query}") for _ in range(4)]
    return {one["instance"]["host"] for one in picks}


@each_name
async def test_picks_show_the_datacenter(name):
    async with linked() as at:
        service_id = await at.west.put(THERE)

        plain = [await at.get(f"/route/{name}") for _ in range(2)]
        many = await at.send("POST", "/route", {"picks": [{"service": name}]})
        explained = await at.get(f"/route/{name}?explain=1&lease=1")
        trial = await at.send("POST", f"/route/{name}/trial?instance={THERE}:80")

        for pick in (*plain, *many.json["picks"], explained):
            shown = pick["instance"]["service_id"], pick["instance"]["datacenter"]
            assert (pick["service"], *shown) == (name, service_id, "west")
        assert explained["candidates"][0]["datacenter"] == "west"
        assert trial.json == {}


@each_name
async def test_a_retry_excludes_a_remote_instance_by_id_or_address(name):
    async with linked() as at:
        first = await at.west.put("fd00::a")
        await at.west.put(THERE)
        for excluded in (first, "[FD00::A]:80"):
            assert await hosts(at, f"?exclude={excluded}", name) == {THERE}


async def test_picks_leave_and_return_and_keep_to_the_policy():
    async with linked() as at:
        own = await at.start("shop", zone="a")
        await at.west.put(THERE, zone="a")
        await at.west.put("10.1.0.2", zone="b")
        await at.send("PUT", POLICY, {"balancing": {"slow_start_ms": 600_000}})
        assert await hosts(at) == {HERE}

        await at.send("DELETE", f"/deregister/{own}")
        assert await hosts(at, "?zone=elsewhere") == {THERE, "10.1.0.2"}
        assert await hosts(at, "?zone=a") == {THERE}
        assert (await at.get("/route/shop"))["instance"]["effective_weight"] < 0.5
        await at.send("PUT", POLICY, {"routes": [{"subset": {"zone": "b"}}]})
        assert await hosts(at) == {"10.1.0.2"}
        assert await hosts(at, name="shop@west") == {THERE, "10.1.0.2"}

        await at.start("shop", zone="b")
        assert await hosts(at) == {HERE}


@each_name
async def test_reports_count_as_traffic_and_for_this_replicas_skips_only(name):
    async with linked() as at:
        service_id = await at.west.put(THERE, version="v2")
        pick = (await at.get(f"/route/{name}?lease=1"))["pick"]
        await at.west.put("10.1.0.2")

        answers = [
            await reported(at, name, f"{THERE}:80", outcome="success"),
            await reported(at, name, service_id, outcome="success"),
            await reported(at, "", "", pick=pick, outcome="error"),
            await reported(at, name, service_id),
            await reported(at, name, f"{THERE}:80"),
        ]

        assert answers == [["accepted"]] * 5
        assert await counted(at, name) == (21, 0, 0)
        assert await hosts(at, name=name) == {"10.1.0.2"}


async def test_late_reports_spare_our_instance_at_the_same_address(monkeypatch):
    async with linked() as at:
        service_id = await at.west.put(HERE)
        pick = (await at.get("/route/shop?lease=1"))["pick"]
        await reported(at, "shop", service_id)
        await at.start("shop", version="v2")

        answers = [
            await reported(at, "", "", pick=pick, outcome="connect_error"),
            await reported(at, "shop", service_id),
            await reported(at, "shop", f"{HERE}:80"),  # As the library of 0.3.0 does.
        ]

        assert answers == [["accepted"]] * 3
        assert await counted(at, "shop") == (28, 0, 0)
        assert not (await at.get("/route/shop"))["panic"]
        monkeypatch.setattr(stand_ins, "REPORTED_WITHIN_S", -1.0)
        await reported(at, "shop", f"{HERE}:80", outcome="timeout", latency_ms=600_000)
        assert await counted(at, "shop") == (29, 0, 0)
        await reported(at, "shop", f"{HERE}:80")
        assert await counted(at, "shop") == (38, 9, 1)


async def test_calls_to_the_west_do_not_count_for_our_ended_instance_there():
    async with linked() as at:
        await at.start("shop", HERE, version="v2", service_id="own")
        await at.send("DELETE", "/deregister/own")
        service_id = await at.west.put(HERE, version="v2")
        await reported(at, "shop", f"{HERE}:80")
        await at.west.remove(service_id)
        await reported(at, "shop", f"{HERE}:80")
        assert await counted(at, "shop") == (18, 0, 0)


async def test_the_longest_name_can_be_reported():
    async with bed() as at:
        name, there = "s" * 255, "w" * 63
        link = await Link(at.api, there).report()
        service_id = await link.put(THERE, name=name, id="i" * 128)
        assert await reported(at, f"{name}@{there}", service_id) == ["accepted"]


async def test_the_rights_of_the_plain_name_hold():
    async with linked("ops", "guest", "policy") as at:
        for name, statuses in {"cafe": (200, 202), "shop": (403, 403)}.items():
            service_id = await at.west.put(THERE, name=name)
            picked = await at.send("GET", f"/route/{name}@west", **by("guest"))
            body = {"service": f"{name}@west", "instance": service_id, "error": 1}
            report = await at.send("POST", "/report", body, **by("guest"))
            assert (picked.status, report.status) == statuses
            policy = {"failover": [f"{name}@west"]}
            put = await at.send("PUT", POLICY, policy, **by("policy"))
            assert put.status == statuses[0]


async def test_a_policy_fails_over_to_the_west_but_not_for_the_leader():
    async with linked(failover=()) as at:
        await at.west.put(THERE, tags=["leader"])
        policy = {"failover": ["shop@north", "shop@west"]}

        preview = (await at.send("POST", f"{POLICY}/preview", policy)).json
        await at.send("PUT", POLICY, policy)

        assert preview["routes"][0]["failover"] == "shop@west"
        assert preview["warnings"][-1].endswith("is empty: north has no link.")
        pick = await at.get("/route/shop")
        assert (pick["service"], pick["failover_from"]) == ("shop@west", "shop")
        assert (await at.send("GET", "/route/shop?tag=leader")).status == 404
        assert await hosts(at, "?tag=leader", "shop@west") == {THERE}


async def test_a_remote_service_has_only_the_default_policy():
    async with linked() as at:
        for path, body in {"policy": {}, "canary": {"version": "v2", "pct": 1}}.items():
            refused = await at.send("PUT", f"/services/shop@west/{path}", body)
            assert "cannot have a policy" in refused.json["detail"]
        assert (await at.get("/services/shop@west/policy"))["default"]


async def test_the_leader_judges_no_stand_in():
    async with linked() as at:
        await at.west.put(HERE)
        detection = OutlierDetection(at.api.context, lambda _: None, is_enabled=True)
        leading = asyncio.create_task(detection.run())
        # Another replica tells of our instance that had this address a moment ago.
        late = Heard(("shop", HERE, 80), 0, "caller", Counts(errors=9, trailing=9))
        await at.api.cases.propose(Outcomes(replica="b", items=(late,), at_ms=1))

        await until(lambda: detection.heard_total)
        watched = detection.counters()["registry_breaker_watched"]
        leading.cancel()
        await asyncio.wait([leading])
        assert watched == 0


async def test_a_policy_names_the_west_only_after_the_upgrade():
    async with running(schema=11) as api:
        answer = await api.request("PUT", POLICY, body={"failover": ["shop@west"]})
        assert answer.code == "upgrade_pending"


async def test_a_failover_neither_changes_a_release_nor_strands_its_calls(monkeypatch):
    monkeypatch.setattr(keeper, "NEEDLESS_S", 0.0)
    async with linked() as at:
        own = [await at.start("shop", f"10.0.0.{n}", version=f"v{n}") for n in (1, 2)]
        await at.send("PUT", CANARY, {"version": "v2", "pct": 10})
        before, leader = await at.get(POLICY), keeper.SplitKeeper(at.api.context, "")
        for service_id in own:
            await at.send("DELETE", f"/deregister/{service_id}")

        for version in ("v2", "v3"):
            await at.west.put(THERE, version=version)
            await leader.look()
            promoted = await at.send("POST", f"{CANARY}/promote", {"version": version})
            assert promoted.code == "unknown_version"
            assert (await at.get(POLICY), await hosts(at)) == (before, {THERE})
        versions = (await at.get("/services/shop/traffic"))["versions"]
        rows = [(one["version"], one["listed"], one["share_pct"]) for one in versions]
        assert rows == [("v2", 0, 0), ("v3", 0, 100)]

        await at.send("POST", f"{CANARY}/abort")
        await at.west.put("10.1.0.2", version="v1")
        await at.west.put("10.1.0.3", version="v2")
        for _ in range(2):
            await leader.look()
        assert await hosts(at) == {"10.1.0.2"}


async def test_callers_of_the_west_are_noted_and_miss_nothing():
    async with linked() as at:
        await at.west.put(THERE)
        await at.west.remove(await at.west.put(THERE, name="job"))
        for name in ("shop", "shop@west", "job@west", "later@west", "shop@wset"):
            await at.keep_asking(name, "billing")

        found = await at.get("/outages")

        assert found["down"] == []
        unknown = [
            (one["service_name"], one["nearest"]) for one in found["unknown_names"]
        ]
        assert unknown == [("shop@wset", "shop@west")]
        for name in ("shop", "shop@west"):
            (caller,) = (await at.get(f"/services/{name}/callers"))["callers"]
            assert caller["name"] == "billing"
