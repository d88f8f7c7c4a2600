"""Keys and sessions, in a browser."""

import pytest

from tests.integration.api.crowds import serving
from tests.support.api.key_store import SECRET, gate_with, put, session
from tests.support.api.tokens import TOKENS
from tests.support.machine.browser import browsing

pytestmark = pytest.mark.browser

TAB = "document.querySelector('header a[href=\"#/keys\"]')"
MARKUP = "<img src=x> &#?%"


def _shows(*texts: str) -> str:
    return f"{list(texts)}.every(text => document.body.innerText.includes(text))"


async def test_a_cluster_without_keys_has_no_tab_for_them() -> None:
    async with serving() as api, browsing() as page:
        await page.open(api.url)
        await page.until("document.querySelector('.brand small')")

        assert not await page.tell(f"Boolean({TAB})")


async def test_a_person_browses_the_keys_and_sessions_that_the_token_may_see() -> None:
    gate = gate_with('read_keys = ["app/*"]\ndiscover = ["*"]')
    async with serving(gate=gate) as api, browsing() as page:
        await put(api, *[f"app/many/{number:04}" for number in range(1_001)])
        await session(api, f"app/{MARKUP}/lock", "hidden/x", Name="job", Node="n1")
        await page.look(width=360, height=700)
        await page.open(api.url.replace("//", f"//me:{TOKENS['guest'][0]}@"))

        await page.click("header a", "Keys")
        await page.until(_shows("Keys 1,003 of 500,000", "1,002 keys", "are left out"))
        await page.click("#keys a", "app/")
        await page.click("#keys a", MARKUP)
        await page.until(_shows("lock locked by job on n1", "7 B"))

        await page.write("app/many/", into="input[name=prefix]")
        await page.until(_shows("0000", "0999", "find sees only this page"))
        await page.click("a", "Next page")
        await page.until(f"{_shows('1000')} && !{_shows('0999')}")

        await page.click("a", "1 session never expires")
        await page.until(_shows(f"app/{MARKUP}/lock", "and 1 more", "session/destroy/"))
        text = await page.tell("document.body.innerText")
        assert "hidden" not in text
        assert SECRET.decode() not in text
        assert await page.tell("document.documentElement.scrollWidth <= 360")
        assert page.complaints == []
