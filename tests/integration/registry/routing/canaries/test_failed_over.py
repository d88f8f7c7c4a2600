"""What commands say of a release while its service is failed over."""

import asyncio
from contextlib import asynccontextmanager

import pytest

from registry.commands.look.route import REASONS
from registry.model import BreakerState
from registry.routing.canaries import keeper
from registry.state.catalog.commands import SetBreaker
from tests.support.api.links import Link
from tests.support.api.outages import bed
from tests.support.api.tokens import by
from tests.support.command_line import run

POLICY, CANARY = "/services/shop/policy", "/services/shop/canary"
each_failover = pytest.mark.parametrize("kind", ["link", "policy"])


@asynccontextmanager
async def releasing(kind):
    """We run v2, and v3 at 5 %. The west runs three v1 and one v3."""
    async with bed() as at:
        at.west = await Link(at.api).report(failover=["*"] * (kind == "link"))
        await at.send("PUT", POLICY, {"failover": ["shop@west"] * (kind == "policy")})
        at.own = [
            await at.start("shop", f"10.0.0.{n}", version=f"v{n}") for n in (2, 3)
        ]
        await at.send("PUT", CANARY, {"version": "v3", "pct": 5})
        at.old = [await at.west.put(f"10.1.0.{n}", version="v1") for n in (1, 2, 3)]
        await at.west.put("10.1.0.4", version="v3")
        yield at


@asynccontextmanager
async def failed_over(kind):
    async with releasing(kind) as at:
        for service_id in at.own:
            await at.send("DELETE", f"/deregister/{service_id}")
        yield at


async def command(at, line):
    return await asyncio.to_thread(run, at.api.url, *line.split())


async def by_version(at, field):
    found = await at.get("/services/shop/traffic")
    return {one["version"]: one[field] for one in found["versions"]}


async def picked(at):
    picks = [{"service": "shop", "key": str(n)} for n in range(100)]
    answer = await at.send("POST", "/route", {"picks": picks})
    return {one["instance"]["version"] for one in answer.json["picks"]}


async def findings(at, name, **headers):
    found = await at.get(f"/why?q={name}", **headers)
    return {one["code"]: one["text"] for one in found["findings"]}


@pytest.mark.slow
@each_failover
async def test_the_table_and_the_preview_show_the_shares_in_the_west(kind):
    async with failed_over(kind) as at:
        table = await command(at, "canary shop")
        preview = await at.send("POST", f"{POLICY}/preview", await at.get(POLICY))
        assert await picked(at) == {"v1", "v3"}

    rows = " ".join(table.stdout.split())
    assert "v1 0/3 95%" in rows
    assert "v3 0/1 5%" in rows
    assert "fail over to another datacenter" in table.stderr
    assert "the others take its calls" not in table.stderr
    shares = [tuple(one.values()) for one in preview.json["routes"][0]["versions"]]
    assert shares == [("v1", 95, 95), ("v3", 5, 5)]


@pytest.mark.slow
@each_failover
async def test_abort_fails_exactly_if_the_version_still_gets_calls(kind):
    async with failed_over(kind) as at:
        done = await command(at, "canary shop --abort")
        assert (done.exit_code, await picked(at)) == (0, {"v1"})

        await at.west.remove(*at.old)
        done = await command(at, "canary shop --abort")
        assert (done.exit_code, await picked(at)) == (1, {"v3"})


@pytest.mark.slow
@each_failover
async def test_steps_take_the_wests_instances_for_no_success(kind):
    async with failed_over(kind) as at:
        await at.west.remove(*at.old)
        assert "more than its share" in (await command(at, "canary shop")).stderr
        running = await command(at, "canary shop v3 --steps 5,50")
        await at.send("PUT", POLICY, await at.get(POLICY) | {"routes": []})
        new = await command(at, "canary shop v3 --steps 5,50")

    assert (running.exit_code, new.exit_code) == (1, 1)
    assert "still gets 100 % of the calls" in running.stderr


@each_failover
async def test_steps_of_0_4_see_no_share_that_they_would_take_for_a_promotion(kind):
    async with failed_over(kind) as at:
        await at.west.remove(*at.old)
        await at.send("PUT", POLICY, await at.get(POLICY) | {"routes": []})
        path, agent = "/services/shop/traffic", {"User-Agent": "registry-cli"}
        for_steps = await at.get(f"{path}?instances=0&consistent=true", **agent)
        for_table = await at.get(path, **agent)

    assert [one["share_pct"] for one in for_steps["versions"]] == [0]
    assert [one["share_pct"] for one in for_table["versions"]] == [100]


@each_failover
async def test_the_split_of_a_rollback_stays(kind, monkeypatch):
    monkeypatch.setattr(keeper, "NEEDLESS_S", 0.0)
    async with failed_over(kind) as at:
        await at.send("POST", f"{CANARY}/abort")
        await keeper.SplitKeeper(at.api.context, "").look()
        assert await picked(at) == {"v1"}


async def test_a_canary_that_is_cut_off_and_replaced_is_not_listed():
    async with releasing("policy") as at:
        breaker = {"max_ejection_pct": 100, "min_healthy": 0}
        await at.send("PUT", POLICY, await at.get(POLICY) | {"breaker": breaker})
        for one in map(at.api.context.catalog.registration, at.own):
            opened = SetBreaker(
                key=("shop", one.host, 80), state=BreakerState.OPEN, cause="failed",
                at_ms=0, epoch=0, generation=one.generation,
            )  # fmt: skip
            await at.api.cases.propose(opened)

        assert await by_version(at, "listed") == {"v1": 0, "v2": 0, "v3": 0}
        assert await by_version(at, "share_pct") == {"v1": 95, "v2": 0, "v3": 5}


@each_failover
async def test_a_version_that_the_west_has_retired_has_no_share(kind):
    async with failed_over(kind) as at:
        await at.west.put("10.1.0.4", version="v3", held_back=True)

        assert await by_version(at, "share_pct") == {"v1": 100, "v3": 0}


async def test_a_route_with_a_match_reaches_the_rolled_back_version_in_the_west():
    async with failed_over("link") as at:
        await at.send("POST", f"{CANARY}/abort")
        testers = {"match": {"user": "tester"}, "subset": {"version": "v3"}}
        routes = [testers, *(await at.get(POLICY))["routes"]]
        await at.send("PUT", POLICY, {"routes": routes})

        assert (await by_version(at, "has_only_matched_calls"))["v3"]


async def test_the_preview_warns_that_calls_for_the_leader_fail():
    async with failed_over("policy") as at:
        writes = {"match": {"op": "write"}, "subset": {"tags": ["leader"]}}
        policy = {"routes": [writes], "failover": ["shop@west"]}
        preview = (await at.send("POST", f"{POLICY}/preview", policy)).json

    ending, usual, of_writes = preview["warnings"]
    assert "ends a running release" in ending
    assert usual.endswith("go to the service shop@west.")
    assert of_writes.endswith("write fail.")


async def test_the_versions_of_another_service_are_not_shown():
    async with bed("ops", "guest") as at:
        await at.crash("cafe")
        await at.start("vault", "10.0.0.2", version="v9")
        await at.send("PUT", "/services/cafe/policy", {"failover": ["vault"]})

        assert (await at.get("/services/cafe/traffic"))["versions"] == []
        assert "to vault" in (await findings(at, "cafe"))["policy_failover"]
        assert "policy_failover" not in await findings(at, "cafe", **by("guest"))
        assert (await at.state("cafe", **by("guest")))["notes"] == []


@pytest.mark.parametrize(
    ("tags", "reason"),
    [(["leader"], "leader stay in this"), ([], "was in use in this")],
)
async def test_why_and_a_failed_pick_say_why_the_failover_takes_no_call(tags, reason):
    async with bed() as at:
        await (await Link(at.api).report()).put("10.0.0.1", tags=tags)
        routes = [{"subset": {"tags": tags}}] * len(tags)
        await at.send("PUT", POLICY, {"routes": routes, "failover": ["shop@west"]})
        await at.crash("shop")
        why, pick = (
            str(await at.get("/why?q=shop")),
            await at.send("GET", "/route/shop"),
        )

    assert reason in why
    assert "call it as" not in why
    assert pick.status == 404
    assert "its failover shop@west cannot" in pick.json["detail"]
    assert reason in pick.json["detail"]


@pytest.mark.slow
async def test_commands_say_that_the_policys_failover_takes_the_calls(tmp_path):
    (file := tmp_path / "policy.json").write_text("{}")
    async with failed_over("policy") as at:
        preview = await command(at, f"policy shop set {file} --dry-run")
        listed = await command(at, "services shop")
        drained = await command(at, f"drain {await at.start('shop')}")
        of_host = await command(at, "drain --host 10.0.0.1")
        (note,) = (await at.state("shop"))["notes"]

    assert "ordinary calls of picks, the library and xDS to shop@west" in note
    assert all(note in one.stderr for one in (listed, drained, of_host))
    assert "calls to it fail" not in drained.stderr + of_host.stderr
    assert preview.exit_code == 0
    assert "nothing is registered" not in preview.output


async def test_a_name_that_its_failover_serves_is_no_typo():
    async with bed() as at:
        await (await Link(at.api).report()).put("10.1.0.1")
        await at.look_up("shop", "web")
        assert (await at.get("/outages"))["unknown_count"] == 1

        await at.send("PUT", POLICY, {"failover": ["shop@west"]})
        assert (await at.get("/outages"))["unknown_count"] == 0


@each_failover
async def test_the_table_counts_remote_instances_that_get_no_calls(kind):
    async with failed_over(kind) as at:
        await at.west.put("10.1.0.5", version="v0", held_back=True)
        await at.send("POST", f"{CANARY}/abort")

        assert await by_version(at, "remote") == {"v0": 1, "v1": 3, "v3": 1}


async def test_route_has_words_for_the_remote_instances_that_it_leaves_out():
    async with failed_over("policy") as at:
        await at.start("shop", "10.1.0.1", initial_status="starting")
        await at.west.put("10.1.0.2", version="v0", held_back=True)
        await at.send("POST", f"{CANARY}/abort")
        pick = await at.get("/route/shop?explain=1")

    reasons = {one["reason"] for one in pick["candidates"] if not one["kept"]}
    assert reasons & REASONS.keys() == {"shared_address", "held_back", "subset"}


async def test_a_policys_failover_comes_before_stand_ins_that_are_all_held_back():
    async with bed() as at:
        await (await Link(at.api).report(failover=["*"])).put(
            "10.1.0.1", version="v2", held_back=True
        )
        north = await Link(at.api, "north").report(failover=["*"], order=1)
        await north.put("10.2.0.1", version="v1")
        assert await picked(at) == {"v2"}

        await at.send("PUT", POLICY, {"failover": ["shop@north"]})
        assert await picked(at) == {"v1"}
