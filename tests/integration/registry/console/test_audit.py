"""The audit, in a browser."""

import pytest

from bench.launchers.browser import browsing
from tests.support.api.crowds import serving
from tests.support.api.tokens import SHOP, TOKENS, by, gate_of

pytestmark = pytest.mark.browser

MARKUP = "<img src=x>"


async def test_an_administrator_sees_records_as_text_and_what_is_missing() -> None:
    async with (
        serving(gate=gate_of("ops", "shop")) as api,
        browsing(width=360, height=700) as page,
    ):
        await api.request("PUT", "/cluster/members/b", headers=by("ops"))
        for body in (SHOP, SHOP | {"name": MARKUP}):
            await api.request("POST", "/register", body=body, headers=by("shop"))
        url = api.url.replace("//", f"//me:{TOKENS['ops'][0]}@")
        await page.open(f"{url}/#/tokens")
        await page.click("#tokens a", "shop")
        await page.until_shows(MARKUP, "POST /register", "Successful reads")
        await page.until("document.documentElement.scrollWidth <= innerWidth")

        await page.write("other", "input[name=who]")
        await page.until_shows("No record matches", "incomplete", "b did not answer")
