"""The charts of the overview and of a replica, in a browser."""

import pytest

from bench.launchers.browser import browsing
from registry.telemetry.activity import Sample
from tests.support.api.harness import running
from tests.support.api.noted_rounds import Called, note_round

pytestmark = pytest.mark.browser

PLOTS = "[...document.querySelectorAll('[role=slider]')]"
CURSORS = "[...document.querySelectorAll('.u-cursor-x:not(.u-off)')]"
# Notes each text that is drawn on a canvas, with its colour.
NOTE_TEXTS = """{
    const context = CanvasRenderingContext2D.prototype, { fillText } = context;
    window.drawn = new Map();
    context.fillText = function (text, ...place) {
        drawn.set(text, this.fillStyle);
        fillText.call(this, text, ...place);
    };
}"""


def _values(place: int = 0) -> str:
    return f"{PLOTS}[{place}].ariaValueText"


@pytest.mark.gate
async def test_the_overview_charts_the_failing_calls_of_services() -> None:
    async with running() as harness, browsing() as page:
        await harness.add("shop")
        await note_round(harness, "shop", Called("10.0.0.1:80", "", 100, 100))
        await page.do(page.tab.add_init_script(NOTE_TEXTS))
        await page.open(harness.url)

        await page.until_has(".charts", "Calls to all services", "Errors")
        await page.until("drawn.has('100 %')")
        assert not await page.has("main", "5xx")
        assert page.complaints == []


async def test_charts_have_axes_ranges_and_one_cursor_for_mouse_and_keyboard() -> None:
    async with running() as harness, browsing(timezone_id="Asia/Tokyo") as page:
        samples = harness.cases.activity.samples
        samples += [Sample(1.0 * n, 0.0, 0.0, 1.0, 2.0 * n) for n in range(1, 60)]
        samples += [Sample(), Sample(80.0, 0.5, 7.0, 1.5, 1_200.0)]
        await page.do(page.tab.add_init_script(NOTE_TEXTS))
        await page.open(f"{harness.url}/#/replicas/a")
        await page.until(f"{_values()} == 'now: all 80/s'")
        assert await page.tell(_values(1)) == (
            "now: failed (5xx) 7/s, refused (4xx) 0.5/s"
        )
        await page.until("drawn.has('50/s') && drawn.has('1 s')")
        assert await page.tell(r"[...drawn.keys()].some(text => /\d:\d\d/.test(text))")
        assert await page.has(".charts", "Times in GMT+9")

        await page.focus(".plot")
        await page.press("ArrowLeft")
        await page.until(f"{_values()}.endsWith('all no data')")
        await page.press("Home")
        await page.until(f"{_values()}.endsWith('all 1/s')")
        assert (await page.tell(_values(2))).endswith("p99 2 ms, median 1 ms")
        await page.press("Escape")
        await page.until(f"{_values()} == 'now: all 80/s' && !{CURSORS}.length")

        await page.do(page.tab.locator(".u-over").first.hover(force=True))
        await page.until(f"/^at .* all (30|31|32).s$/.test({_values()})")
        await page.until(f"{CURSORS}.length == 3")

        await page.click(".charts button", "15 min")
        await page.until_has("[aria-pressed=true]", "15 min")
        assert await page.tell(f"{PLOTS}[2].ariaValueMax") == "180"

        light = await page.tell("drawn.get('50/s')")
        await page.do(page.tab.emulate_media(color_scheme="dark"))
        await page.until(f"drawn.get('50/s') != '{light}'")
        await page.resize(width=360, height=700)
        await page.until("document.querySelector('canvas').offsetWidth < 360")
        assert page.complaints == []
