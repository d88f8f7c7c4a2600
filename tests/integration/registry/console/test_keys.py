"""Keys and sessions, in a browser."""

import pytest

from bench.launchers.browser import browsing
from tests.support.api.crowds import serving
from tests.support.api.key_store import SECRET, gate_with, put, session
from tests.support.api.tokens import TOKENS

pytestmark = pytest.mark.browser

MARKUP = "<img src=x> &#?%"


async def test_an_empty_store_has_no_tab_for_a_token_without_its_rights() -> None:
    async with serving(gate=gate_with('discover = ["*"]')) as api, browsing() as page:
        await page.open(api.url.replace("//", f"//me:{TOKENS['guest'][0]}@"))
        await page.until_has(".brand small")

        assert not await page.has("header a[href='#/keys']")


async def test_a_person_browses_the_keys_and_sessions_that_the_token_may_see() -> None:
    gate = gate_with('read_keys = ["app/*"]\ndiscover = ["*"]')
    async with serving(gate=gate) as api, browsing(width=360, height=700) as page:
        await put(api, *[f"app/many/{number:04}" for number in range(1_001)])
        await session(api, f"app/{MARKUP}/lock", "hidden/x", Name="job", Node="n1")
        await page.open(api.url.replace("//", f"//me:{TOKENS['guest'][0]}@"))

        await page.click("header a", "Keys")
        await page.until_shows("Keys 1,003 of 500,000", "1,002 keys", "are left out")
        await page.click("#keys a", "app/")
        await page.click("#keys a", MARKUP)
        await page.until_shows("lock locked by job on n1", "7 B")

        await page.write("app/many/", into="input[name=prefix]")
        await page.until_shows("0000", "0999", "find sees only this page")
        await page.click("a", "Next page")
        await page.until_gone("#keys", "0999")
        await page.until_shows("1000")
        assert "0999" not in await page.text()

        await page.click("a", "1 session never expires")
        await page.until_shows(f"app/{MARKUP}/lock", "and 1 more", "session/destroy/")
        text = await page.text()
        assert "hidden" not in text
        assert SECRET.decode() not in text
        assert await page.tell("document.documentElement.scrollWidth <= 360")
        assert page.complaints == []
