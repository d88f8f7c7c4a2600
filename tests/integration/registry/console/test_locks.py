"""Locks and the leader of a service, in a browser."""

import asyncio
from typing import Any

import pytest

from bench.launchers.browser import browsing
from tests.support.api.crowds import read, serving
from tests.support.api.harness import Harness
from tests.support.api.key_store import gate_with
from tests.support.api.tokens import TOKENS, by

pytestmark = pytest.mark.browser

MARKUP = "<img src=x> &#?%"


async def _take(api: Harness, name: str, **body: object) -> Any:
    answer = await api.request("PUT", f"/locks/{name}/me", body=body, headers=by("ops"))
    return answer.json["fence"]


async def test_an_administrator_breaks_only_the_grant_that_was_shown() -> None:
    async with serving() as api, browsing() as page:
        await api.add("shop")
        fence = await _take(api, "leader:shop", service_id="shop-1", holder=MARKUP)
        await page.open(f"{api.url}/#/services/shop")
        await page.until_shows(f"Leader: {MARKUP}", f"with the fence {fence}")

        await page.click("#leader button")
        await page.until_shows(f"which has the fence {fence}", "for up to 15 s")
        await api.request("DELETE", "/locks/leader:shop/me")
        await _take(api, "leader:shop", service_id="shop-1", holder="next")
        await page.click("dialog button", "Break the lock")
        await page.until_shows("Not done", "nothing was broken", "Leader: next")
        assert (await read(api, "/locks/leader:shop"))["state"] == "held"

        await page.click("dialog button", "Cancel")
        await page.click("#leader button")
        await page.click("dialog button", "Break the lock")
        await page.until_shows("but has no leader", "An administrator broke it")
        await page.click("#state button", "Dismiss")
        await page.until_shows("This ends the elections of shop")


async def test_a_narrow_token_browses_its_own_locks_and_cannot_break_them() -> None:
    async with (
        serving(gate=gate_with('lock = ["job-*"]')) as api,
        browsing(width=360, height=700) as page,
    ):
        await asyncio.gather(*(_take(api, f"job-{n:03}") for n in range(1_000)))
        await _take(api, "job-last", holder=MARKUP)
        await _take(api, "hidden", holder=MARKUP)
        await page.open(
            api.url.replace("//", f"//me:{TOKENS['guest'][0]}@") + "/#/locks"
        )

        await page.until_shows("job-999", "You see only", "Only an administrator")
        await page.click("a", "Next page")
        await page.until_shows("job-last")
        assert "job-999" not in await page.text()
        await page.write("job-05", into="input[name=search]")
        await page.until_shows("job-050")
        await page.write("<img", into="input[name=search]")
        await page.until_shows("job-last", MARKUP, "ops")
        assert "hidden" not in await page.text()
        assert not await page.has("#locks button")
        assert await page.tell("document.documentElement.scrollWidth <= 360")
        assert page.complaints == []


async def test_the_page_says_that_a_restored_cluster_grants_no_lock() -> None:
    async with serving() as api, browsing() as page:
        api.context.locks.begin_cluster_at(1)
        await page.open(api.url)

        await page.click("header a", "Locks")

        await page.until_shows("The cluster was restored", "No lock is held.")
