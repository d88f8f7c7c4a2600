"""The overview of the console, its graphs, and the view of a replica, in a browser."""

import json

import pytest

from bench.launchers.browser import browsing
from registry.ports import MemberView
from tests.support.api.harness import Harness, running

pytestmark = pytest.mark.browser

CLUSTER = "#cluster"
SERVICES = "#summary"
TROUBLED = "[...document.querySelectorAll('#degraded li b')].map(a => a.textContent)"
CHANGES = "[...document.querySelectorAll('.history li')].map(l => l.innerText)"
# What the page notes if there are more instances than it can hold.
TOO_MANY = """count => import('./page/catalog.js').then(({ catalog }) => {
    catalog.tooMany = count;
    catalog.drawSoon();
})"""


async def _fail(harness: Harness, service_id: str) -> None:
    report = {"status": "unhealthy", "note": "database lost"}
    answer = await harness.request("POST", f"/heartbeat/{service_id}", body=report)
    assert answer.status == 200


async def test_cluster_and_services_are_judged_apart() -> None:
    async with running() as harness, browsing() as page:
        harness.consensus.elect_all()
        for number in (1, 2):
            await harness.add("shop", number)
        for number in range(11):
            await harness.add(f"job-{number}")
        await page.open(harness.url)
        await page.until_shows("All 12 services are healthy", within=SERVICES)
        await page.until_shows("The cluster is healthy", within=CLUSTER)
        assert "leader is a; 3 of 3 replicas are reachable" in await page.text(CLUSTER)
        assert "Try:" not in await page.text()

        # A lost replica is no trouble of the services.
        harness.consensus.lose("b")
        await page.until_shows("works, with 1 problem", within=CLUSTER)
        assert "b does not answer a" in await page.text(CLUSTER)
        assert "start it again on its data directory" in await page.text(CLUSTER)
        assert "are healthy" in await page.text(SERVICES)

        # Of many services that are down, it describes some and names the others.
        await _fail(harness, "shop-2")
        for number in range(9):
            await _fail(harness, f"job-{number}-1")
        await page.until_shows("9 services are down", within=SERVICES)
        assert "1 service is degraded" in await page.text(SERVICES)
        assert await page.tell(TROUBLED) == ["shop"]
        await page.until(
            "document.querySelectorAll('#down .others span a').length == 4"
        )
        await page.click("#summary a", "1 degraded")
        await page.until("document.querySelectorAll('.row').length == 1")
        assert await page.tell("document.querySelector('.row b').textContent") == "shop"
        await page.back()
        await page.click("#summary a", "10 unhealthy")
        await page.until("document.querySelectorAll('.row').length == 10")
        assert page.complaints == []


async def test_read_replicas_are_listed_with_their_feeder() -> None:
    async with running() as harness, browsing() as page:
        harness.consensus.elect_all()
        reader = MemberView("r1", "", True, 0, 0.1, votes=False, feeder="b")
        harness.consensus.see(readers=(reader,))
        await page.open(harness.url)
        await page.until_shows("fed by b", within="[data-replica=r1]")
        assert "3 of 3 replicas are reachable" in await page.text(CLUSTER)
        await page.click("[data-replica=r1] a", "r1")
        await page.until_shows("no: it is a read replica")
        await page.back()

        harness.consensus.see(node_id="r1", is_reader=True, role="follower")
        await page.until_shows("Writes fail at this read replica", within=CLUSTER)
        await page.until_shows("no feeder", within="[data-replica=r1]")
        assert page.complaints == []


async def test_nothing_is_called_well_that_is_not_known() -> None:
    async with running() as harness, browsing() as page:
        harness.consensus.elect_all()
        await harness.add("shop")
        await page.open(harness.url)
        await page.until_shows("The only service is healthy", within=SERVICES)
        await page.tell(f"({TOO_MANY})(100001)")
        await page.until_shows("more than this page can hold")
        assert "The only service is healthy" in await page.text(SERVICES)
        await page.tell(f"({TOO_MANY})(0)")
        harness.consensus.silent_leader(7.0)
        await page.until_shows("Writes fail at this replica", within=CLUSTER)
        await page.until_shows(
            "The current state of the services is unknown", within=SERVICES
        )

        await harness.server.stop()

        await page.until_shows(
            "The current state of the cluster is unknown", within=CLUSTER
        )
        await page.until_shows(
            "The current state of the services is unknown", within=SERVICES
        )
        level = "document.querySelector('#summary .mark').dataset.level"
        assert await page.tell(level) == "calm"
        states = "[...document.querySelectorAll('[data-replica] .mark')]"
        assert await page.tell(f"{states}.every(m => m.textContent == 'unknown')")


async def test_latest_changes_include_those_from_before_the_page() -> None:
    async with running() as harness, browsing() as page:
        await harness.add("shop", 1)
        await harness.add("shop", 2)
        await harness.request("DELETE", "/deregister/shop-2")
        await page.open(harness.url)
        await page.until(f"{CHANGES}.length == 2")
        assert "gone" in await page.tell(f"{CHANGES}[0]")
        assert "2 instances" in await page.tell(f"{CHANGES}[1]")

        await _fail(harness, "shop-1")

        await page.until(f"{CHANGES}.length == 3")
        assert "database lost" in await page.tell(f"{CHANGES}[0]")
        await page.click(".history a", "10.0.0.1:80")
        await page.until("location.hash == '#/services/shop/shop-1'")
        assert page.complaints == []


async def test_an_empty_registry_shows_the_command_that_fills_it() -> None:
    async with running() as harness, browsing() as page:
        await page.open(harness.url)
        await page.until_shows("No service is registered", within=SERVICES)
        await page.until_has(".copyable")
        line = await page.tell("document.querySelector('.copyable pre').textContent")
        _, url, _, body = line.split(" ", 3)
        assert url == f"{harness.url}/register"

        copied = "document.addEventListener('copy', () => copied = getSelection() + '')"
        await page.tell(
            f"navigator.clipboard.writeText = () => Promise.reject(); {copied}"
        )
        await page.click(".copyable button")
        await page.until("window.copied")
        assert await page.tell("copied") == line

        answer = await harness.request(
            "POST", "/register", body=json.loads(body.strip("'"))
        )
        assert answer.status == 200
        await page.until_shows("The only service is healthy", within=SERVICES)
        assert not await page.has(".copyable")
        assert page.complaints == []


async def test_a_replica_has_a_view_of_its_own() -> None:
    async with running() as harness, browsing(width=390, height=800) as page:
        harness.consensus.elect_all()
        harness.consensus.lose("b")
        await page.open(harness.url)
        await page.until("document.querySelectorAll('[data-replica]').length == 3")
        await page.until_shows("Register the first service".upper())
        assert "registry dev --demo" in await page.text()
        assert await page.tell("document.documentElement.scrollWidth") <= 390
        await page.click("[data-replica] a", "b")
        await page.until_shows("Replica b")
        for told in (
            "unreachable",
            "http://b.invalid:8100",
            "10.0.0.2",
            "b does not answer a",
        ):
            assert told in await page.text(), told
        own = "document.querySelector('#main > p a').href"
        assert await page.tell(own) == "http://b.invalid:8100/#/replicas/b"

        await page.tell("location.hash = '#/replicas/a'")
        await page.until_shows("1.0 GiB")
        assert "a certificate or the shared key" in await page.text()
        await page.tell("location.hash = '#/replicas/z'")
        await page.until_shows("of this name. Its replicas are a, b, c.")
        assert page.complaints == []
