"""The forms of the console, in a browser: registrations and policies."""

import json
import shlex

import pytest

from bench.launchers.browser import Page, browsing
from registry.routing.policies.document import full
from registry.state.catalog.policies.policy import DEFAULT
from tests.support.api.harness import Harness, running
from tests.support.api.tokens import SHOP, TOKENS, by, gate_of

pytestmark = pytest.mark.browser

REGISTER = "#/register"
LIVE = "#live:text-is('live')"


def _at(field: str, text: str) -> str:
    """Return whether a field says what is wrong with it, and has the focus."""
    focused = f"document.activeElement.id == 'field-{field}'"
    told = f"document.getElementById('field-{field}-trouble')?.innerText"
    return f"{focused} && {told}?.includes({text!r})"


async def _instances(harness: Harness, name: str) -> list[dict[str, object]]:
    answer = await harness.get(f"/services/{name}?status=all")
    found = answer.json["instances"]
    assert isinstance(found, list)
    return found


async def test_a_person_registers_an_instance() -> None:
    async with running() as harness, browsing() as page:
        harness.consensus.elect_all()
        await harness.register(SHOP)
        await page.open(f"{harness.url}/#/services")
        await page.click("button", "Register an instance")
        await page.until("document.activeElement.id == 'field-name'")
        await page.write("sho")
        names = (
            "[...document.querySelectorAll('#known-names option')].map(o => o.value)"
        )
        await page.until(f"{names} == 'shop'")
        await page.write("shop", into="#field-name")
        await page.click("#field-host")
        for letter in "http://10.0.0.2:9000/":
            await page.write(letter)
        await page.press("Tab")
        await page.until("document.getElementById('field-port').value == '9000'")
        await page.until_shows("The instance expires after 5 minutes")
        await page.write("99999", into="#field-port")
        await page.press("Enter")
        await page.click("dialog button", "Register it")
        await page.until(_at("port", "must be from 1 to 65535"))

        await page.write("9000", into="#field-port")
        assert "must be from" not in await page.text()
        await page.click("summary", "More")
        await page.write("a=it's $HOME `x`\nb", into="#field-metadata")
        await page.click("button.main", "Register")
        await page.until(_at("metadata", 'KEY=VALUE, one per line, not "b"'))
        await page.write("a=it's $HOME `x`\nb=\u202e", into="#field-metadata")
        await page.write("web, blue", into="#field-tags")
        line = await page.tell("document.querySelector('.copyable pre').innerText")
        assert "\\u202e" in line
        command, *_, url, data, body = shlex.split(line)
        assert (command, url, data) == ("curl", f"{harness.url}/register", "-d")

        await page.press("Enter")
        await page.until_shows("This address receives calls to shop immediately")
        assert len(await _instances(harness, "shop")) == 1
        await page.click("dialog button", "Register it")

        await page.until("location.hash.startsWith('#/services/shop/')")
        await page.until_shows("10.0.0.2:9000")
        new = next(i for i in await _instances(harness, "shop") if i["port"] == 9000)
        sent = json.loads(body)
        assert sent["metadata"] == {"a": "it's $HOME `x`", "b": "\u202e"}
        assert sent.pop("name") == "shop"
        assert new == new | sent
        refused = [one for one in page.complaints if "400" not in one]
        assert refused == []


async def test_a_form_says_what_a_registration_replaces() -> None:
    async with running() as harness, browsing() as page:
        harness.consensus.elect_all()
        await harness.register(SHOP)
        await page.open(f"{harness.url}/{REGISTER}?name=shop&service_id=shop-1")
        await page.until_has(LIVE)
        await page.write("10.0.0.2", into="#field-host")
        await page.write("80", into="#field-port")
        await page.press("Enter")
        await page.until_shows("shop-1 is registered at 10.0.0.1:80 now.")
        await page.press("Escape")
        await page.until_gone("dialog")
        await page.until("document.activeElement.id == 'field-port'")
        assert [one["host"] for one in await _instances(harness, "shop")] == [
            "10.0.0.1"
        ]

        await page.press("Enter")
        await page.click("dialog button", "Register it")

        await page.until("location.hash == '#/services/shop/shop-1'")
        await page.until_shows("shop is registered at 10.0.0.2:80")
        assert [one["host"] for one in await _instances(harness, "shop")] == [
            "10.0.0.2"
        ]
        assert page.complaints == []


async def _log_in(page: Page, url: str, name: str) -> None:
    await page.open(url)
    await page.write(TOKENS[name][0], into="#token")
    await page.press("Enter")
    await page.until_has(LIVE)


async def test_a_form_says_which_services_a_token_may_not_register() -> None:
    async with running(gate=gate_of("ops", "shop")) as harness, browsing() as page:
        await harness.request("POST", "/register", body=SHOP, headers=by("ops"))
        await _log_in(page, f"{harness.url}/{REGISTER}?name=billing", "shop")

        await page.until_shows('it needs register = ["billing"]')
        assert await page.tell("document.querySelector('.form .main').disabled")
        await page.write("shop-2", into="#field-name")
        await page.until("!document.querySelector('.form .main').disabled")


POLICY = "/services/shop/policy"
JSON = "#field-json"


async def test_a_person_changes_a_policy() -> None:
    async with running() as harness, browsing() as page:
        harness.consensus.elect_all()
        for number, version in enumerate(("1", "2")):
            one = {"service_id": f"s{version}", "port": 80 + number, "version": version}
            await harness.register(SHOP | one)
        await page.open(f"{harness.url}/#/services/shop?tab=policy")
        await page.until_shows("This service has no policy of its own. By default:")
        defaults = "import('./page/policytext.js').then(m => m.DEFAULTS)"
        assert await page.tell(defaults) == full(DEFAULT)

        await page.click("button", "Change the policy")
        await page.write("2", into="#field-trial")
        await page.write("V1", into="#field-trial-others")
        await page.until_shows("No instance has version V1")
        assert "1\t50 %\t0 %\n2\t50 %\t100 %" in await page.text()
        assert "those calls fail" not in await page.text()
        await page.write("1", into="#field-trial-others")
        await page.until_shows("1\t50 %\t90 %\n2\t50 %\t10 %")
        await page.until_shows("10 % of the calls go to version 2.")
        await page.write("0.5", into="[id='field-breaker.open_ms']")
        await page.write("x", into="[id='field-breaker.failure_rate_pct']")
        await page.press("Enter")
        await page.click("dialog button", "Change it")
        await page.until_shows("breaker.open_ms must be")
        await page.until_shows("breaker.failure_rate_pct must be")
        await page.write("9000", into="[id='field-breaker.open_ms']")
        await page.write("40", into="[id='field-breaker.failure_rate_pct']")

        theirs = {"breaker": {"open_ms": 7000}, "failover": ["shop-dr"]}
        await page.press("Enter")
        await harness.request("PUT", POLICY, body=theirs)
        await page.click("dialog button", "Change it")
        await page.until_shows("Somebody else has changed this policy")
        await page.until_shows("You both changed breaker.open_ms.")
        assert (await harness.get(POLICY)).json["failover"] == ["shop-dr"]
        await page.click("button", "Put my changes on top of theirs")
        await page.click(".editor button.main", "Change the policy")
        await page.click("dialog button", "Change it")
        # As soon as it offers another change, the page shows what was saved.
        await page.until_has(".policy > .actions :enabled")
        assert "is tried again after 9 s" in await page.text()

        policy = (await harness.get(POLICY)).json
        breaker, split = policy["breaker"], policy["routes"][0]["split"]
        assert policy["failover"] == ["shop-dr"]
        assert (breaker["open_ms"], breaker["failure_rate_pct"]) == (9000, 40)
        assert split == [
            {"subset": {"version": "1"}, "pct": 90},
            {"subset": {"version": "2"}, "pct": 10},
        ]

        await page.click("button", "Reset to the default")
        await page.click("dialog button", "Reset to the default")
        await page.until_shows("This service has no policy of its own.")
        assert (await harness.get(POLICY)).json["default"] is True
        expected = ("400", "412")
        assert [c for c in page.complaints if not any(e in c for e in expected)] == []


async def test_a_policy_can_be_written_as_json() -> None:
    async with running() as harness, browsing() as page:
        harness.consensus.elect_all()
        await harness.register(SHOP)
        await page.open(f"{harness.url}/#/services/shop?tab=policy")
        await page.click("button", "Change the policy")
        await page.click("summary", "Everything as JSON")
        await page.write("{", into=JSON)
        await page.until_shows("This is not valid JSON")
        assert await page.tell("document.querySelector('.editor .main').disabled")
        typed = '{"balancing": {"policy": "weighted"}, "explicit": ["retry"]}'
        await page.write(typed, into=JSON)
        await page.write("1500", into="#field-timeout_ms")
        await page.until_shows("Each try waits up to 1.5 s")
        await page.write("1200", into="#field-may_wait_ms")
        await page.until_shows("A call may wait 1.2 s")
        await page.until_shows("in proportion to its weight")
        chosen = "document.getElementById('field-balancing.policy').value"
        assert await page.tell(chosen) == "weighted"
        await page.click(".editor button.main", "Change the policy")
        await page.click("dialog button", "Change it")
        await page.until_shows("has its own policy, set")

        stored = (await harness.get(POLICY)).json
        assert (stored["explicit"], stored["timeout_ms"]) == (["retry"], 1_500)
        assert stored["may_wait_ms"] == 1_200
        assert stored["balancing"] == full(DEFAULT)["balancing"] | {
            "policy": "weighted"
        }
        assert page.complaints == []
