"""The figures of versions and instances over HTTP, and the callers without policies."""

from registry.protocols.consul.frontend import ConsulFrontend
from registry.protocols.eureka.frontend import EurekaFrontend
from registry.routing.callers.lookups import DNS
from tests.support.api.harness import running
from tests.support.api.noted_rounds import Called, note_round
from tests.support.api.outages import Bed, bed
from tests.support.api.protocols import running_protocol
from tests.support.api.tokens import by

TRAFFIC = "/services/shop/traffic"
ODD = 'v2 "β"\\'


def ignoring(answer):
    return [(*one.values(),) for one in answer["callers_without_policies"]]


async def test_reported_calls_show_by_version_and_instance_in_all_answers():
    async with bed() as at:
        await at.start("shop", "10.0.0.1", version="v1")
        await at.crash("shop", "fd00::2", version=ODD)
        # As the library of 0.3.0 writes them.
        good = {
            "service": "shop",
            "instance": "10.0.0.1:80",
            "ok": 9,
            "sample_ms": [10],
        }
        bad = {"service": "shop", "instance": "fd00::2:80", "connect_error": 3}
        await at.send("POST", "/report", {"reports": [good, bad]})
        await at.api.cases.routing.counter.report()

        found, short = await at.get(TRAFFIC), await at.get(f"{TRAFFIC}?instances=0")
        hour = await at.get(f"{TRAFFIC}/history")
        metrics = (await at.send("GET", "/metrics")).body.decode()

        ratios = {v["version"]: v["traffic"]["error_ratio"] for v in found["versions"]}
        assert ratios == {"v1": 0, ODD: 1}
        assert [(i["address"], i["calls"]) for i in found["instances"]] == [
            ("[fd00::2]:80", 3),
            ("10.0.0.1:80", 9),
        ]
        assert (short["instances"], short["instances_left_out"]) == ([], 2)
        assert [v["version"] for v in hour["versions"]] == ["v1", ODD]
        labels = r'service_name="shop",version="v2 \"β\"\\"'
        assert f"registry_version_error_ratio{{{labels}}} 1.0" in metrics


async def test_the_list_has_the_calls_and_running_canaries_that_a_token_may_see():
    async with bed("ops", "guest") as at:
        for name in ("cafe", "shop", "released", "promoted"):
            await at.start(name, "10.0.0.1", version="v1")
            await at.start(name, "10.0.0.2", version="v2")
        canary = {"version": "v2", "pct": 5}
        for name in ("released", "promoted"):
            await at.send("PUT", f"/services/{name}/canary", canary)
        await at.send("POST", "/services/promoted/canary/promote", {"version": "v2"})
        for name, errors in (("cafe", 0), ("shop", 1)):
            calls = {"instance": "10.0.0.1:80", "ok": 9, "connect_error": errors}
            await at.send("POST", "/report", {"service": name, **calls})
        await at.api.context.versions.traffic.report()

        released, shop, cafe = (await at.get("/traffic"))["services"]
        narrow = await at.get("/traffic", **by("guest"))
        cut = await at.api.context.versions.summaries(lambda _: True, 2)

        assert released["canary"].items() >= canary.items()
        assert (released["traffic"], shop["canary"]) == (None, None)
        assert shop["traffic"] == (await at.get(TRAFFIC))["traffic"]
        assert narrow == {"services": [cafe], "left_out": 0}
        assert [one.service_name for one in cut.services] == ["released", "shop"]
        assert cut.left_out == 1


async def test_the_total_history_counts_only_services_that_a_token_may_see():
    async with bed("ops", "guest") as at:
        for name, errors in (("cafe", 0), ("shop", 50)):
            await at.start(name)
            await note_round(at.api, name, Called("10.0.0.1:80", "", 100, errors))

        whole = await at.get("/traffic/history")
        narrow = await at.get("/traffic/history", **by("guest"))

        assert any(whole["error_ratio"])
        assert set(narrow["error_ratio"]) == {None, 0}


async def test_before_the_upgrade_is_finalized_nothing_is_written_and_answers_say_why():
    async with running(schema=11) as api:
        at = Bed(api, {})
        await at.start("shop", version="v1")
        api.context.lookups.note(("shop", DNS, "", ""), "10.0.9.9")
        await at.report()
        await at.send(
            "POST", "/report", {"service": "shop", "instance": "10.0.0.1:80", "ok": 1}
        )
        index = api.context.catalog.index
        await api.cases.routing.counter.report()

        assert api.context.catalog.index == index
        assert [d.ways for d in api.context.catalog.callers.entries.values()] == [
            (DNS,)
        ]
        for path in ("/traffic", "/traffic/history", TRAFFIC, f"{TRAFFIC}/history"):
            assert (await api.get(path)).code == "upgrade_pending"


async def test_callers_by_consul_eureka_and_dns_are_named_and_keep_their_ways():
    async with running_protocol(ConsulFrontend, EurekaFrontend) as api:
        at = Bed(api, {})
        await at.start("shop")
        for caller, path in {
            "ours": "/services/shop",
            "billing": "/v1/health/service/shop",
            "unrelated": "/v1/health/service/other",
            "legacy": "/eureka/apps",
        }.items():
            await api.get(path, {"X-Registry-Caller": caller})
        api.context.lookups.note(("shop", DNS, "", ""), "10.0.9.9")
        await at.report()

        found, callers = await at.get(TRAFFIC), await at.get("/services/shop/callers")

        assert ignoring(found) == [
            ("billing", "consul", False),
            ("10.0.9.9", "dns", False),
            ("legacy", "eureka", True),
        ]
        assert [c["ways"] for c in callers["callers"]] == [["read"], ["read"], ["dns"]]
        (called,) = (await at.get("/services/billing/callers"))["calls"]
        assert called["ways"] == ["read"]


async def test_the_list_of_callers_is_short_and_has_only_permitted_names():
    async with bed("ops", "guest") as at:
        await at.start("cafe")
        for caller in ("cafe", *(f"secret-{number}" for number in range(11))):
            at.api.context.lookups.note(("cafe", "read/consul", caller, ""), "10.0.9.9")
        await at.report()

        everything = await at.get("/services/cafe/traffic")
        narrow = await at.get("/services/cafe/traffic", **by("guest"))

        assert len(ignoring(everything)) == 10
        assert ignoring(narrow) == [("cafe", "consul", False)]
        assert narrow["callers_without_policies_count"] == 12
