"""Our own datacenter, links and failovers, in a browser."""

import pytest

from bench.launchers.browser import browsing
from registry.config.load import read_unchecked
from registry.model import BreakerState
from registry.state.catalog.commands import SetBreaker
from tests.support.api.harness import running
from tests.support.api.links import Link
from tests.support.api.outages import bed
from tests.support.api.tokens import TOKENS, by, gate_of

pytestmark = pytest.mark.browser

ROWS = "[...document.querySelectorAll('main .row b')].map(b => b.textContent).join()"
NOTHING_CUT = (
    "[...document.querySelectorAll('.map-node .health')]"
    ".every(e => e.scrollWidth <= e.clientWidth)"
)


async def _log_in(page, name):
    await page.write(TOKENS[name][0], into="#token")
    await page.press("Enter")


async def test_login_header_and_title_name_the_datacenter():
    config = read_unchecked({"SERVICE_REGISTRY_DATACENTER": "staging"})
    async with running(gate=gate_of("guest"), config=config) as api, browsing() as page:
        await page.open(f"{api.url}/#/map")
        await page.until_has(".login #datacenter.named", "staging")
        assert await page.tell("document.title") == "staging · service-registry"
        await _log_in(page, "guest")
        await page.until_has(".brand small")
        assert await page.has("header #datacenter.named", "staging")
        assert await page.tell("document.title") == "staging · Map · service-registry"


async def test_a_failover_is_shown_and_its_instances_are_not_ours():
    async with bed() as at, browsing() as page:
        west = await Link(at.api).report(failover=["shop*", "web"], order=7)
        await west.put("10.0.0.9")
        await west.put("10.0.0.9", name="mail")
        await at.start("web", "10.0.0.9", service_id="web-1", port=81)
        await at.crash("shop")
        await at.look_up("shop", "web")
        await page.open(at.api.url)
        await page.until_has("#degraded", "shop", "Failed over to west")
        await page.until_has("#summary", "Failed over to west: shop")
        await page.until_has("[data-link=west]", "current", "2shop*, web7")
        await page.until_has(".history .mark", "failed over to west")
        await page.until_has("#summary", "2 services", "1 instance")

        await page.click("header a", "Map")
        await page.until_has(".map-node", "shop", "failed over to west")
        await page.until(NOTHING_CUT)
        await page.tell("location.hash = '/services/web/web-1'")
        await page.click("main button", "Drain")
        await page.until_has("dialog[open]", "will fail, unless it fails over to west")
        await page.press("Escape")
        assert not await page.has("main", "Also on")

        await page.click("main .up a", "Services")
        await page.until(f"{ROWS} == 'shop,web'")
        await page.click(".row", "shop")
        await page.until_has("#elsewhere a", "shop@west")
        assert await page.has("main", "runs in west")
        await page.click(".row.instance", "stand-in")
        await page.until_has("main", "It runs in the datacenter west", "Registered")
        assert not await page.has("main button")
        assert not await page.has("dt", "Machine")

        await page.click("header a", "Overview")
        await page.click("[data-link=west] a")
        await page.until_has(".row", "mail@west", "remote")
        await page.click("header a", "Overview")
        await page.until_has("#summary", "2 services", "1 instance")
        assert page.complaints == []


async def test_a_narrow_token_follows_a_remote_service_and_sees_its_age():
    async with bed("ops", "guest") as at, browsing() as page:
        west = await Link(at.api, headers=by("ops")).report()
        await west.put("10.1.0.1", name="cafe")
        await at.start("cafe")
        await page.open(f"{at.api.url}/#/services/cafe")
        await _log_in(page, "guest")
        await page.click("#elsewhere a", "cafe@west")
        await page.until(f"{ROWS} == '10.1.0.1:80'")
        await west.report(source_error="no route", source_age_seconds=600)
        await west.put("10.1.0.2", name="cafe")
        await page.until(f"{ROWS} == '10.1.0.1:80,10.1.0.2:80'")
        await page.until_has("#late", "10 min ago")
        assert not await page.has("main button")
        assert [one for one in page.complaints if "401" not in one] == []


async def test_the_overview_counts_a_service_that_only_runs_elsewhere():
    async with bed() as at, browsing() as page:
        await (await Link(at.api).report(failover=["*"])).put("10.1.0.1")
        await page.open(at.api.url)
        await page.until_has("#summary", "The only service is healthy")


async def test_it_shows_what_would_replace_instances_that_are_cut_off():
    async with bed() as at, browsing() as page:
        west = await Link(at.api).report(failover=["*"])
        await west.put("10.1.0.1", held_back=True)
        await at.start("shop", service_id="good")
        bad = at.api.context.catalog.registration(await at.start("shop", "10.0.0.2"))
        opened = SetBreaker(
            key=("shop", bad.host, 80), state=BreakerState.OPEN, cause="failed",
            at_ms=0, epoch=0, generation=bad.generation,
        )  # fmt: skip
        await at.api.cases.propose(opened)
        await page.open(f"{at.api.url}/#/services/shop/good")
        await page.click("main button", "Drain")
        await page.until_has("dialog[open]", "anyway, unless it fails over to west")
        await page.press("Escape")

        await at.send("DELETE", "/deregister/good")
        await page.tell("location.hash = '/services/shop'")
        await page.until_has(".row.instance", "stand-in", "held back")
