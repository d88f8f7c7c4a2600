"""The console shows the state that the registry gives a service, in a browser."""

import json

import pytest

from bench.launchers.browser import browsing
from tests.support.api.noted_callers import note_callers, note_traffic
from tests.support.api.outages import bed

pytestmark = pytest.mark.browser

MARKUP = "<img src=x onerror=alert(1)>"
RUNBOOK = "https://wiki.example/checkout"
GREEN = "main [data-level=ok]:not(#cluster, .instance, .mark)"
# Counts the page's requests for states. `window.answer(send)` may answer them.
INTERCEPT = """{
    const send = fetch;
    window.asked = 0;
    window.fetch = (url, options) => {
        if (!/states?$/.test(url.pathname)) return send(url, options);
        asked += 1;
        return (window.answer ?? ((go) => go()))(() => send(url, options));
    };
}"""
STATES = "import('./page/states.js').then(({ states }) => %s)"


def _hide(*, hidden: bool) -> str:
    return f"""Object.defineProperty(
        document, 'hidden', {{ value: {json.dumps(hidden)}, configurable: true }});
        document.dispatchEvent(new Event('visibilitychange'))"""


async def test_a_lost_instance_degrades_its_service_in_each_view():
    async with bed() as at, browsing() as page:
        await at.start("shop", "10.0.0.2")
        await at.crash("shop")
        await note_callers(at.api, [("web", "shop")])
        await page.open(at.api.url)
        await page.until_has("#degraded", "shop for", "1 listed", "is lost", "by web")
        assert await page.has("#summary", "1 service is degraded")

        await page.click("header a", "1 degraded")
        await page.until_has(".row[data-level=warn]", "degraded", "1/2")
        assert await page.has(".row [title^='1 listed, 1 lost']", "1/2")
        await page.click("nav a", "Map")
        await page.until_has(".map-node[data-level=warn]", "shop", "degraded")
        await page.tell("location.hash = '#/services/shop'")
        await page.until_has(".title [data-level=warn]", "degraded for", ": 1 listed")

        await page.click("#state button", "Dismiss")
        await page.until_has("dialog", "forgets the lost instances")
        await page.click("dialog button.main")
        await page.until_has(".title [data-level=ok]", "healthy: 1 listed")
        assert page.complaints == []


async def test_each_fact_of_a_problem_is_said_once():
    facts = ("1 listed", "of 4 expected", "lost", "code 3", "by heartbeat", "by web")
    async with bed() as at, browsing() as page:
        await at.start("shop", "10.0.0.2", metadata={"registry-expect": 4})
        sick = await at.start("shop", "10.0.0.3")
        await at.send("POST", f"/heartbeat/{sick}", {"status": "unhealthy"})
        for _ in range(3):
            await at.crash("shop")
        await note_callers(at.api, [("web", "shop")])
        await page.open(at.api.url)
        await page.until_has("#degraded")
        overview = await page.text("#degraded")
        await page.click("#degraded a", "shop")
        await page.until_has("#state", "by web")
        await page.until_has(".findings", "10.0.0.3:80", "see its log")
        boxes = [await page.text(one) for one in (".title", "#state", ".findings")]

        for text in (overview.lower(), " ".join(boxes).replace(sick, "")):
            for fact in (*facts, "shop", "degraded"):
                assert text.count(fact) == 1, (fact, text)

        for address in ("machines/10.0.0.3", f"services/shop/{sick}"):
            await page.tell(f"location.hash = '#/{address}'")
            await page.until_has("main", "10.0.0.3", "Drain", "see its log")
            await page.until_gone(".findings", "by heartbeat")


async def test_crashes_calls_and_policies_are_problems_of_listed_services():
    async with bed() as at, browsing() as page:
        contact = {"owner": "team-pay", "runbook": RUNBOOK}
        for _ in range(3):
            await at.crash("checkout", metadata=contact)
        await at.start("checkout", metadata=contact)
        hostile = {"owner": MARKUP, "runbook": "javascript:alert(1)"}
        await at.start("search", "10.0.0.2", version="v2", metadata=hostile)
        policy = {"routes": [{"subset": {"version": "v1"}}]}
        await at.send("PUT", "/services/search/policy", policy)
        await at.start("shop", "10.0.0.3")
        await note_callers(at.api, [("web", "shop")])
        await note_traffic(
            at.api, "web", "shop", per_second=10, error_ratio=0.06, median_ms=1
        )
        await page.open(at.api.url)

        await page.until_has("#down li", "It keeps crashing", "team-pay", "Dismiss")
        assert await page.has("#down li", "to version v1", *hostile.values())
        assert not await page.has("#down li", "search", "Dismiss")
        failing = ("6 % of the reported calls fail", "Called by web")
        assert await page.has("#degraded li", *failing)
        links = "[...document.querySelectorAll('.contact a')].map(a => a.href)"
        assert await page.tell(links) == [RUNBOOK]
        assert await page.tell("document.images.length") == 0
        await page.until("document.title.includes('2 services are down')")

        await page.click("#down a", "checkout")
        await page.until_has("#state", "keeps crashing", "Try:", "team-pay", RUNBOOK)
        assert page.complaints == []


async def test_many_outages_get_one_line_and_leave_room_for_the_rest():
    async with bed() as at, browsing(width=390, height=800) as page:
        for port in range(1, 61):
            await at.crash(f"job-{port}", port=port)
        await page.open(at.api.url)

        await page.until_has("h1 + #together", "60 services went down within one")
        assert await page.has("#together", "and 57 more", "the host 10.0.0.1")
        assert not await page.has("#together", "Z (")
        assert await page.tell("document.querySelectorAll('#down li').length") == 5
        assert await page.has("#down .others", "and 5 more")
        assert await page.tell("document.documentElement.scrollWidth") <= 390

        # The focus stays on a service that moves in the list, also in older browsers.
        await page.tell("delete Element.prototype.moveBefore")
        await page.tell("document.querySelectorAll('#down button')[4].focus()")
        focused = await page.tell("document.activeElement.ariaLabel")
        names = "[...document.querySelectorAll('#down li b')].map(b => b.textContent)"
        *_, last = await page.tell(names)
        await note_callers(at.api, [("web", last)])
        await page.tell(STATES % "states.refresh()")
        await page.until(f"{names}[0] == {last!r}")
        assert await page.tell("document.activeElement.ariaLabel") == focused


async def test_no_service_is_called_healthy_if_the_problems_are_cut():
    async with bed() as at, browsing() as page:
        await at.start("api")
        for port in (1, 2):
            await at.crash(f"job-{port}", port=port)
        await page.open(f"{at.api.url}/#/services")
        await page.until_has(".row[data-level=ok]", "api", "healthy")

        fewer = "(states.question.path = 'states?limit=1', states.refresh())"
        await page.tell(STATES % fewer)

        await page.until_has("#gap", "1 of them are left out")
        assert await page.has(".row[data-level=calm]", "api", "unknown")
        assert await page.has("header", "2 down")


async def test_an_idle_service_names_the_maintenance():
    async with bed() as at, browsing() as page:
        service_id = await at.start("db")
        await at.send("PUT", "/machines/10.0.0.1/maintenance", {"reason": "new disk"})
        # Links with the former word still find drained instances.
        await page.open(f"{at.api.url}/#/services?status=draining")
        await page.until_has(".row[data-level=calm]", "idle", "0/1", "new disk")

        await at.send("DELETE", f"/deregister/{service_id}?crashed=killed")
        await page.tell("location.hash = '#/services/db'")

        await page.until_has("#state", "no outage", "was in maintenance: new disk")
        await page.until_gone(".instance")
        assert not await page.has("main", "calls to it fail")
        assert await page.tell("document.title") == "db · service-registry"


async def test_an_expectation_is_set_and_removed_with_the_keyboard():
    async with bed() as at, browsing() as page:
        await at.start("shop", metadata={"registry-expect": 1})
        await page.open(f"{at.api.url}/#/services/shop")
        await page.until_has(".expectation", "Expected: 1 instance", "its metadata")

        await page.focus(".expectation button")
        await page.press("Enter")
        await page.write("3", into="dialog input")
        await page.press("Enter")
        await page.until_has("#state", "1 listed of 3 expected")
        assert await page.tell("document.activeElement.textContent") == "Expect …"

        await page.click("button", "Remove the expectation")
        await page.click("dialog button.main")
        await page.until_has(".title", "healthy: 1 listed of 1 expected")
        assert page.complaints == []


async def test_without_an_answer_each_state_is_unknown():
    async with bed() as at, browsing() as page:
        await at.start("shop")
        await at.crash("checkout", "10.0.0.2")
        await note_callers(at.api, [("web", "shop")])
        await page.open(at.api.url)
        await page.until_has("#down[data-level=bad]", "checkout")

        await page.tell(INTERCEPT)
        await page.tell("window.answer = async () => new Response('', {status: 404})")
        await page.tell(STATES % "states.refresh()")

        await page.until_has("#summary", "is unknown", "an older version")
        assert await page.has("#down[data-level=calm]", "Last known as down")
        assert await page.has("header", "states unknown")
        for address, *shown in (
            ("services", ".row", "shop", "unknown"),
            ("map", ".map-node", "shop", "unknown"),
            ("services/shop", "main", "state unknown", "an older version"),
        ):
            await page.tell(f"location.hash = '#/{address}'")
            await page.until_has(*shown)
            assert not await page.has(GREEN), address


async def test_a_hidden_tab_asks_for_no_states_and_still_shows_an_outage():
    icon = "document.querySelector('link[rel=icon]').href"
    async with bed() as at, browsing() as page:
        service_id = await at.start("shop")
        await page.open(at.api.url)
        await page.until_has("#summary", "The only service is healthy")
        plain = await page.tell(icon)
        await page.tell(f"{INTERCEPT}; {_hide(hidden=True)}")

        await at.send("DELETE", f"/deregister/{service_id}?crashed=killed")
        await page.until("document.title.includes('shop is down')")
        assert await page.tell(icon) != plain
        assert await page.tell("asked") == 0

        # An hour later, the old answer is not shown while the new one is on its way.
        await page.tell("""{
            const now = Date.now;
            Date.now = () => now() + 3_600_000;
            window.answer = (send) => new Promise((done) => { window.go = done; })
                .then(send);
        }""")
        await page.tell(_hide(hidden=False))
        await page.until("window.go")
        await page.until_has("#summary", "is unknown")
        await page.tell("go()")
        await page.until_has("#summary", "1 service is down")


async def test_slow_answers_are_asked_for_less_often():
    # Each answer seems to take 200 ms. The test notes the pauses, and skips them.
    pauses = """import('./page/answer.js').then(({ Question }) => new Promise(done => {
        let now = 0;
        const pauses = [], send = fetch;
        performance.now = () => now;
        window.fetch = (url, options) => {
            if (url.search == '?limit=7') now += 200;
            return send(url, options);
        };
        const options = { isCostly: true };
        const question = new Question('states?limit=7', 3000, () => {}, options);
        question.wait = (ms) => pauses.push(ms) < 3 ? question.ask() : done(pauses);
        question.ask();
    }))"""
    async with bed() as at, browsing() as page:
        await page.open(at.api.url)

        assert await page.tell(pauses) == [3_000, 3_000, 6_000]
