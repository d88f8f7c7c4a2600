"""The maintenance of a machine, in a browser."""

import pytest

from tests.support.api.harness import running
from tests.support.api.tokens import TOKENS, by, gate_of
from tests.support.machine.browser import browsing

pytestmark = pytest.mark.browser

FACTS = "document.querySelector('dialog .facts').innerText"
END = (
    "[...document.querySelectorAll('button')].find(b => /^End the m/.test(b.innerText))"
)


def _shows(text: str) -> str:
    return f"document.body.innerText.includes({text!r})"


async def test_a_team_begins_and_ends_its_own_maintenance_only() -> None:
    at = "/machines/10.0.0.1"
    async with running(gate=gate_of("shop", "ops")) as harness, browsing() as page:
        harness.consensus.elect_all()
        await harness.add("shop", 1, headers=by("ops"))
        await harness.add("billing", 1, port=81, headers=by("ops"))
        await page.open(f"{harness.url}/#{at}")
        await page.write(TOKENS["shop"][0], into="input")
        await page.press("Enter")

        await page.click("button", "Begin a maintenance …")
        await page.until(f"{FACTS}.includes('shop will have no healthy instance')")
        assert await page.tell(f"{FACTS}.includes('does not apply to billing')")
        await page.write("new <b>disk</b>", into="dialog input[name=reason]")
        await page.press("Enter")
        await page.until(_shows("10.0.0.1 is in maintenance with 1 instance."))
        await page.until(_shows("new <b>disk</b> (applies to shop"))

        await page.click("button", "End the maintenance …")
        await page.until(f"{FACTS}.includes('Instances of shop receive calls again')")
        await page.click("dialog button", "End the maintenance")
        await page.until(_shows("The maintenance of 10.0.0.1 has ended."))
        assert (await harness.get(at, by("ops"))).json["maintenance"] == []

        await harness.request("PUT", f"{at}/maintenance", headers=by("ops"))
        await page.until(f"{END}.disabled")
        assert await page.tell(_shows('needs register = ["*"]'))
