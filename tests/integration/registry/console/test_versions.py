"""The versions of a service, their charts and their release, in a browser."""

import json

import pytest

from bench.launchers.browser import browsing
from registry.state.catalog.rules import SchemaOf
from tests.support.api.harness import Harness, running
from tests.support.api.noted_rounds import Called, note_round
from tests.support.api.tokens import TOKENS, by, gate_of

pytestmark = pytest.mark.browser

SHOP = "/services/shop"
CANARY = {"version": "<b>v2", "pct": 20}
V1, V2 = ("10.0.0.1:80", "v1"), ("10.0.0.2:80", "<b>v2")
# Before the page's next step reaches the registry, another client sends this request.
OVERTAKE = """{
    const send = fetch;
    window.fetch = async (url, options) => {
        if (options.method == 'POST') {
            window.fetch = send;
            await send(%r, { ...options, method: 'PUT', body: JSON.stringify(%s) });
        }
        return send(url, options);
    };
}"""


async def _release(harness: Harness) -> None:
    harness.consensus.elect_all()
    await harness.add("shop", 1, version="v1")
    await harness.add("shop", 2, version="<b>v2")
    assert (await harness.request("PUT", f"{SHOP}/canary", body=CANARY)).status == 200


async def test_a_worse_canary_shows_in_table_rows_and_charts_and_is_rolled_back():
    async with running() as harness, browsing(width=390, height=2500) as page:
        await _release(harness)
        await note_round(harness, "shop", Called(*V1, 800), Called(*V2, 200, 50))
        await page.open(f"{harness.url}/#{SHOP}")

        await page.until_has(".versions [data-level=bad]", "<b>v2", "25 %", "worse")
        await page.until_has("#state", "Version <b>v2 does worse")
        assert await page.has(".versions", "compared: failures", "cover the last")
        assert await page.has(".versions", "4xx answers were not judged")
        first = "li:first-child .instance[data-level=bad]"
        await page.until_has(first, "Version <b>v2", "25 % errors", "worse version")
        assert await page.has(".instance[data-level=ok]", "v1", "0 % errors")
        errors = "document.querySelector('.plot[aria-label^=Errors]')"
        await page.until(f"{errors}.ariaValueText.includes('<b>v2 25 %, v1 0 %')")
        assert await page.tell("document.documentElement.scrollWidth") == 390

        # A change of the policy that leaves the canary's share needs no second click.
        await page.click(".versions button", "Roll back")
        await page.until_has("dialog", "registry canary shop '<b>v2' --abort")
        assert await page.has("dialog", "They go to v1.")
        routes = (await harness.get(f"{SHOP}/policy")).json["routes"]
        other = {"routes": routes, "failover": ["shop-dr"]}
        await page.tell(OVERTAKE % (f"{SHOP}/policy", json.dumps(other)))
        await page.click("dialog button.main")
        await page.until_has(".versions", "<b>v2 was rolled back")
        await page.until_has(".policy", "All of the calls go to version v1", "shop-dr")
        assert len(page.complaints) == 1
        assert "412" in page.complaints[0]

        await page.click("[role=tab]", "Policy")
        await page.click(".policy button", "Reset to the default")
        await page.until_has("dialog", "This change ends a rollback")
        await page.press("Escape")

        first = (await harness.get(f"{SHOP}?version=v1")).json["instances"][0]
        await harness.request("DELETE", f"/deregister/{first['service_id']}")
        await page.until_has(".versions", "<b>v2 is retired, but still gets calls")


async def test_promoting_warns_of_too_few_calls_and_stops_at_another_step():
    async with running() as harness, browsing() as page:
        await _release(harness)
        await page.open(f"{harness.url}/#{SHOP}")
        await page.until_has(".versions [data-level=calm]", "v2", "too few calls")
        assert not await page.has(".versions [data-level=ok]")

        await page.click(".versions button", "Promote")
        await page.until_has("dialog [data-level=bad]", 'not "good"')
        step = json.dumps(CANARY | {"pct": 50})
        await page.tell(OVERTAKE % (f"{SHOP}/canary", step))
        await page.click("dialog button.main")
        await page.until_has("dialog", "Not done: the release has just changed")
        assert (await harness.get(f"{SHOP}/traffic")).json["canary"]["pct"] == 50


async def test_the_split_of_a_release_survives_the_editor_and_can_be_brought_back():
    async with running() as harness, browsing() as page:
        await _release(harness)
        before = (await harness.get(f"{SHOP}/policy")).json
        await page.open(f"{harness.url}/#{SHOP}?tab=policy")
        await page.click(".policy button", "Change the policy")
        assert await page.has(".policy", "is listed, the calls go to any inst")
        await page.write("shop-dr", into="#field-failover")
        await page.press("Enter")
        await page.click("dialog button.main")
        await page.until_has(".policy-changes li", "shop-dr")
        assert (await harness.get(f"{SHOP}/policy")).json["routes"] == before["routes"]

        await page.click(".policy-changes button", "Bring back")
        await page.click("dialog button.main")
        await page.until_has("#said", "has its earlier policy again")
        after = (await harness.get(f"{SHOP}/policy")).json
        assert (after["routes"], after["failover"]) == (before["routes"], [])
        assert page.complaints == []


async def test_bringing_back_an_earlier_step_does_not_claim_to_end_the_release():
    async with running() as harness, browsing() as page:
        await _release(harness)
        assert (
            await harness.request("PUT", f"{SHOP}/canary", body=CANARY | {"pct": 50})
        ).status == 200
        await page.open(f"{harness.url}/#{SHOP}?tab=policy")
        await page.click(".policy-changes button", "Bring back")
        await page.until_has("dialog .preview", "really go to")
        assert not await page.has("dialog", "This change ends")


async def test_a_token_without_the_right_cannot_release():
    async with running(gate=gate_of("ops", "shop")) as harness, browsing() as page:
        harness.consensus.elect_all()
        for port, version in enumerate(("v1", "<b>v2"), 80):
            one = {"name": "shop", "host": "10.0.0.1", "port": port, "version": version}
            await harness.request("POST", "/register", body=one, headers=by("ops"))
        await harness.request("PUT", f"{SHOP}/canary", body=CANARY, headers=by("ops"))
        await page.open(f"{harness.url}/#{SHOP}")
        await page.write(TOKENS["shop"][0], into="#token")
        await page.press("Enter")

        await page.until_has(".versions", "Promote", 'needs policy = ["shop"]')
        assert not await page.has(".versions button:enabled")


async def test_before_the_upgrade_is_finalized_the_page_has_none_of_this():
    async with running(schema=SchemaOf.releases - 1) as harness, browsing() as page:
        for number in (1, 2):
            await harness.add("shop", number, version=f"v{number}")
        await page.open(f"{harness.url}/#{SHOP}")
        await page.until("performance.getEntries().some(e => /traffic/.test(e.name))")
        await page.until_has(".policy", "no policy of its own")
        assert await page.has(".instance", "v2")
        assert not await page.has(".versions, .charts, main .refused")
