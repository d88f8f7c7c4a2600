"""The frame of the console at `GET /`, and its list of services, in a browser."""

import asyncio

import pytest

from bench.fakes.clock import LoopClock
from bench.launchers.browser import Page, browsing
from registry.support.wording.visible import visible
from tests.support.api.harness import LOOPBACK, running
from tests.support.api.surface import context_of, server_of
from tests.support.api.use_cases import UseCases

pytestmark = [pytest.mark.browser, pytest.mark.gate]

ORDER = "[...document.querySelectorAll('.row b')].map(b => b.textContent)"
LIVE = "#live:text-is('live')"
MARKUP = "<img src=x onerror=alert(1)>"
OWNER = {"owner": MARKUP}
COUNT_ATTEMPTS = """{
    window.attempts = 0;
    const send = fetch, began = Date.now();
    window.fetch = (url, options) => {
        if (url.pathname == '/events' && Date.now() > began + 1000) attempts += 1;
        return send(url, options);
    };
}"""


async def test_the_list_is_live_and_shows_problems_first() -> None:
    async with running() as harness, browsing() as page:
        harness.consensus.elect_all()
        for name in ("api", "billing", "search"):
            await harness.add(name, metadata=OWNER)
        await page.open(f"{harness.url}/#/services")
        await page.until(f"{ORDER}.length == 3")
        assert await page.tell(ORDER) == ["api", "billing", "search"]

        note = {"status": "unhealthy", "note": MARKUP}
        await harness.request("POST", "/heartbeat/search-1", body=note)
        await page.until(f"{ORDER}[0] == 'search'")
        await page.tell("location.hash = '#/services?level=bad'")
        await page.until(f"{ORDER} == 'search'")
        await page.back()

        await page.until_shows(MARKUP)
        assert await page.tell("document.images.length") == 0
        await harness.request("DELETE", "/deregister/api-1")
        await page.until(f"{ORDER}.length == 2")
        assert page.complaints == []


async def test_hidden_characters_are_shown() -> None:
    text = "x\u202egpj \x9b \u200b שלום 👩\u200d👩\u200d👧 می\u200cخواهم"  # noqa: RUF001
    async with running() as harness, browsing() as page:
        await harness.add("api", metadata={"owner": text})
        await page.open(f"{harness.url}/#/services/api/api-1")

        await page.until_shows(visible(text).replace("\\x9b", "\\u009b"))
        assert page.complaints == []


async def test_a_person_searches_filters_and_comes_back() -> None:
    """Every step is in the address, so it can be shared and left again."""
    async with running() as harness, browsing() as page:
        await harness.add("api", zone="eu", metadata=OWNER)
        await harness.add("billing", zone="eu", tags=["blue"], metadata=OWNER)
        await harness.add("billing", 2, zone="us", metadata=OWNER)
        await page.open(harness.url)
        await page.until_has(LIVE)
        await page.press("/")
        for letter in "bill":
            await page.press(letter)
        await page.until(f"{ORDER} == 'billing'")
        assert await page.tell("location.hash") == "#/services?text=bill"

        await page.focus("select[name=zone]")
        await page.press("u")
        await page.until("location.hash == '#/services?text=bill&zone=us'")
        await page.until_shows("1 match")

        await page.click(".row")
        await page.until("location.hash.startsWith('#/services/billing')")
        await page.back()
        await page.until(f"{ORDER} == 'billing'")
        assert await page.tell("location.hash") == "#/services?text=bill&zone=us"
        await page.click("button", "Clear the filter")
        await page.until(f"{ORDER}.length == 2")
        assert page.complaints == []


async def test_a_search_explains_a_service_that_has_gone() -> None:
    async with running() as harness, browsing() as page:
        await harness.add("api", metadata=OWNER)
        await harness.add("billing", metadata=OWNER)
        # Addresses of this form were shared before views had their own.
        await page.open(f"{harness.url}/#10.0.0.1%20bill")
        await page.until(f"{ORDER} == 'billing'")

        await harness.request("DELETE", "/deregister/billing-1")

        await page.until_shows("No service matches")
        await page.write("billing", into="#search")
        await page.until_shows("deregistered")


async def test_the_page_can_follow_one_service_only() -> None:
    async with running() as harness, browsing() as page:
        for name in ("api", "billing"):
            await harness.add(name, metadata=OWNER)
        await page.open(f"{harness.url}/?service=billing#/services")
        await page.until(f"{ORDER} == 'billing'")

        await page.open(f"{harness.url}/?services=api")
        await page.until_shows("did you mean service?")


async def test_a_mistyped_address_is_harmless() -> None:
    async with running() as harness, browsing() as page:
        await harness.add("api", metadata=OWNER)
        await page.open(f"{harness.url}/#10%")
        await page.until_shows("No service matches")

        await page.open(f"{harness.url}/?x#/nowhere/50%")
        await page.until_shows("Page not found")
        assert page.complaints == []


async def test_a_lost_connection_is_shown() -> None:
    async with running() as harness, browsing() as page:
        await harness.add("api", metadata=OWNER)
        await page.open(f"{harness.url}/#/services")
        await page.until_has(LIVE)

        await harness.server.stop()

        await page.until_shows("No live connection to this replica")
        assert await page.tell(ORDER) == ["api"]

        # An attempt to connect brings no news, so the time of the state stays.
        told = "document.getElementById('freshness').innerText.split('the state at')[1]"
        then = await page.tell(told)
        await page.tell(COUNT_ATTEMPTS)
        for count in (1, 2):  # The pause between two grows to 15 s.
            await page.until(f"attempts >= {count}")
        assert await page.tell(told) == then


async def test_the_page_connects_again_after_a_503_and_a_restart() -> None:
    async with running() as harness, browsing() as page:
        await harness.add("api", metadata=OWNER)
        harness.consensus.not_caught_up()
        await page.open(harness.url)
        await page.until_shows("No live connection to this replica (")

        await harness.consensus.elect()
        await page.until_has(LIVE)

        port = harness.port
        await harness.server.stop()
        await page.until_gone(LIVE)
        context = context_of(UseCases(clock=LoopClock(), gathers=True))
        again = server_of(context, host=LOOPBACK, port=port)
        await again.start()
        try:
            await page.until_has(LIVE)
        finally:
            await again.stop()


async def test_the_page_fits_a_phone_and_has_a_dark_mode() -> None:
    async with running() as harness, browsing(width=390, height=740) as page:
        await harness.add("a-service-with-a-name-" + "x" * 60, metadata=OWNER)
        await page.open(f"{harness.url}/#/services")
        await page.until(f"{ORDER}.length == 1")
        colour = "getComputedStyle(document.body).backgroundColor"
        light = await page.tell(colour)
        await page.do(page.tab.emulate_media(color_scheme="dark"))
        await page.until("matchMedia('(prefers-color-scheme: dark)').matches")

        assert await page.tell(colour) != light
        # Each part of a view has its own request, and may widen the page when it comes.
        for place, *parts in (
            ("#/services", ".row[data-level=ok]"),
            ("#/", "#summary .counts", "[data-replica]", ".history a"),
            ("#/register", "#field-name"),
            ("#/replicas/a", ".title h1:text('Replica a')"),
        ):
            await page.open(f"{harness.url}/{place}")
            for part in parts:
                await page.until_has(part)
            assert await page.tell("document.documentElement.scrollWidth") <= 390, place


async def test_ten_thousand_services_can_be_searched_and_scrolled() -> None:
    """Only the visible ones are drawn, and all can be reached."""
    async with running() as harness, browsing() as page:
        for start in range(0, 10_000, 500):
            await asyncio.gather(
                *(
                    harness.cases.register(name, service_id=f"{name}-1", metadata=OWNER)
                    for name in (f"service-{n:05}" for n in range(start, start + 500))
                )
            )
        await page.open(f"{harness.url}/#/services")
        await page.until_shows("10,000 services")
        await _drawn(page, "service-00000")
        assert "The search above finds the rest" in await page.text()

        await page.press("End")
        await _drawn(page, "service-09999")
        assert await page.tell(f"{ORDER}.length") < 60
        last = "[...document.querySelectorAll('.long li')].at(-1)"
        assert await page.tell(f"{last}.ariaPosInSet") == "10000"

        # With the keyboard alone: each row follows the one before, also unseen ones.
        await page.press("Home")
        await _drawn(page, "service-00000")
        await page.focus(".row")
        for number in range(1, 41):
            # The list adds rows with the next frame. A test can press keys faster.
            row = f".row[href$=service-{number:05}]"
            await page.until_has(row)
            await page.press("Tab")
            assert await page.has(f"{row}:focus"), number

        await page.write("service-04321", into="#search")
        await page.until(f"{ORDER} == 'service-04321'")
        note = {"status": "unhealthy"}
        await harness.request("POST", "/heartbeat/service-00007-1", body=note)
        await page.write("", into="#search")
        await page.until(f"{ORDER}[0] == 'service-00007'")
        assert page.complaints == []


async def _drawn(page: Page, name: str) -> None:
    """Wait until the row of a service is on the screen."""
    row = f"document.querySelector('.row[href$={name}]')?.getBoundingClientRect()"
    await page.until(f"{row}?.top < innerHeight && {row}.bottom > 0")


async def test_the_page_starts_in_a_tab_in_the_background() -> None:
    """There a browser draws no frames and delays timers, but answers come at once."""
    hidden = """
        window.requestAnimationFrame = () => 0;
        const later = setTimeout;
        window.setTimeout = (run, ms = 0) => later(run, Math.max(ms, 1000));
    """
    async with running() as harness, browsing() as page:
        await harness.add("api", metadata=OWNER)
        await page.do(page.tab.add_init_script(hidden))
        await page.open(f"{harness.url}/#/services")

        await page.until_has(LIVE)
        await page.until(f"{ORDER} == 'api'")


async def test_the_back_button_returns_to_the_same_place_in_a_long_list() -> None:
    async with running() as harness, browsing(width=1280, height=600) as page:
        tags = [letter * 60 for letter in "abcd"]  # They wrap, so the rows are tall.
        await asyncio.gather(*(harness.add(f"s-{n:03}", tags=tags) for n in range(500)))
        await page.open(f"{harness.url}/#/services")
        await _drawn(page, "s-000")
        for name in ("s-100", "s-200"):
            row = f"document.querySelector('[href$={name}]')"
            await page.tell(f"{row}.scrollIntoView()")
            await page.tell("new Promise(requestAnimationFrame)")
        await page.click(".row", "s-200")
        await page.until("document.activeElement.textContent == 's-200'")
        assert await page.tell("scrollY") == 0

        await page.back()

        await page.until("document.activeElement.textContent == 'Services'")
        await _drawn(page, "s-200")


async def test_a_filter_says_that_it_does_not_offer_all_tags() -> None:
    async with running() as harness, browsing() as page:
        for number in range(5):
            tags = [f"tag-{number}-{n}" for n in range(50)]
            await harness.add("api", number + 1, tags=tags, metadata=OWNER)
        await page.open(f"{harness.url}/#/services")

        last = "document.querySelector('select[name=tag] option:last-child')"
        await page.until(f"{last}?.text == 'and 50 more: type one into the search'")


async def test_the_row_with_the_focus_can_be_seen() -> None:
    async with running() as harness, browsing(width=390, height=740) as page:
        await asyncio.gather(
            *(harness.add(f"s-{n:03}", metadata=OWNER) for n in range(60))
        )
        await page.open(f"{harness.url}/#/services")
        await _drawn(page, "s-000")
        await page.tell("scrollTo(0, document.body.scrollHeight)")
        await _drawn(page, "s-059")
        await page.tell("[...document.querySelectorAll('.row')].at(-1).focus()")

        top = "document.activeElement.getBoundingClientRect().top"
        header = "document.querySelector('header').offsetHeight"
        for number in range(58, 44, -1):
            await page.press("Shift+Tab")
            await page.until(f"document.activeElement.hash.endsWith('s-{number:03}')")
            assert await page.tell(f"{top} >= {header}"), number
        ring = "getComputedStyle(document.activeElement).outlineOffset"
        assert await page.tell(f"parseFloat({ring})") < 0
