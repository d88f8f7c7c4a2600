"""An administrator manages tokens in a browser."""

import pytest

from bench.launchers.browser import browsing
from registry.state.catalog.commands import MarkTokens
from registry.state.catalog.tokens.store import RESTORED
from tests.support.api.crowds import read, serving
from tests.support.api.key_store import gate_with
from tests.support.api.tokens import TOKENS, bearer

pytestmark = pytest.mark.browser


async def test_the_life_of_a_token() -> None:
    async with (
        serving(gate=gate_with("backup = true")) as api,
        browsing(width=360, height=700) as page,
    ):

        async def submit(action: str, **typed: str) -> None:
            await page.click("main button", action)
            for name, text in typed.items():
                await page.write(text, into=f"dialog [name={name}]")
            await page.click("dialog .buttons button:last-child")
            await page.until_gone("dialog")

        await api.context.propose(MarkTokens(mark=RESTORED, at_ms=1))
        await page.open(api.url.replace("//", f"//me:{TOKENS['ops'][0]}@"))
        await page.click("nav a", "Tokens")
        await submit("Review")
        await page.until_gone(".banner")

        await page.click("main button", "Create")
        await page.write("useless", into="dialog [name=name]")
        await page.click("dialog button", "Create")
        await page.until_shows("needs a permission")
        await page.click("dialog button", "Cancel")
        await page.until_gone("dialog")

        await submit("Create", name="a/<b>", discover="a, b", read_keys="x, y")
        first = await page.text("#token-result pre")
        pasted = f"import('./page/session.js').then((m) => m.tokenIn('TOKEN={first}'))"
        assert await page.tell(pasted) == first
        await submit("Change", discover="c")
        await page.until_shows("discover: c")
        assert first not in await page.text()
        await submit("Change", report="d")
        await page.until_shows("report: d")
        await page.click("main button", "Change")
        await page.click("dialog [name=report_as_discover]")
        await page.click("dialog button", "Change")
        await page.until_gone("dialog")
        await submit("Rotate", days="1")
        second = await page.text("#token-result pre")
        await page.click("tr:has(.mark) button", "Remove")  # Only the replaced secret.
        await page.click("dialog button", "Remove")
        await page.until_gone("#tokens .mark")
        access = await read(api, "/access", bearer(second))
        assert (access["report"], access["read_keys"]) == (["c"], ["x, y"])
        assert (await api.get("/access", bearer(first))).status == 401
        assert await page.tell("document.documentElement.scrollWidth <= 360")

        await api.consensus.add_member("b", deadline_s=0)
        await submit("Remove")
        await page.write("<b>", into="input[name=search]")
        await page.until_shows("Not confirmed by b", "file of b", "No token matches")
        assert page.complaints == []
