"""The maintenance of a machine, in a browser."""

import pytest

from bench.launchers.browser import browsing
from tests.support.api.harness import running
from tests.support.api.tokens import TOKENS, by, gate_of

pytestmark = pytest.mark.browser

FACTS = "dialog .facts"


async def test_a_team_begins_and_ends_its_own_maintenance_only() -> None:
    at = "/machines/10.0.0.1"
    async with running(gate=gate_of("shop", "ops")) as harness, browsing() as page:
        harness.consensus.elect_all()
        await harness.add("shop", 1, headers=by("ops"))
        await harness.add("billing", 1, port=81, headers=by("ops"))
        await page.open(f"{harness.url}/#{at}")
        await page.write(TOKENS["shop"][0], into="#token")
        await page.press("Enter")

        await page.click("button", "Begin a maintenance …")
        await page.until_shows("shop will have no healthy instance", within=FACTS)
        assert "does not apply to billing" in await page.text(FACTS)
        await page.write("new <b>disk</b>", into="dialog input[name=reason]")
        await page.press("Enter")
        await page.until_shows("10.0.0.1 is in maintenance with 1 instance.")
        await page.until_shows("new <b>disk</b> (applies to shop")

        await page.click("button", "End the maintenance …")
        await page.until_shows("Instances of shop receive calls again", within=FACTS)
        await page.click("dialog button", "End the maintenance")
        await page.until_shows("The maintenance of 10.0.0.1 has ended.")
        assert (await harness.get(at, by("ops"))).json["maintenance"] == []

        await harness.request("PUT", f"{at}/maintenance", headers=by("ops"))
        await page.until_has("button:disabled", "End the maintenance")
        assert 'needs register = ["*"]' in await page.text()
