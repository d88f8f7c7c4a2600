"""The steps of a release over HTTP."""

from tests.support.api.harness import running
from tests.support.api.outages import bed
from tests.support.api.tokens import by

CANARY = "/services/shop/canary"
TEN = {"version": "v2", "pct": 10}


async def start_both(at):
    await at.start("shop", "10.0.0.1", version="v1")
    await at.start("shop", "10.0.0.2", version="v2")


def shares(answer):
    return {one["version"]: one["share_pct"] for one in answer.json["versions"]}


async def picked(at):
    picks = await at.send("POST", "/route", {"picks": [{"service": "shop"}] * 20})
    return {one["instance"]["version"] for one in picks.json["picks"]}


async def test_a_canary_gets_its_share_and_is_promoted_and_rolled_back():
    async with bed() as at:
        await start_both(at)

        begun = await at.send("PUT", CANARY, TEN)
        assert shares(begun) == {"v1": 90, "v2": 10}
        assert begun.json["canary"]["phase"] == "running"
        assert {one["verdict"] for one in begun.json["versions"]} == {"too_few_calls"}

        promoted = await at.send("POST", f"{CANARY}/promote")
        assert (promoted.json["canary"]["phase"], await picked(at)) == (
            "promoted",
            {"v2"},
        )

        await at.send("POST", f"{CANARY}/abort", {"version": "v2"})
        assert await picked(at) == {"v1"}


async def test_a_step_with_a_former_etag_changes_nothing():
    async with bed() as at:
        await start_both(at)
        etag = (await at.get("/services/shop/traffic"))["policy_etag"]
        begun = await at.send("PUT", CANARY, TEN, **{"If-Match": etag})

        late = await at.send("POST", f"{CANARY}/promote", **{"If-Match": etag})

        policy = await at.send("GET", "/services/shop/policy")
        assert (late.status, late.code) == (412, "policy_changed")
        assert policy.headers["ETag"] == begun.json["policy_etag"] != etag


async def test_mistakes_are_refused_with_the_nearest_name():
    async with bed() as at:
        await start_both(at)

        refused = [
            await at.send("PUT", "/services/shpo/canary", TEN),
            await at.send("PUT", CANARY, TEN | {"version": "V2"}),
            await at.send("PUT", CANARY, TEN | {"pct": 100}),
            await at.send("PUT", CANARY, {"pct": 10}),
            await at.send("POST", f"{CANARY}/promote"),
        ]

        assert [(one.status, one.code) for one in refused] == [
            (404, "unknown_service"),
            (404, "unknown_version"),
            (400, "invalid_field"),
            (400, "invalid_field"),
            (409, "canary_refused"),
        ]
        assert "did you mean shop?" in refused[0].json["detail"]
        assert "did you mean v2?" in refused[1].json["detail"]
        assert (await at.get("/services/shop/policy"))["default"] is True


async def test_a_step_needs_the_rights_to_set_the_policy_and_to_discover():
    async with bed("ops", "shop", "policy") as at:
        await start_both(at)

        for client in ("shop", "policy"):
            refused = await at.send("PUT", CANARY, TEN, **by(client))
            assert (refused.status, refused.code) == (403, "not_permitted")


async def test_a_canary_waits_for_the_end_of_the_upgrade():
    async with running(schema=11) as api:
        refused = await api.request("PUT", CANARY, body=TEN)

    assert (refused.status, refused.code) == (503, "upgrade_pending")


async def test_the_calls_before_a_release_do_not_count_for_it():
    async with bed() as at:
        await start_both(at)
        report = {"service": "shop", "instance": "10.0.0.2:80", "ok": 500}
        await at.send("POST", "/report", report)
        await at.api.cases.routing.counter.report()

        _, canary = (await at.send("PUT", CANARY, TEN)).json["versions"]

        assert (canary["calls"], canary["verdict"]) == (0, "too_few_calls")


async def test_why_names_the_worse_version_before_other_problems():
    async with bed() as at:
        await start_both(at)
        await at.start("shop", "10.0.0.3", version="v1")
        await at.crash("shop", "10.0.0.4", version="v1")
        reports = [
            {"service": "shop", "instance": "10.0.0.1:80", "ok": 800},
            {"service": "shop", "instance": "10.0.0.2:80", "ok": 150, "error": 50},
        ]
        await at.send("POST", "/report", reports)
        await at.api.cases.routing.counter.report()
        await at.api.context.traffic.report()

        (state,) = (await at.get("/why?q=shop"))["states"]

        first, *others = state["problems"]
        assert first["text"] == (
            "version v2 does worse: 25 % of 200 calls failed; of the others' calls 0 %"
        )
        assert "calls_fail" in [one["code"] for one in others]
