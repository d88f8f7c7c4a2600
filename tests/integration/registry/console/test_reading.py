"""On every view, the browser's find works, times have a zone, and texts are whole."""

import asyncio
import re

import pytest

from bench.launchers.browser import Page, browsing
from tests.support.api.harness import running
from tests.support.api.noted_callers import note_callers

pytestmark = pytest.mark.browser

NAME = "payments-settlement-reconciliation-worker-eu-central"
HOST = "ip-10-42-3-17.eu-central-1.compute.invalid"
CAUSE = "cannot reach the database: " + "the connection was refused, " * 5 + "giving up"
CUT_OFF = """[...document.querySelectorAll('main *')]
    .filter(e => !e.closest('.spoken') && getComputedStyle(e).overflowX == 'hidden')
    .filter(e => e.scrollWidth > e.clientWidth).map(e => e.textContent)"""
# All that a person or a screen reader gets to read.
TEXTS = """[document.body.innerText, ...['title', 'aria-valuetext'].flatMap(name =>
    [...document.querySelectorAll(`[${name}]`)].map(e => e.getAttribute(name)))
].join()"""
# A time of day, and what follows it. The registry's own form in tooltips has a T.
TIME = re.compile(r"(?<![T:.\d])\d\d?:\d\d(?::\d\d)?(?!\d)(?:\s[AP]M)?(.{0,6})")


async def _finds(page: Page, text: str) -> None:
    """``window.find`` searches like ctrl-F."""
    await page.until(f"getSelection().empty() ?? window.find({text!r})")


async def test_the_browser_finds_the_last_row_of_some_hundred() -> None:
    async with running() as harness, browsing() as page:
        numbers = range(1, 201)
        await asyncio.gather(*(harness.add("shop", number) for number in numbers))
        await asyncio.gather(*(harness.add(f"s-{number:03}") for number in numbers))
        await note_callers(harness, [(f"job-{n:03}", "shop") for n in range(50)])

        for place, *texts in (
            ("services", "s-200"),
            ("services/shop", "10.0.0.200:80"),
            ("services/shop?tab=calls", "job-049"),
            ("machines/10.0.0.1", "s-199"),
            ("machines", "10.0.0.200"),
        ):
            await page.open(f"{harness.url}/#/{place}")
            for text in texts:
                await _finds(page, text)
            assert not await page.has("main", "finds the rest")


async def test_every_time_is_local_and_names_its_zone() -> None:
    async with running() as harness, browsing(timezone_id="Asia/Tokyo") as page:
        last_hour = harness.context.last_hour
        last_hour.restored()
        for number, ago_ms in ((1, 120_000), (2, 0)):
            await harness.add("shop", number, version=f"v{number}")
            await last_hour.look(harness.cases.clock.wall_ms() - ago_ms)
        await harness.request("PUT", "/machines/10.0.0.1/maintenance", body={})
        await page.open(f"{harness.url}/#/services/shop")
        await page.until_has("main", "is in maintenance since")
        await page.until_has(".marks time")
        await page.focus(".plot")
        await page.press("Home")
        await page.until("document.querySelector('figcaption .dim').innerText != 'now'")
        texts = await page.tell(TEXTS)
        tips = "[...document.querySelectorAll('time')].map(e => e.title)"
        assert all("GMT+9" in tip for tip in await page.tell(tips))

        await harness.server.stop()
        await page.until_shows("shows the state at")
        texts += await page.tell(TEXTS)

        assert set(TIME.findall(texts)) == {" GMT+9"}


async def test_long_texts_are_not_cut_off_in_a_wide_window() -> None:
    async with running() as harness, browsing() as page:
        labels = {"version": "2026.11.0-rc1-77aa01e", "zone": "eu-central-1a"}
        await harness.add(NAME, host=HOST, **labels)
        await note_callers(harness, [("web", NAME)])
        note = {"status": "unhealthy", "note": CAUSE}
        await harness.request("POST", f"/heartbeat/{NAME}-1", body=note)

        for place, part in (
            ("services", ".row"),
            (f"services/{NAME}", ".row.instance"),
            ("machines", "[data-column=zone]"),
            (f"machines/{HOST}", ".row .count"),
            ("map", ".map-node"),
            (f"map/{NAME}", ".around .map-node"),
        ):
            await page.open(f"{harness.url}/#/{place}")
            await page.until_has(part)
            for width in (1280, 1920):
                await page.resize(width=width, height=900)
                assert await page.tell(CUT_OFF) == [], (place, width)
                used = await page.tell("document.querySelector('main').offsetWidth")
                assert used > 0.9 * width
