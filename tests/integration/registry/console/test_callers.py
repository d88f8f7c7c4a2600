"""Who calls whom, in a browser: the map, the page of a service, and the dialogs."""

import pytest

from bench.launchers.browser import browsing
from registry.state.catalog.rules import SchemaOf
from tests.support.api.harness import Harness, running
from tests.support.api.noted_callers import note_callers, note_traffic

pytestmark = pytest.mark.browser

PLACES = "[...document.querySelectorAll('.map-node')].map(e => e.style.cssText)"
NODES = "[...document.querySelectorAll('.map-node')].map(e => e.title).sort()"
WIDTHS = """[...document.querySelectorAll('.map-drawing path')]
    .map(e => parseFloat(getComputedStyle(e).strokeWidth))"""
HAS_LIBRARY = "performance.getEntries().some(e => e.name.endsWith('dagre.js'))"


async def _crash(harness: Harness, name: str) -> None:
    path = f"/deregister/{name}?crashed=exit+code+3"
    assert (await harness.request("DELETE", path)).status == 200


async def test_the_map_marks_problems_in_place_and_follows_the_keyboard() -> None:
    async with running() as harness, browsing() as page:
        await harness.add("shop", port=80, service_id="shop")
        await harness.add("db", port=81, service_id="db")
        await page.open(f"{harness.url}/#/map")
        await page.until_has("main", "No callers seen", "X-Registry-Caller")
        await page.click("nav a", "Services")
        assert not await page.tell(HAS_LIBRARY)

        callers = ("<b>web", "10.0.9.1", "10.0.9.2", "shop", "db")
        await note_callers(harness, [(caller, "shop") for caller in callers])
        await note_callers(harness, [("shop", "db"), ("<b>web", "shpo")])
        await page.click("nav a", "Map")
        await page.until_has(".map-node", "Unnamed", "2 addresses")
        assert await page.has(".map-node", "shpo", "unknown name")
        assert await page.has(".map-node", "<b>web", "calls shop, shpo")

        await page.focus(".map-node[title=db]")
        traced = "document.querySelectorAll('.map-node:not(.faded)')"
        await page.until(f"[...{traced}].map(e => e.title).sort() == 'db,shop'")
        places = await page.tell(PLACES)
        await _crash(harness, "db")
        await page.until_has(".map-node[data-level=bad]", "db", "down")
        assert await page.tell(PLACES) == places
        await page.press("Enter")
        await page.until_has(".map-node[aria-current]", "db", "down")
        assert page.complaints == []


async def test_a_large_map_shows_a_service_that_is_down() -> None:
    async with running() as harness, browsing() as page:
        await harness.add("db", port=80, service_id="db")
        await harness.add("shop", port=81, service_id="shop")
        await note_callers(harness, [(f"job-{n}", "db") for n in range(100)])
        await note_callers(harness, [("shop", "db"), ("web", "shop")])
        await _crash(harness, "shop")
        await page.open(f"{harness.url}/#/map")
        await page.until_has(".map-node[data-level=bad]", "shop", "down")

        await page.click(".map-node[title=db]")
        await page.until_has(".map-frame", "101 callers", "shop", "93 more")
        await page.write("SHO", into=".map-chooser input")
        await page.press("Enter")
        await page.until_has(".map-node[aria-current]", "shop")
        assert page.complaints == []


async def test_the_map_draws_busy_arrows_wider() -> None:
    async with running() as harness, browsing() as page:
        await harness.add("shop")
        rates = {"cron": 0, "mail": 20, "web": 500}
        await note_callers(harness, [(caller, "shop") for caller in rates])
        for caller in ("mail", "web"):
            rate = rates[caller]
            await note_traffic(
                harness, caller, "shop", per_second=rate, error_ratio=0, median_ms=1
            )
        for place, title in (("map", "Map"), ("map/shop", "Neighbours")):
            await page.open(f"{harness.url}/#/{place}")
            await page.until_has("main", title, "wider: more calls, up to 500/s")

            cron, mail, web = await page.tell(WIDTHS)
            assert cron + 0.5 < mail < web / 2, place


async def test_the_map_forgets_dismissed_services_unless_callers_still_ask() -> None:
    async with running() as harness, browsing() as page:
        for name in ("db", "old", "wanted"):
            await harness.add(name)
        await note_callers(harness, [("web", "old"), ("web", "db")], ago_s=70)
        await note_callers(harness, [("old", "db"), ("web", "wanted")])
        await page.open(f"{harness.url}/#/map")
        await page.until(f"{NODES} == 'db,old,wanted,web'")

        for name in ("old", "wanted"):
            await _crash(harness, f"{name}-1")
            answer = await harness.request("POST", f"/services/{name}/dismiss")
            assert answer.status == 200
        await page.until(f"{NODES} == 'db,wanted,web'")

        await page.open(f"{harness.url}/?service=db#/map")  # This loads the page again.
        await page.until(f"location.search && {NODES} == 'db,wanted,web'")
        await page.click("#dismissed a", "Show")
        await page.until(f"{NODES} == 'db,old,wanted,web'")
        for name, drawn in (("db", "db,web"), ("web", "db,wanted,web")):
            await page.tell(f"location.hash = '#/map/{name}'")
            await page.until(f"{NODES} == {drawn!r}")

        await note_callers(harness, [("web", "old")])
        await page.tell("location.hash = '#/map'")
        await page.until(f"{NODES} == 'db,old,wanted,web'")
        assert page.complaints == []


async def test_a_service_and_its_dialogs_name_the_callers() -> None:
    async with running() as harness, browsing() as page:
        await harness.add("shop", port=80, service_id="shop")
        await harness.add("db", port=81, service_id="db")
        pairs = [("<b>web", "shop"), ("shop", "db"), ("mail", "shopp")]
        await note_callers(harness, pairs)
        await note_traffic(
            harness, "<b>web", "shop", per_second=20, error_ratio=0.1, median_ms=1
        )
        await page.open(f"{harness.url}/#/services/shop/shop")
        for button, text in (
            ("Drain …", "shop: <b>web."),
            ("Deregister …", "shop: <b>web."),
            ("Drain the host", "db: shop."),
        ):
            await page.click("button", button)
            await page.until_has("dialog", f"Affected callers of {text}")
            await page.click("dialog button", "Cancel")

        await _crash(harness, "shop")
        await page.open(f"{harness.url}/#/services/shopp")
        await page.until_has("[aria-label='Unknown name']", "mail")
        assert not await page.has("main", "registry register")
        await page.click("[aria-label='Unknown name'] a", "shop")
        await page.until_has("#state[data-level=bad]", "exit code 3", "<b>web")
        await page.until_has("tr", "<b>web", "itself", "20/s", "10 %", "3 ms")
        await page.until_has("[aria-label='What it calls']", "db", "healthy")
        await page.click("button", "Dismiss …")
        await page.click("dialog button.main")
        await page.until_has("#state", "has accepted the outage")
        assert page.complaints == []


async def test_during_an_upgrade_callers_are_unknown_and_a_drain_works() -> None:
    async with running(schema=SchemaOf.outages - 1) as harness, browsing() as page:
        await harness.add("shop", port=80, service_id="shop")
        for address in ("map", "services/shop"):
            await page.open(f"{harness.url}/#/{address}")
            await page.until_has("main p", "not known", "upgrade is finalized")
        await page.click("nav a", "Overview")
        await page.until_has("#summary", "unknown whether a service is down")
        await page.back()
        await page.click(".row.instance")
        await page.click("button", "Drain …")
        await page.until_has("dialog", "callers of shop: not known")
        await page.click("dialog button.main")
        await page.until_has("#said", "is drained")


async def test_given_up_calls_show_beside_the_errors() -> None:
    async with running() as harness, browsing() as page:
        await harness.add("shop", host="10.0.0.1", port=80, service_id="shop")
        await note_callers(harness, [("web", "shop")])
        sent = {"service": "shop", "instance": "shop", "ok": 20, "hung": 20}
        headers = {"X-Registry-Caller": "web"}
        await harness.request("POST", "/report", body=sent, headers=headers)
        await harness.context.traffic.report()
        await harness.context.reports._counter.report()

        await page.open(f"{harness.url}/#/services")
        await page.until_has("main", "Given up", "50 %")
        await page.open(f"{harness.url}/#/services/shop")
        await page.until_has("#state", "50 % of the reported calls fail or hang (most")
        await page.until_has(".reported", "Given up by callers", "50 %")
        await page.until_has(".row.instance", "50 %")
        await page.until_has(".charts", "Given up")
        await page.until_has("tr", "web", "50 %")
        await page.click("a", "Show on the map")
        await page.until_has(".map-figures", "50 % given up")
        assert page.complaints == []


async def test_failing_calls_are_named_and_nothing_beside_them_is_green() -> None:
    async with running() as harness, browsing() as page:
        await harness.add("shop", host="10.0.0.1", port=80, service_id="shop")
        await harness.add("web", port=81)
        await note_callers(harness, [("web", "shop")])
        # So few calls leave the service healthy.
        sent = {
            "service": "shop",
            "instance": "shop",
            "outcome": "error",
            "status": 500,
        }
        headers = {"X-Registry-Caller": "web"}
        await harness.request("POST", "/report", body=sent, headers=headers)
        await harness.context.traffic.report()
        await harness.context.reports._counter.report()

        for place, selector, *texts in (
            ("services/shop", "#failing-calls", "100 %", "most often: status 500"),
            ("services/shop", ".instance[data-level=bad]", "100 % of its calls failed"),
            ("services/shop?tab=calls", "[aria-label=Callers] tr", "status 500"),
            ("services/shop/shop", ".title [data-level=bad]", "listed"),
            ("map", ".map-figures", "100 % errors", "status 500"),
            ("map/shop", ".map-node[aria-current]", "healthy", "status 500"),
        ):
            await page.open(f"{harness.url}/#/{place}")
            await page.until_has(selector, *texts)
            await page.until_gone("main [data-level=ok]:is(.title *, .map-node)")
        await page.open(f"{harness.url}/#/services/web?tab=calls")
        await page.until_has(
            "[aria-label='What it calls'] [data-level=calm]", "healthy"
        )
        await page.open(f"{harness.url}/#/machines/10.0.0.1")
        await page.until_has(".row[data-level=calm]", "shop", "listed")
        await page.open(f"{harness.url}/#/services")
        await page.until_has(".row:has(.mark[data-level=calm])", "shop", "100 %")
        assert page.complaints == []
