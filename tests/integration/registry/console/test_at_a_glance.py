"""The figures in the list of services, and the instances on the first screen."""

import asyncio

import pytest

from bench.launchers.browser import browsing
from tests.support.api.harness import Harness, running
from tests.support.api.noted_callers import note_traffic
from tests.support.api.noted_rounds import Called, note_round

pytestmark = pytest.mark.browser

ORDER = "[...document.querySelectorAll('.long li')].map(e => e.dataset.key).join(' ')"
ROWS = "[...document.querySelectorAll('.row.instance')]"
PAINTED = f"{ROWS}.filter(e => e.checkVisibility({{contentVisibilityAuto: true}}))"
BOX = "document.querySelector('.table')"


async def _call(harness: Harness, name: str, rate: int, errors: float, ms: int) -> None:
    await note_traffic(
        harness, "web", name, per_second=rate, error_ratio=errors, median_ms=ms
    )


async def _services(harness: Harness) -> None:
    for name in ("api", "cart", "shop"):
        await harness.add(name)
    await _call(harness, "cart", 9, 0.02, 200)
    await _call(harness, "shop", 80, 0, 5)


@pytest.mark.gate
async def test_services_sort_by_their_figures_and_unknown_ones_come_last():
    async with running() as harness, browsing(width=1280) as page:
        await _services(harness)
        await page.open(f"{harness.url}/#/services?sort=calls")
        await page.until(f"{ORDER} == 'cart shop api'")
        assert await page.has(
            "[data-key=shop]", "Calls 80/s", "Errors 0 %", "p95 15 ms"
        )
        assert not await page.has("[data-key=api]", "%")

        for title, sort, order in (
            ("Calls", "-calls", "shop cart api"),
            ("Errors", "-errors", "cart shop api"),
            ("Errors", "errors", "shop cart api"),
            ("p95", "-p95", "cart shop api"),
        ):
            await page.click(".headings button", title)
            await page.until(f"{ORDER} == '{order}'")
            assert await page.tell("location.hash") == f"#/services?sort={sort}"
        assert page.complaints == []


async def test_rows_stay_under_the_pointer_and_old_figures_disappear():
    async with running() as harness, browsing(width=1280) as page:
        await _services(harness)
        await page.open(f"{harness.url}/#/services?sort=-calls")
        await page.until(f"{ORDER} == 'shop cart api'")
        await page.do(page.tab.hover(".row"))

        await _call(harness, "api", 500, 0, 5)
        await page.until_has("[data-key=api]", "500/s")
        assert await page.tell(ORDER) == "shop cart api"
        await page.do(page.tab.hover("h1"))
        await page.until(f"{ORDER} == 'api shop cart'")

        await harness.server.stop()
        await page.until_has("#figures", "are unknown")
        assert not await page.has(".row", "/s")


async def test_instances_come_first_are_painted_and_do_not_bury_the_rollback():
    async with running() as harness, browsing(width=1280, height=800) as page:
        harness.consensus.elect_all()
        await asyncio.gather(
            *(harness.add("shop", n, version=f"v{2 - n % 2}") for n in range(1, 121))
        )
        canary = {"version": "v2", "pct": 20}
        await harness.request("PUT", "/services/shop/canary", body=canary)
        old, new = (
            Called("10.0.0.1:80", "v1", 800),
            Called("10.0.0.2:80", "v2", 200, 50),
        )
        await note_round(harness, "shop", old, new)
        await page.open(f"{harness.url}/#/services/shop")
        await page.until_has("#state", "worse")
        await page.until_has(".versions", "Roll back")

        assert await page.tell(f"{ROWS}[2].getBoundingClientRect().bottom") < 800
        assert await page.tell("document.querySelector('.versions').offsetTop") < 1300
        assert await page.tell(f"{PAINTED}.length") >= 100

        await page.click(".instance", "10.0.0.100:80")
        await page.until_gone(".table")
        await page.back()
        await page.until(f"{BOX}.scrollTop > 2000")

        await page.do(page.tab.emulate_media(media="print"))
        await page.until(f"{PAINTED}.length == 120")
        assert await page.tell(f"{BOX}.scrollHeight == {BOX}.clientHeight")


async def test_tabs_follow_the_keyboard_and_the_address_and_keep_filter_and_draft():
    async with running() as harness, browsing() as page:
        harness.consensus.elect_all()
        for number in (1, 2):
            await harness.add("shop", number)
        await page.open(f"{harness.url}/#/services/shop?text=10.0.0.2")
        await page.until_shows("1 of 2 instances")
        await page.until_has(".policy")
        assert "no policy of its own" not in await page.text()

        await page.focus("[role=tab]")
        await page.press("ArrowLeft")
        await page.until_shows("no policy of its own")
        await page.until_has("[aria-selected=true]:focus", "Policy")
        address = "#/services/shop?text=10.0.0.2&tab=policy"
        assert await page.tell("location.hash") == address

        await page.click("button", "Change the policy")
        await page.write("shop-dr", into="#field-failover")
        await page.click("[role=tab]", "Status")
        await page.until_shows("1 of 2 instances")
        await page.press("End")
        await page.until_has("#field-failover:visible")
        draft = "document.querySelector('#field-failover').value"
        assert await page.tell(draft) == "shop-dr"
        assert page.complaints == []
