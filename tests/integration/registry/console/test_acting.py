"""What a person does to instances in the page: drains, breakers, deregistrations."""

import pytest

from bench.launchers.browser import ALIAS, Page, browsing
from registry.model import BreakerState, ServiceName
from registry.state.catalog.commands import SetBreaker
from tests.support.api.harness import Harness, running
from tests.support.api.tokens import TOKENS, gate_of

pytestmark = [pytest.mark.browser, pytest.mark.gate]

FACTS = "dialog .facts"
LAST = "This is the last healthy instance of shop: calls to it will fail."


async def _status(harness: Harness, service_id: str) -> dict[str, object]:
    return (await harness.get(f"/instances/{service_id}")).json


async def _open(harness: Harness, page: Page, service_id: str = "shop-1") -> None:
    await page.open(f"{harness.url}/#/services/shop/{service_id}")


async def test_drain_says_who_takes_the_calls_and_can_be_ended() -> None:
    async with running() as harness, browsing() as page:
        harness.consensus.elect_all()
        for number in (1, 2, 3):
            await harness.add("shop", number)
        await _open(harness, page)

        await page.click("button", "Drain …")
        await page.until_shows("The other 2 healthy instances of shop", within=FACTS)
        await page.write("new <b>disk</b>", into="dialog input[name=reason]")
        await page.do(page.tab.locator("dialog select").select_option("3600"))
        await page.press("Enter")

        await page.until_shows("10.0.0.1:80 is drained.")
        drain = (await _status(harness, "shop-1"))["drain"]
        assert (drain["reason"], drain["limit_seconds"]) == ("new <b>disk</b>", 3600)
        await page.until_shows("This instance is not listed")

        await page.click("button", "End the drain …")
        await page.until_shows("receives calls to shop again", within=FACTS)
        await page.click("dialog button", "End the drain")
        await page.until_shows("This instance is listed")
        assert (await _status(harness, "shop-1"))["drain"] is None
        assert page.complaints == []


async def test_a_dialog_follows_what_changes_and_does_not_let_it_slip() -> None:
    async with running() as harness, browsing() as page:
        harness.consensus.elect_all()
        for number in (1, 2):
            await harness.add("shop", number)
        await _open(harness, page)
        await page.click("button", "Drain …")
        await page.until_shows("Only one healthy instance of shop", within=FACTS)

        await harness.request("POST", "/heartbeat/shop-2", body={"status": "unhealthy"})
        # The click comes at the moment when the text changes.
        submit = "document.querySelector('dialog button.main').click()"
        facts = f"document.querySelector({FACTS!r}).innerText"
        await page.until(f"{facts}.includes({LAST!r}) && ({submit}, true)")
        await page.until_shows("Not done: the consequences have just changed")
        assert "Changed since you opened this" in await page.text(FACTS)
        assert (await _status(harness, "shop-1"))["drain"] is None

        again = "document.querySelector('dialog button.main')?.click()"
        done = "document.body.innerText.includes('10.0.0.1:80 is drained.')"
        await page.until(f"({again}, {done})")
        assert (await _status(harness, "shop-1"))["status"] == "draining"


async def test_deregistering_warns_of_a_process_that_still_runs() -> None:
    async with running() as harness, browsing() as page:
        await harness.add("shop", 1)
        await _open(harness, page)
        await page.click("button", "Deregister …")
        await page.until_shows(LAST, within=FACTS)
        await page.until_shows("it will register again")
        await page.press("Escape")
        await page.until_gone("dialog")
        assert (await _status(harness, "shop-1"))["status"] == "healthy"

        await page.click("button", "Deregister …")
        await page.click("dialog button.grave")
        await page.until_shows("shop-1 is deregistered.")
        await page.until_shows("it must register again")
        assert (await _status(harness, "shop-1"))["status"] == "gone"


async def test_an_address_of_two_processes_stays_until_the_last_one_leaves() -> None:
    async with running() as harness, browsing() as page:
        await harness.add("shop", 1)
        second = {"name": "shop", "host": "10.0.0.1", "port": 80, "service_id": "new"}
        await harness.register(second)
        await _open(harness, page)
        await page.click("button", "Deregister …")
        await page.until_shows("1 other process has registered the same", within=FACTS)

        await harness.request("DELETE", "/deregister/new")
        await page.until_shows(LAST, within=FACTS)


async def test_callers_get_failing_instances_once_the_last_good_one_is_drained() -> (
    None
):
    async with running() as harness, browsing() as page:
        harness.consensus.elect_all()
        for number in (1, 2):
            await harness.add("shop", number)
        command = SetBreaker(
            key=(ServiceName("shop"), "10.0.0.2", 80),
            generation=(await _status(harness, "shop-2"))["generation"],
            epoch=0,
            state=BreakerState.OPEN,
            cause="5 errors in a row",
            at_ms=harness.cases.clock.wall_ms(),
        )
        await harness.cases.propose(command)
        await _open(harness, page)
        await page.click("button", "Drain …")
        await page.until_shows(
            "All other instances are ejected because calls", within=FACTS
        )
        await page.click("dialog button.main")
        await page.until_shows("10.0.0.1:80 is drained.")

        listed = (await harness.get("/services/shop")).json["instances"]
        assert [one["service_id"] for one in listed] == ["shop-2"]


async def test_a_dialog_knows_what_the_policy_does_without_the_last_instance() -> None:
    async with running() as harness, browsing() as page:
        harness.consensus.elect_all()
        await harness.add("shop", 1)
        await harness.add("shop-dr", 2, port=81)
        policy = {"failover": ["shop-dr"]}
        await harness.request("PUT", "/services/shop/policy", body=policy)
        await _open(harness, page)
        await page.click("button", "Drain …")
        await page.until_shows("follow policies fail over, to shop-dr", within=FACTS)
        await page.click("dialog button.main")
        await page.until_shows("10.0.0.1:80 is drained.")

        assert (await harness.get("/services/shop")).json["instances"] == []
        assert (await harness.get("/route/shop")).json["service"] == "shop-dr"


async def test_breaker_is_forced_open_with_a_limit_and_reset() -> None:
    async with running() as harness, browsing() as page:
        harness.consensus.elect_all()
        for number in (1, 2):
            await harness.add("shop", number)
        await _open(harness, page)
        await page.click("button", "Force open …")
        await page.write("bad build", into="dialog input[name=reason]")
        await page.click("dialog button.main")

        await page.until_shows("an operator has ejected the instance.")
        (breaker,) = (await harness.get("/breakers?service=shop")).json["breakers"]
        assert breaker["state"] == "forced_open"
        assert breaker["limit_ms"] == 3_600_000
        await page.until_shows("forced open: bad build")

        await page.click("button", "Reset …")
        await page.until_shows("receives calls again immediately", within=FACTS)
        await page.click("dialog button.main")
        await page.until_shows("Closed: the instance receives calls")
        assert (await harness.get("/breakers")).json["breakers"] == []


async def test_link_with_the_former_word_finds_ejected_instances() -> None:
    async with running() as harness, browsing() as page:
        harness.consensus.elect_all()
        for number in (1, 2):
            await harness.add("shop", number)
        await _open(harness, page)
        await page.click("button", "Force open …")
        await page.write("bad build", into="dialog input[name=reason]")
        await page.click("dialog button.main")
        await page.until_shows("an operator has ejected the instance.")

        await page.tell("location.hash = '#/services?status=cut%20off'")

        await page.until_has(".row", "shop", "1/2")


async def test_draining_a_host_names_the_services_that_lose_their_last_one() -> None:
    async with running() as harness, browsing() as page:
        harness.consensus.elect_all()
        for number in (1, 2):
            await harness.add("shop", number)
        await harness.add("billing", 1, port=81)
        await _open(harness, page)
        await page.click("button", "Drain the host …")
        await page.until_shows("billing will have no healthy instance", within=FACTS)
        await page.click("dialog button.main")

        await page.until_shows("2 instances on 10.0.0.1 are drained.")
        assert (await _status(harness, "billing-1"))["status"] == "draining"
        assert (await _status(harness, "shop-2"))["status"] == "healthy"
        await page.click("button", "End the host's drains …")
        await page.click("dialog button.main")
        await page.until_shows("2 drains on 10.0.0.1 ended.")
        assert (await _status(harness, "billing-1"))["status"] == "healthy"


async def test_what_the_token_does_not_permit_is_not_offered() -> None:
    async with running(gate=gate_of("shop", "ops")) as harness, browsing() as page:
        body = {"name": "billing", "host": "10.0.0.1", "port": 80, "service_id": "b"}
        by_ops = {"Authorization": f"Bearer {TOKENS['ops'][0]}"}
        await harness.request("POST", "/register", body=body, headers=by_ops)
        await page.open(f"{harness.url}/health")
        token = f"'service-registry-token', {TOKENS['shop'][0]!r}"
        await page.tell(f"sessionStorage.setItem({token})")
        await page.open(f"{harness.url}/#/services/billing/b")

        await page.until_shows("Deregister …")
        buttons = "[...document.querySelectorAll('.actions button')]"
        assert await page.tell(f"{buttons}.every(button => button.disabled)")
        assert 'it needs register = ["billing"]' in await page.text()
        assert "it needs admin = true" in await page.text()


async def test_the_back_button_takes_a_dialog_away_with_its_view() -> None:
    async with running() as harness, browsing() as page:
        await harness.add("shop", 1)
        await page.open(f"{harness.url}/#/services/shop")
        await page.click(".row.instance")
        await page.click("button", "Drain …")
        await page.until_has("dialog[open]")

        await page.back()

        await page.until_gone("dialog")
        await page.until("document.activeElement.textContent == 'shop'")


async def test_without_tokens_the_page_only_reads_under_another_name() -> None:
    async with running() as harness, browsing() as page:
        await harness.add("shop", 1)
        await page.open(f"http://{ALIAS}:{harness.port}/#/services")
        await page.until_shows("Read-only", "1/1")
        assert await page.tell("document.querySelector('.title button').disabled")

        await page.tell("location.hash = '#/access'")
        await page.until_shows("This page cannot change anything")
        assert "You may do everything" not in await page.text()
