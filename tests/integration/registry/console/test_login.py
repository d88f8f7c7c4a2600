"""The login of the console, in a browser."""

import pytest

from bench.launchers.browser import Page, browsing
from registry.http.access import token_file
from registry.http.access.gate import Gate
from registry.http.access.grants import Permission
from registry.http.access.token_file import read
from registry.state.catalog.tokens.entries import TokenEntry
from tests.support.api.harness import Harness, running
from tests.support.api.tokens import (
    BILLING,
    ENTRIES,
    SHOP,
    TOKENS,
    by,
    gate_of,
    set_in_cluster,
)

pytestmark = [pytest.mark.browser, pytest.mark.gate]

LIVE = "#live:text-is('live')"
ASKED = ".login #token"


def _other(page: Page) -> list[str]:
    """Return complaints, without those about the refusals that a test wants."""
    return [one for one in page.complaints if "401" not in one]


async def _catalog(harness: Harness) -> None:
    harness.consensus.elect_all()
    for one in (SHOP, BILLING):
        answer = await harness.request("POST", "/register", body=one, headers=by("ops"))
        assert answer.status == 200


async def test_a_token_for_keys_is_found_in_pasted_text() -> None:
    token, digest = token_file.mint(for_keys=True)
    gate = Gate(read(token_file.entry("ops", {}, admin=True) % digest))
    async with running(gate=gate) as harness, browsing() as page:
        await page.open(harness.url)
        await page.until_has(ASKED)
        await page.write(f"CONSUL_HTTP_TOKEN={token}", into="#token")
        await page.press("Enter")
        await page.until_has(LIVE)


async def test_the_login_tries_again_while_a_new_token_is_unconfirmed() -> None:
    token, digest = token_file.mint(for_cluster=True)

    async def catch_up_too_late(*, deadline_s: float) -> bool:
        entry = TokenEntry("new", digest, admin=True)
        await set_in_cluster(harness.context, "new", entry)
        return False

    async with running(gate=gate_of("ops")) as harness, browsing() as page:
        harness.consensus.catch_up = catch_up_too_late
        await page.open(harness.url)
        await page.write(token, into="#token")
        await page.press("Enter")
        await page.until_has(LIVE)


async def test_a_person_logs_in_sees_their_rights_and_logs_out() -> None:
    token = TOKENS["shop"][0]
    async with running(gate=gate_of("ops", "shop")) as harness, browsing() as page:
        await _catalog(harness)
        await page.open(f"{harness.url}/#/services/shop")
        await page.until_has(f"{ASKED}:focus")
        await page.write("wrong")
        await page.press("Enter")
        await page.until_shows("Not logged in: the registry does not know this token")
        await page.write("two words", into="#token")
        await page.press("Enter")
        await page.until_shows("Not logged in: a token cannot contain spaces")

        await page.write(f' "Authorization: Bearer {token}"\n', into="#token")
        await page.press("Enter")
        await page.until_has(LIVE)
        await page.until_shows("10.0.0.1:80")
        assert await page.tell("location.hash") == "#/services/shop"
        await page.click(".who a", "shop")
        await page.until_shows("You are logged in as shop")
        rights = (
            "[...document.querySelectorAll('[data-right] b')].map(b => b.innerText)"
        )
        assert await page.tell(rights) == [
            "all services",
            "shop, shop-*",
            "no service",
            "all services",
            "none",
            "none",
            "none",
        ]

        await page.click("button", "Log out")
        await page.until_has(ASKED)
        left = "JSON.stringify([{...sessionStorage}, {...localStorage}, location.href])"
        assert token not in await page.tell(left)
        assert "shop" not in await page.text()
        await page.back()
        await page.until("location.hash == '#/services/shop'")
        await page.until_has(ASKED)
        assert "10.0.0.1" not in await page.text()
        assert _other(page) == []


async def test_a_page_that_has_logged_out_asks_nothing_while_it_reloads() -> None:
    async def never_load(route) -> None:
        await route.fulfill(status=204)  # The browser then keeps the old page.

    async with running(gate=gate_of("ops")) as harness, browsing() as page:
        await _catalog(harness)
        await page.open(harness.url)
        await page.write(TOKENS["ops"][0], into="#token")
        await page.press("Enter")
        await page.until_has(LIVE)
        sent = []
        page.tab.on("request", lambda one: sent.append((one.url, one.headers)))
        await page.do(page.tab.route(f"{harness.url}/", never_load))

        await page.click("button", "Log out")

        await page.until_has("#freshness li")
        without = [one for one in sent if "x-registry-token" not in one[1]]
        assert [url for url, headers in without if "x-registry-page" in headers] == []
        await page.until_shows("you are logged out", within="#freshness")


async def test_a_removed_token_ends_the_view_and_says_why() -> None:
    gate = gate_of("ops", "shop")
    async with running(gate=gate) as harness, browsing() as page:
        await _catalog(harness)
        await page.open(f"{harness.url}/#/services")
        await page.write(TOKENS["shop"][0], into="#token")
        await page.press("Enter")
        await page.until_has(LIVE)

        gate.tokens = gate_of("ops").tokens

        await page.until_has(ASKED)
        await page.until_shows("it may have been removed")
        assert "billing" not in await page.text()
        await page.write(TOKENS["ops"][0], into="#token")
        await page.press("Enter")
        await page.until_has(LIVE)
        await page.until_shows("billing")
        assert "it may have been removed" not in await page.text()
        assert _other(page) == []


async def test_a_token_in_the_address_logs_in_until_one_logs_out() -> None:
    async with running(gate=gate_of("ops")) as harness, browsing() as page:
        await _catalog(harness)
        url = harness.url.replace("://", f"://me:{TOKENS['ops'][0]}@")
        await page.open(f"{url}/#/services")
        await page.until_has(LIVE)
        await page.until_shows("billing")
        assert page.complaints == []

        await page.click("button", "Log out")

        await page.until_has(ASKED)


async def test_a_token_with_a_limit_per_second_is_not_locked_out() -> None:
    entry = ENTRIES["shop"] % TOKENS["shop"][1] + "per_second = 2\n"
    ops = ENTRIES["ops"] % TOKENS["ops"][1]
    async with running(gate=Gate(read(ops + entry))) as harness, browsing() as page:
        await _catalog(harness)
        await page.open(f"{harness.url}/#/services")
        await page.write(TOKENS["shop"][0], into="#token")
        await page.press("Enter")

        await page.until_has(LIVE)
        await page.until_shows("billing")


async def test_a_team_sees_its_part_live_and_follows_its_rights() -> None:
    entry = ENTRIES["guest"].replace("cafe", "sho*") % TOKENS["guest"][1]
    ops = ENTRIES["ops"] % TOKENS["ops"][1]
    async with running(gate=Gate(read(ops + entry))) as harness, browsing() as page:
        await _catalog(harness)
        await page.open(f"{harness.url}/#/services")
        await page.write(TOKENS["guest"][0], into="#token")
        await page.press("Enter")
        await page.until_shows("only services that your token may see: sho*", "shop")
        await page.until_has(LIVE)

        new = {"name": "shoes", "host": "10.0.0.3", "port": 80}
        await harness.request("POST", "/register", body=new, headers=by("ops"))
        await page.until_shows("shoes")
        assert "billing" not in await page.text()

        harness.context.gate.tokens = read(ops + entry.replace("sho*", "bil*"))
        await page.until_shows("may see: bil*", "billing")
        assert "shop" not in await page.text()
        assert _other(page) == []


async def test_a_token_that_may_see_nothing_is_told_so() -> None:
    token, digest = TOKENS["shop"]
    only = (
        token_file.entry("shop", {Permission.REGISTER: ["shop"]}, admin=False) % digest
    )
    async with running(gate=Gate(read(only))) as harness, browsing() as page:
        await page.open(harness.url)
        await page.write(token, into="#token")
        await page.press("Enter")

        await page.until_shows("Your token may not see any service")
        await page.until("!/Loading|not connected/.test(document.body.innerText)")


async def test_a_token_that_only_reads_is_not_offered_to_register() -> None:
    async with running(gate=gate_of("guest")) as harness, browsing() as page:
        await page.open(f"{harness.url}/#/services")
        await page.write(TOKENS["guest"][0], into="#token")
        await page.press("Enter")

        await page.until_has(".title button:disabled")
