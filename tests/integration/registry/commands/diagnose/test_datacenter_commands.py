"""What `why`, the doctor and the other commands say about other datacenters."""

import pytest
from structlog.testing import capture_logs

from tests.integration.registry.commands.invoking import doctor, piped, shown
from tests.support.api.links import Link
from tests.support.api.outages import bed
from tests.support.api.tokens import by

STALE = {"source_error": "connection refused", "source_age_seconds": 90}
TO_LEADER = {"subset": {"tags": ["leader"]}}


@pytest.fixture(autouse=True)
def _no_log():
    with capture_logs():
        yield


async def found(at, query, **headers):
    answer = await at.get(f"/why?q={query}", **headers)
    return {one["code"]: one["text"] for one in answer["findings"]}


async def failed_over(at):
    west = await Link(at.api, headers=at.headers).report(failover=["shop"])
    await west.put("10.1.0.1", id="a")
    await at.crash("shop")
    return west


@pytest.mark.parametrize(
    ("failover", "copy", "code"),
    [
        ([], {"host": "10.1.0.1"}, "no_failover"),
        (["*"], {"host": "10.1.0.1", "name": "cart"}, "not_copied"),
        (["*"], {"host": "10.1.0.1", "item": {"trouble": "503"}}, "none_healthy_there"),
        (["*"], {"host": "10.0.0.1"}, "addresses_overlap"),
    ],
)
async def test_why_says_why_a_service_does_not_fail_over(failover, copy, code):
    async with bed() as at:
        await at.start("shop", initial_status="starting")
        await (await Link(at.api).report(failover=failover)).put(**copy)
        text = (await found(at, "shop"))[code]

    assert text.startswith("shop does not fail over to west: ")


async def test_why_points_from_an_unknown_name_to_the_other_datacenter():
    async with bed() as at:
        await (await Link(at.api).report()).put("10.1.0.1")
        assert "shop@west has 1 of 1" in (await found(at, "shop"))["no_failover"]
        assert "not_linked" in await found(at, "shop@east")


async def test_why_shows_a_failover_and_its_link():
    async with bed() as at:
        west = await failed_over(at)
        await west.report(failover=["shop"], **STALE)
        answer = await at.get("/why?q=shop")
        of_link = await found(at, "west")

    link = {"datacenter": "west", "state": "stale", "age_seconds": pytest.approx(90, 1)}
    assert answer["links"] == [link]
    assert {"failed_over", "sync_stale"} <= {one["code"] for one in answer["findings"]}
    assert of_link["sync_stale"].startswith("the link to west has not been able")
    assert of_link["link_in_use"] == "failed over to west: shop"


async def test_why_and_the_list_name_a_version_that_the_west_has_rolled_back():
    async with bed() as at:
        west = await failed_over(at)
        await west.put("10.1.0.2", version="v2", held_back=True)
        for name in ("shop", "shop@west"):
            text = (await found(at, name))["held_back"]
            assert text.startswith("west has rolled back or retired shop v2: ")
        table = await shown(at, "services shop@west")

    assert table.count("held back") == 1


async def test_why_keeps_a_remote_instance_apart_from_ours_at_its_address():
    async with bed() as at:
        await failed_over(at)
        assert set(await found(at, "10.1.0.1:80")) == {"remote_twin"}
        await at.start("cart", "10.1.0.1")
        await at.start("cafe", "10.1.0.1")
        at_address = await at.get("/why?q=10.1.0.1:80")
        for query in ("shop", "shop@west", "a@west"):
            assert "shared_address" not in await found(at, query)

    assert sorted(at_address["names"]) == ["cafe", "cart"]
    assert "remote_twin" in {one["code"] for one in at_address["findings"]}


async def test_why_tells_a_narrow_token_nothing_of_other_services():
    async with bed("ops", "guest") as at:
        west = await failed_over(at)
        await west.put("10.1.0.1", name="cafe")
        await west.report(failover=["shop"], problems=["shop is wrong"], **STALE)
        for query in ("cafe", "cafe@west", "10.1.0.1", "10.1.0.1:80"):
            assert "shop" not in str(await at.get(f"/why?q={query}", **by("guest")))
        for query in ("west", "@west", "shop@west", "a", "a@west"):
            answer = await at.send("GET", f"/why?q={query}", **by("guest"))
            assert answer.status == 403


async def test_the_doctor_shows_links_and_failovers():
    async with bed() as at:
        await failed_over(at)
        text = await doctor(at)

    assert text.startswith("the cluster is well, but 1 service is degraded")
    assert "problem: failed over to west: its last instance here was lost" in text
    assert "- the link to west is " in text
    assert "still the default name dc1" in text


async def test_commands_show_what_is_remote():
    async with bed() as at:
        await failed_over(at)
        remote = await piped(at, "services --datacenter west")
        instances = await shown(at, "services shop")
        pick, history = await piped(at, "route shop"), await shown(at, "history shop")
        refused = await piped(at, "drain 10.1.0.1:80")
        drained = await piped(at, f"drain {await at.start('shop')}")

    assert remote.stdout.split()[3:] == ["shop@west", "1", "1"]
    assert "datacenter" in instances
    assert (refused.exit_code, "datacenter west" in refused.stderr) == (1, True)
    assert "this instance is in the datacenter west" in pick.stderr
    assert "failed over to west" in history
    assert "lists no instance here now, and is failed over to west" in drained.stderr


@pytest.mark.parametrize(
    ("failover", "copied", "policy", "codes"),
    [
        (["*"], "cart", {"failover": ["spare"]}, {"policy_failover", "not_copied"}),
        ([], "shop", {"failover": ["spare"]}, {"policy_failover", "no_failover"}),
        ([], "shop", {"failover": ["shop@west"]}, {"policy_failover", "no_failover"}),
        (["*"], "cart", {"routes": [TO_LEADER]}, {"no_failover", "not_copied"}),
    ],
)
async def test_a_policy_hides_no_finding_about_a_link(failover, copied, policy, codes):
    async with bed() as at:
        await at.start("spare")
        west = await Link(at.api).report(failover=failover)
        await west.put("10.1.0.1", name=copied)
        assert (await at.send("PUT", "/services/shop/policy", policy)).status == 200
        texts = await found(at, "shop")

    assert codes <= texts.keys()
    assert "its policy names" not in texts.get("no_failover", "")
