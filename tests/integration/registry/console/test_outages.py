"""Outages on the overview, the sorted lists and the machines, in a browser."""

import pytest

from bench.launchers.browser import browsing
from registry.http.access.gate import Gate
from registry.http.access.token_file import read
from tests.support.api.harness import Harness, running
from tests.support.api.noted_callers import note_callers
from tests.support.api.tokens import ENTRIES, TOKENS, by

pytestmark = pytest.mark.browser

ORDER = "[...document.querySelectorAll('.row b')].map(b => b.textContent)"
FIRST_ROW = ".row >> nth=0"
# From now on, `window.states(send)` answers the page's requests for states.
INTERCEPT = """{
    const send = fetch;
    window.fetch = (url, options) => url.pathname == '/states' && window.states
        ? window.states(() => send(url, options)) : send(url, options);
}"""


async def _crash(harness: Harness, service_id: str) -> None:
    path = f"/deregister/{service_id}?crashed=exit+code+3"
    assert (await harness.request("DELETE", path, headers=by("ops"))).status == 200


async def test_a_down_service_comes_first_until_it_returns_or_is_dismissed() -> None:
    async with running() as harness, browsing() as page:
        for name in ("api", "checkout"):
            await harness.add(name, headers=by("ops"))
        await _crash(harness, "checkout-1")
        await note_callers(harness, [("<i>shop", "checkout"), ("mail", "chekout")])
        await page.open(harness.url)
        await page.until_has("#down", "crashed: exit code 3). Called by <i>shop.")
        await page.until_has("#unknown-names", "typo for checkout. Called by mail.")
        await page.until_has("#summary", "1 service is down")
        await page.until("document.title.includes('checkout is down')")

        await page.click("nav a", "Services")
        await page.until(f"{ORDER} == 'checkout,chekout,api'")
        await page.write("checko", into="#search")
        await page.until(f"{ORDER} == 'checkout'")
        await page.until_has(FIRST_ROW, "down for")
        await page.tell("location.hash = '#/services?zone=eu-2'")
        await page.until_has(".unmatched", "Down: checkout.")

        await page.click("nav a", "Overview")
        await harness.add("checkout", 2, headers=by("ops"))
        await page.until_has("body", "All 2 services are healthy")
        await _crash(harness, "checkout-2")
        await page.click("#down button")
        await page.click("dialog button", "Dismiss")
        await page.until_has("body", "The only service is healthy")
        await page.until("document.title == 'service-registry'")
        assert page.complaints == []


async def test_the_overview_gives_no_comfort_without_a_current_answer() -> None:
    async with running() as harness, browsing() as page:
        await harness.add("shop", headers=by("ops"))
        await page.open(harness.url)
        await page.until_has("body", "The only service is healthy")
        await page.tell(INTERCEPT)
        await page.tell("""window.held = []; window.states = (send) => send().then(
            (answer) => new Promise((done) => held.push(() => done(answer))))""")
        await page.until("held.length == 1")

        await _crash(harness, "shop-1")
        await page.until_has("body", "Checking whether a service is down")
        # An answer from before the crash proves nothing.
        await page.tell("held[0]()")
        await page.until("held.length == 2")
        await harness.add("api", headers=by("ops"))
        await page.until_has("#summary", "1 listed")
        assert await page.has("body", "Checking whether a service is down")

        await harness.request("DELETE", "/deregister/api-1")
        await page.tell("window.states = null; held[1]()")
        await page.until_has("body", "1 service is down", "0 instances")
        assert not await page.has("body", "Register the first service")


async def test_a_token_for_a_pattern_sees_its_own_outages_only() -> None:
    guest = ENTRIES["guest"].replace("cafe", "sho*") % TOKENS["guest"][1]
    gate = Gate(read(ENTRIES["ops"] % TOKENS["ops"][1] + guest))
    async with running(gate=gate) as harness, browsing() as page:
        for name in ("shop", "billing"):
            await harness.add(name, headers=by("ops"))
            await _crash(harness, f"{name}-1")
        await note_callers(harness, [("shop-ui", "shop"), ("billing", "shop")])
        await page.open(harness.url.replace("://", f"://me:{TOKENS['guest'][0]}@"))

        await page.until_has("body", "1 service is down")
        await page.until_has("#down", "shop")
        assert await page.tell("document.querySelector('#down button').disabled")
        assert await page.has("body", "shop-ui and 1 that your token may not see.")
        assert not await page.has("body", "billing")
        assert page.complaints == []


async def test_the_list_sorts_by_keyboard_and_finds_metadata() -> None:
    async with running() as harness, browsing() as page:
        await harness.add("api", headers=by("ops"))
        await harness.add(
            "mail", version="1.10", metadata={"owner": "Post"}, headers=by("ops")
        )
        await harness.add("shop", version="1.9", tags=["blue"], headers=by("ops"))
        await page.open(f"{harness.url}/#/services?sort=-name")
        await page.until(f"{ORDER} == 'shop,mail,api'")
        assert await page.has(FIRST_ROW, "Versions 1.9Tags blueSource API")

        await page.focus("[aria-label$=Versions]")
        await page.press("Enter")
        await page.until("document.activeElement.dataset.order == 'ascending'")
        assert await page.tell(ORDER) == ["shop", "mail", "api"]
        await page.press("Enter")
        await page.until(f"{ORDER} == 'mail,shop,api'")

        await page.write("owner=post", into="#search")
        await page.until(f"{ORDER} == 'mail'")
        await page.click("button", "Clear the filter")
        await page.until("location.hash == '#/services?sort=-version'")
        assert page.complaints == []


async def test_machines_show_unhealthy_and_lost_instances_and_maintenance() -> None:
    async with running() as harness, browsing() as page:
        for host in (1, 2, 10, 9):
            await harness.add("shop", host, zone=f"eu-{host}", headers=by("ops"))
        for number in range(10):
            await harness.add(
                f"job-{number}", 7, port=8000 + number, zone="us", headers=by("ops")
            )
            await _crash(harness, f"job-{number}-7")
        await harness.request("POST", "/heartbeat/shop-2", body={"status": "unhealthy"})
        reason = {"reason": "new kernel"}
        await harness.request("PUT", "/machines/10.0.0.1/maintenance", body=reason)
        await page.open(harness.url)
        await page.until_has("#failures", "10 of 11")
        await page.click("#failures a")
        await page.until_has("body", "10 instances crashed or expired")
        assert await page.has("[aria-label=Machine]", "job-8, job-9Zoneus")

        await page.click("nav a", "Machines")
        await page.until(f"{ORDER} == '10.0.0.7,10.0.0.2,10.0.0.1,10.0.0.9,10.0.0.10'")
        assert await page.has(FIRST_ROW, "Lost 10Zone usServices job-0")
        await page.write("kernel", into="[name=find]")
        await page.until(f"{ORDER} == '10.0.0.1'")
        await page.click(".row", "in maintenance")
        await page.until_has("[aria-label=Machine]", "new kernel")
        await page.click(".row", "shop")
        await page.until("location.hash == '#/services/shop/shop-1'")
