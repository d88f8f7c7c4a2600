"""The views of one service and of one instance, in a browser."""

import re

import pytest

from bench.launchers.browser import browsing
from registry.model import CheckState
from registry.state.catalog.causes import cause_texts
from registry.state.catalog.causes.cause_wording import cause_text, in_the_past
from tests.support.api.harness import Harness, running
from tests.support.api.named_checks import register, report
from tests.support.api.tokens import TOKENS, gate_of

pytestmark = pytest.mark.browser

MARKUP = "<img src=x onerror=alert(1)>"
ROWS = "[...document.querySelectorAll('.row.instance b')].map(b => b.textContent)"
HISTORY = "[...document.querySelectorAll('.history li')].map(l => l.textContent)"


async def _report(harness: Harness, service_id: str, note: str) -> None:
    report = {"status": "unhealthy", "note": note}
    answer = await harness.request("POST", f"/heartbeat/{service_id}", body=report)
    assert answer.status == 200


def _lists(*numbers: int) -> str:
    wanted = [f"10.0.0.{number}:80" for number in numbers]
    return f"JSON.stringify({ROWS}) == JSON.stringify({wanted})"


async def test_problems_come_first_and_the_filter_stands_in_the_address() -> None:
    # A row outside the window has no text, and explanations push the rows down.
    async with running() as harness, browsing(height=2000) as page:
        for number in (10, 9, 2):
            zone = "eu-1" if number < 10 else "eu-2"
            await harness.add("shop", number, zone=zone, version="1.4.2", weight=7)
        await page.open(f"{harness.url}/#/services/shop?zone=eu-1")
        await page.until(_lists(2, 9))

        await page.click(".filters button", "Clear")
        await page.until(_lists(2, 9, 10))
        await _report(harness, "shop-9", MARKUP)
        await page.until(_lists(9, 2, 10))
        await page.until_shows(MARKUP)
        await page.until_shows("1 instance is unhealthy")
        told = ("10.0.0.9:80", "unhealthy", "eu-1", "1.4.2", "7")
        await page.until_shows(*told, within=".row.instance")

        await page.write("0.10", into="input[name=text]")
        await page.until(_lists(10))
        assert "text=0.10" in await page.tell("location.hash")

        await page.click(".row.instance")
        await page.until("location.hash == '#/services/shop/shop-10'")
        await page.until_shows("This instance is listed")
        await page.until("document.title == 'shop-10 · shop · service-registry'")
        await page.back()
        await page.until(_lists(10))
        await page.until("document.title == 'shop · service-registry'")
        assert page.complaints == []


async def test_history_is_whole_after_a_reload_and_grows_by_itself() -> None:
    async with running() as harness, browsing() as page:
        await harness.add("shop", 1)
        await harness.add("shop", 2)
        await page.open(f"{harness.url}/#/services/shop")
        await page.until(f"{HISTORY}.length == 2")

        await _report(harness, "shop-1", "disk full")
        await page.until(f"{HISTORY}.length == 3")
        assert "disk full" in await page.tell(f"{HISTORY}[0]")

        await page.do(page.tab.reload())
        await page.until(f"{HISTORY}.length == 3")
        assert await page.tell(f"new Set({HISTORY}).size") == 3
        assert page.complaints == []


async def test_history_names_each_change_of_the_policy_once() -> None:
    async with running() as harness, browsing() as page:
        harness.consensus.elect_all()
        await harness.add("shop", 1)
        for other in ("shop-dr", "shop-eu"):
            policy = {"failover": [other]}
            await harness.request("PUT", "/services/shop/policy", body=policy)
        await harness.request("DELETE", "/services/shop/policy")

        for view in ("#/", "#/services/shop"):
            await page.open(f"{harness.url}/{view}")
            await page.until(f"{HISTORY}.length == 4")
            lines = "\n".join(await page.tell(HISTORY))
            changes = re.findall("policy (set|replaced|removed|default)", lines)
            assert changes == ["removed", "replaced", "set"]


async def test_stored_causes_are_reworded_but_a_services_own_text_is_not() -> None:
    async with running() as harness, browsing() as page:
        await harness.add("shop", 1)
        await harness.add("shop", 2, service_id="shop-1")
        await _report(harness, "shop-1", cause_texts.ELSEWHERE)
        await page.open(f"{harness.url}/#/services/shop?tab=history")

        await page.until_shows("its id was registered again with another address")
        assert cause_texts.ELSEWHERE in await page.tell(f"{HISTORY}[0]")
        for stored in (
            cause_texts.ALL_EXPIRED,
            cause_texts.DISPLACED,
            cause_texts.SPELLINGS_MERGED,
            cause_texts.CHECK_PASSED,
            cause_texts.respelled("fd00::a"),
            cause_texts.expired(30, has_check=False),
        ):
            worded = f"import('./page/words.js').then(m => m.causeText({stored!r}))"
            assert await page.tell(worded) != stored
        for stored, past in {
            "drained: new disk": "it was drained: new disk",
            "drained: machine m: maintenance": (
                "it was drained while machine m was in maintenance"
            ),
        }.items():
            call = f"m => m.lastChangeText({{cause: {stored!r}}})"
            shown = await page.tell(f"import('./page/problems.js').then({call})")
            assert shown == f"Last change: {past}."
            assert in_the_past(cause_text(stored)) == past


async def test_a_name_without_instances_is_explained_until_one_registers() -> None:
    async with running() as harness, browsing() as page:
        await harness.add("shop", 1)
        await page.open(f"{harness.url}/#/services/shopp")
        await page.until_shows("No instance of shopp is registered now")
        await page.click(".findings a", "shop")
        await page.until(_lists(1))

        await harness.request("DELETE", "/deregister/shop-1")
        await page.until_shows("idle: none listed")
        await page.until(f"{HISTORY}[0]?.includes('deregistered')")
        assert "registry register shop HOST PORT" in await page.text()

        await harness.add("shop", 2)
        await page.until(_lists(2))

        # The name comes from a link that anybody can make.
        await page.open(f"{harness.url}/#/services/x%3Brm%20-rf")
        await page.until_shows("not a valid service name")
        assert "registry register" not in await page.text()


async def test_a_service_that_the_token_may_not_see_says_so() -> None:
    async with running(gate=gate_of("guest")) as harness, browsing() as page:
        await page.open(f"{harness.url}/health")
        token = f"'service-registry-token', {TOKENS['guest'][0]!r}"
        await page.tell(f"sessionStorage.setItem({token})")
        await page.open(f"{harness.url}/?service=cafe#/services/shop")

        await page.until_shows("Your token may not see this service")
        assert 'discover = ["shop"]' in await page.text()


async def test_a_page_of_one_service_leads_to_the_others() -> None:
    async with running() as harness, browsing() as page:
        await harness.add("shop", 1)
        await page.open(f"{harness.url}/?service=cafe#/services/shop")
        await page.click("main a", "Load only shop")
        await page.until(_lists(1))

        await page.open(f"{harness.url}/?service=cafe#/services/shop/shop-1")
        await page.click("main a", "Load only shop")
        await page.until_shows("This instance is listed")


async def test_only_the_registered_address_becomes_a_link() -> None:
    metadata = {"scheme": "https", "url": "javascript:alert(1)", "owner": MARKUP}
    async with running() as harness, browsing() as page:
        await harness.add("shop", 1, metadata=metadata)
        await page.open(f"{harness.url}/#/services/shop/shop-1")
        await page.until_shows("javascript:alert(1)")

        await page.until_has("main a[target]")
        links = "[...document.querySelectorAll('main a')].map(a => a.href)"
        outside = [
            url for url in await page.tell(links) if not url.startswith(harness.url)
        ]
        assert outside == ["https://10.0.0.1:80/"]
        rel = "document.querySelector('main a[target]').rel"
        assert await page.tell(rel) == "noreferrer noopener"
        assert await page.tell("document.images.length") == 0

        await harness.add("shop", 2, host="fd00::7", metadata={"secure": True})
        await page.open(f"{harness.url}/#/services/shop/shop-2")
        await page.until_shows("Open https://[fd00::7]:80/")
        await harness.add("shop", 4, metadata={"SSL": True})
        await page.open(f"{harness.url}/#/services/shop/shop-4")
        await page.until_shows("Open https://10.0.0.4:80/")
        # Browsers take the host 1234 for the address 0.0.4.210.
        await harness.add("shop", 3, host="1234", health_endpoint="/up")
        await page.open(f"{harness.url}/#/services/shop/shop-3")
        await page.until_shows("GET /up must return 2xx")
        assert not await page.has("main a[target]")


async def test_an_instance_is_shown_with_its_end_and_its_successor() -> None:
    async with running() as harness, browsing(width=390, height=900) as page:
        long = {"host": f"{'h' * 60}.{'h' * 60}", "zone": "z" * 100}
        await harness.add("shop", 9, metadata={"k" * 99: "v" * 999}, **long)
        await page.open(f"{harness.url}/#/services/shop/shop-9")
        await page.until_shows("z" * 100)
        assert await page.tell("document.documentElement.scrollWidth") == 390

        await harness.add("shop", 1, health_endpoint="/up", tags=["blue"])
        await page.open(f"{harness.url}/#/services/shop/shop-1")
        await page.until_shows("GET /up must return 2xx; every 30 s")
        assert "blue" in await page.text()

        await harness.add("shop", 1, service_id="shop-1b")
        await page.until_shows("2 processes have registered this address")
        await page.until_shows("shop-1b 10.0.0.1:80")
        await harness.request("DELETE", "/deregister/shop-1")
        await page.until_shows("it must register again")
        await page.click("main a", "shop-1b")
        await page.until("location.hash == '#/services/shop/shop-1b'")

        await page.open(f"{harness.url}/#/services/shop/never")
        await page.until_shows("No instance has the id never")


async def test_ten_thousand_instances_stay_smooth() -> None:
    async with running() as harness, browsing() as page:
        for number in range(10_000):
            await harness.cases.register("shop", 1 + number)
        await page.open(f"{harness.url}/#/services/shop")
        await page.until_shows("10,000 instances")
        assert await page.tell(f"{ROWS}.length") < 100

        await page.tell("document.querySelector('.table').scrollTo(0, 1e6)")
        await page.until(f"{ROWS}.includes('10.0.0.1:10000')")
        await page.write(":9999", into="input[name=text]")
        await page.until(f"{ROWS} == '10.0.0.1:9999'")
        assert page.complaints == []


async def test_a_screen_reader_hears_what_each_value_of_a_row_is() -> None:
    async with running() as harness, browsing(width=1200, height=800) as page:
        await harness.add("shop", 1, zone="eu", version="2")
        await page.open(f"{harness.url}/#/services/shop")
        await page.until("document.querySelectorAll('.row time').length == 2")

        # Playwright would compute the names itself. A screen reader gets Chromium's.
        session = await page.do(page.tab.context.new_cdp_session(page.tab))
        nodes = (await page.do(session.send("Accessibility.getFullAXTree")))["nodes"]

        names = [node.get("name", {}).get("value", "") for node in nodes]
        (row,) = [name for name in names if name.startswith("10.0.0.1:80 listed")]
        assert re.search(r"Since \d.* Zone eu Version 2 Weight 1 Heartbeat \d", row)


async def test_an_instance_has_a_link_unless_it_names_another_protocol() -> None:
    async with running() as harness, browsing() as page:
        await harness.add("shop", 1)
        await harness.add("shop", 2, metadata={"protocol": "postgres"})
        await harness.add("shop", 3, check={"kind": "tcp"})
        await page.open(f"{harness.url}/#/services/shop/shop-1")
        await page.until_shows("Open http://10.0.0.1/")

        for number in (2, 3):
            await page.open(f"{harness.url}/#/services/shop/shop-{number}")
            await page.until_shows(f"10.0.0.{number}:80", "Drain …")
            assert not await page.has("main a[target]")


async def test_named_checks_are_shown_as_text() -> None:
    async with running() as harness, browsing() as page:
        await register(harness, port=0)
        await report(harness, CheckState.FAILING, MARKUP)
        await page.open(f"{harness.url}/#/services/shop/shop-1")
        await page.until_shows("TTL check")
        facts = "document.querySelector('[aria-label=Registration]').innerText"
        told = await page.tell(facts)

        assert MARKUP in told
        assert not re.search("heartbeat|never expires", told)
        assert await page.tell("document.querySelectorAll('.title a').length") == 0
        assert page.complaints == []


async def test_a_link_with_the_wrong_service_leads_to_the_right_one() -> None:
    async with running() as harness, browsing() as page:
        await harness.add("shop", 1)
        await page.open(f"{harness.url}/#/services/cafe/shop-1")

        await page.until_shows("This instance is listed")
        assert await page.tell("location.hash") == "#/services/shop/shop-1"


async def test_no_column_is_cut_off_in_half_a_window() -> None:
    async with running() as harness, browsing(width=720, height=800) as page:
        await harness.add("shop", 1, zone="eu", version="2")
        await page.open(f"{harness.url}/#/services/shop")
        await page.until(_lists(1))

        row = "document.querySelector('.row')"
        assert await page.tell(f"{row}.scrollWidth <= {row}.clientWidth")
        assert await page.tell("document.documentElement.scrollWidth") <= 720
