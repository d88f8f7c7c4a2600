"""The console names the likely cause of a failure first, in a browser."""

import json

import pytest

from bench.launchers.browser import Page, browsing
from tests.support.api.noted_callers import note_callers, note_traffic
from tests.support.api.noted_rounds import Called, note_round
from tests.support.api.outages import bed
from tests.support.paced_calls import slowing_rounds

pytestmark = pytest.mark.browser

MARKUP = "<img src=x onerror=alert(1)>"
ROWS = "[...document.querySelectorAll('.long li')].map(e => e.dataset.key).join(' ')"
DOWN = "[...document.querySelectorAll('#down li b')].map(e => e.innerText).join(' ')"
ON_THE_FIRST_SCREEN = """[...document.querySelectorAll('#state, .plot, .row.instance')]
    .every(e => e.getBoundingClientRect().bottom <= innerHeight)"""
# Adds causes to the answers of GET /states.
WITH_CAUSES = """{
    const send = fetch, causes = %s;
    window.fetch = async (url, options) => {
        const answer = await send(url, options);
        if (url.pathname != '/states') return answer;
        const body = await answer.json();
        for (const one of body.services) one.likely_cause = causes[one.service_name];
        return Response.json(body);
    };
}"""


async def _plant(page: Page, **chains: list[str]) -> None:
    causes = {
        name: {
            "service_name": chain[-1] if chain else "",
            "text": f"{name} probably fails since 2027-01-03T12:03:00Z",
            "chain": chain,
            "change": f"stock got {MARKUP}",
        }
        for name, chain in chains.items()
    }
    await page.do(page.tab.add_init_script(WITH_CAUSES % json.dumps(causes)))


@pytest.mark.gate
async def test_the_overview_and_a_victims_first_screen_show_the_cause():
    async with bed() as at, browsing(width=1280, height=800) as page:
        for host in ("10.0.0.1", "10.0.0.2"):
            await at.start("shop", host)
        await at.start("stock")
        await note_round(at.api, "shop", Called("10.0.0.1:80", "", 100, 100))
        for pair in (("web", "shop"), ("shop", "stock")):
            await note_callers(at.api, [pair])
            await note_traffic(at.api, *pair, per_second=50, error_ratio=1, median_ms=5)
        await page.open(at.api.url)
        await page.until_has("h1 + #causes", "stock", "It probably makes shop fail.")

        await page.click("#causes a", "shop")
        await page.until_has("#state", "shop probably fails because stock")
        await page.until_has(".graph", "p95 latency")
        await page.until_has(".row.instance", "%")
        assert await page.tell(ON_THE_FIRST_SCREEN)

        await page.click("#state a", "Open stock")
        await page.until_has("#state", "It probably makes shop fail.")
        await page.click("a", "Show on the map")
        await page.until_has(".map-figures", "100 % errors", "p95 15 ms")
        await page.click("nav a", "Map")
        await page.until_gone(".around")
        await page.until_has(".map-figures", "100 % errors", "p95 15 ms")
        await page.until_has(".map-node:has(.cause)", "stock", "likely cause")

        await page.resize(width=390, height=800)
        await page.open(f"{at.api.url}/#/services/shop")
        await page.click("[role=tab]", "Calls")
        await page.until_has(".usage", "100 %")
        assert await page.tell(
            "[...document.querySelectorAll('.usage')]"
            ".every((one) => one.scrollWidth <= one.clientWidth)"
        )
        assert page.complaints == []


async def test_a_cause_that_looks_healthy_comes_before_its_victims():
    async with bed() as at, browsing(timezone_id="Asia/Tokyo") as page:
        for name in ("api", "stock"):
            await at.start(name)
        for name in ("cart", "shop", "web"):
            await at.crash(name)
        await _plant(page, web=["shop", "cart", "stock"], shop=["cart", "stock"])
        await page.open(at.api.url)

        await page.until_has("#causes", f"makes shop, web fail. stock got {MARKUP}.")
        assert await page.tell(DOWN) == "cart shop web"
        assert await page.has("#down li", f"09:03:00 PM GMT+9. stock got {MARKUP}.")
        await page.click("nav a", "Services")
        await page.until(f"{ROWS} == 'stock cart shop web api'")
        assert await page.has("[data-key=stock]", "healthy", "makes shop, web fail")
        assert not await page.has("main img")


async def test_a_cycle_loses_no_service_and_a_hidden_cause_gets_no_link():
    async with bed() as at, browsing() as page:
        for name in ("cart", "shop", "web"):
            await at.crash(name)
        await _plant(page, cart=["shop"], shop=["cart"], web=[])
        await page.open(at.api.url)

        await page.until_has(".likely-cause", "web probably fails")
        assert sorted((await page.tell(DOWN)).split()) == ["cart", "shop", "web"]
        assert not await page.has(".likely-cause", "web probably fails", "Open")
        assert not await page.has("#causes", "web")


async def test_the_overview_and_the_services_page_say_what_is_slow():
    async with bed() as at, browsing() as page:
        await at.start("shop"), await at.start("stock")
        await note_callers(at.api, [("shop", "stock")])
        now_ms = at.api.context.clock.wall_ms()
        for one in slowing_rounds(now_ms, ["web>shop", "shop>stock"]):
            await at.api.cases.propose(one)
        await page.open(at.api.url)

        await page.until_has("#summary", "2 services are slow")
        await page.until_has("#slow li:first-child", "stock", "s, usually 15")
        await page.click("#slow b a", "shop")
        await page.until_has("#state", "slow because stock is slow", "It is slow: p95")
        assert page.complaints == []
