"""The figures on the map, and the map of a large platform, in a browser."""

import pytest

from bench.launchers.browser import browsing
from tests.support.api.harness import Harness, running
from tests.support.api.noted_callers import note_callers, note_traffic

pytestmark = pytest.mark.browser

PLACES = (
    "[...document.querySelectorAll('.map-node')].map(e => e.title + e.style.cssText)"
)
FIGURES = "[...document.querySelectorAll('.map-figures')].map(e => e.textContent)"
FILLS_WINDOW = """[document.querySelector('.map-drawing').getBoundingClientRect()]
    .every(({ width, bottom }) => width > 0.9 * innerWidth
        && bottom > 0.8 * innerHeight && bottom < innerHeight)"""
OVERLAPS = """[...document.querySelectorAll('.map-node, .map-figures')]
    .map(e => e.getBoundingClientRect()).some((a, _, all) => all.some(b => a !== b
        && a.left < b.right && b.left < a.right
        && a.top < b.bottom && b.top < a.bottom))"""


async def _report(
    harness: Harness, caller: str, name: str, rate: int, errors: float = 0
) -> None:
    await note_traffic(
        harness, caller, name, per_second=rate, error_ratio=errors, median_ms=1
    )


async def test_the_map_fills_the_window_and_shows_reported_calls_and_a_canary() -> None:
    async with running() as harness, browsing(width=1400, height=900) as page:
        harness.consensus.elect_all()
        await harness.add("shop", 1, version="v1")
        await harness.add("shop", 2, version="<b>v2")
        canary = {"version": "<b>v2", "pct": 20}
        await harness.request("PUT", "/services/shop/canary", body=canary)
        await note_callers(harness, [("web", "shop"), ("cron", "shop")])
        await _report(harness, "web", "shop", 50, 0.02)
        for place, title in (("map", "Map"), ("map/shop", "Neighbours")):
            await page.open(f"{harness.url}/#/{place}")
            await page.until_has("h1", title)
            await page.until_has(".map-node[title=shop]", "canary 20 %")
            await page.until_has('.canary[title="Version <b>v2"]')
            await page.until(FILLS_WINDOW)
            (figures,) = await page.tell(FIGURES)  # cron reports no calls.
            assert "/s 2 %" in figures
        assert page.complaints == []


@pytest.mark.before_release
async def test_a_large_map_stays_in_place_and_hides_no_problem() -> None:
    async with running() as harness, browsing(width=1400, height=900) as page:
        for n in range(300):
            await harness.add(f"s{n}", ttl_seconds=300)
        pairs = [(f"s{n}", f"s{to}") for n in range(300) for to in (0, n // 2, n // 3)]
        await note_callers(harness, [*pairs, ("s0", "s1")])
        for caller, name in pairs[:60]:
            await _report(harness, caller, name, 100)
        await page.open(f"{harness.url}/#/map")
        await page.until_has(".map-node[title=s0]", "+ 296 callers")
        assert (
            await page.tell("document.querySelectorAll('.map-index a').length") == 300
        )
        assert not await page.tell(OVERLAPS)

        places = await page.tell(PLACES)
        await _report(harness, "s280", "s140", 900, 0.1)
        await page.until_has(".map-excerpt", "More problems", "s140")
        assert await page.tell(PLACES) == places
        await page.click("button", "Redraw")
        await page.until_has(".map-node[title=s140]")

        await harness.request("DELETE", "/deregister/s145-1?crashed=exit+code+3")
        await page.until_has(".map-node[data-level=bad]", "s145", "down")
        assert await page.has(".map-node[title=s290]", "s145")
        await page.focus(".map-index a[href$=s299]")
        await page.press("Enter")
        await page.until_has(".map-node[aria-current]", "s299")
        assert page.complaints == []
