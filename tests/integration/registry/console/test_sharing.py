"""Registrations that share an address, and bodies of failed checks, in a browser."""

import pytest

from bench.launchers.browser import browsing
from tests.support.api.crowds import DB, SLOW, fail, separate, serving

pytestmark = pytest.mark.browser

MARKUP = '{"db": "pool exhausted"} <img src=x onerror=alert(1)>'


async def test_an_instance_behind_another_shows_its_own_state_and_body() -> None:
    async with serving() as harness, browsing() as page:
        await separate(harness, "pg-master", checks=(DB, SLOW), tags=("master",))
        await separate(
            harness, "pg-replica", annotations=(("consul.id", "pg replica"),)
        )
        await fail(harness, "pg-master", MARKUP)
        await page.open(f"{harness.url}/#/services/pg")

        await page.until_shows("client's id pg replica")
        await page.click(".sharing a", "pg-master")

        await page.until_shows(MARKUP)
        await page.until_shows("because another instance there is healthy")
        await page.until_shows("Every 0.5 s, timeout 30 s. Unhealthy after 10")
        await page.until_shows("healthy again after 4 passes")
        await page.until_shows("pg-replica 10.0.0.5:5432 healthy")
        mark = "document.querySelector('.title .mark').textContent"
        assert await page.tell(mark) == "unhealthy"
        assert await page.tell("document.querySelectorAll('main img').length") == 0


async def test_many_come_in_pages_and_the_search_finds_a_clients_id() -> None:
    async with serving() as harness, browsing() as page:
        await separate(harness, "a", annotations=(("consul.id", "my target"),))
        await separate(harness, *(f"t-{number:04}" for number in range(1_009)))
        await page.open(f"{harness.url}/#/services/pg")

        await page.until_shows("1 to 1,000 of 1,010 registrations")
        await page.click(".sharing button", "Next")
        await page.until_shows("1,001 to 1,010 of 1,010 registrations")

        await page.tell("location.hash = '#/services?text=my+target'")
        await page.until_shows("my target names 1 instance")


async def test_the_filter_and_the_history_tell_roles_at_one_address_apart() -> None:
    async with serving() as harness, browsing() as page:
        for role in ("master", "replica"):
            await separate(harness, f"pg-{role}", tags=(role,))
        await separate(harness, "other", name="cache")
        await page.open(f"{harness.url}/#/services?tag=master")

        await page.until_shows("1 of 2 services")
        await page.click("a.row", "pg")
        await page.click("[role=tab]", "History")
        await page.until_shows("pg-master · registered")
