"""People log in at a real OpenID provider in Chromium."""

import pytest

from bench.launchers.browser import Page, browsing
from bench.launchers.waiting import wait_until
from tests.clients.sso_site import (
    ADMIN,
    ALICE,
    FAULTS,
    ended,
    person,
    printed_url,
)

# They run alone, as one of them needs the port of `registry login`.
pytestmark = [pytest.mark.browser, pytest.mark.gate, pytest.mark.realtime]

LIVE = "#live:text-is('live')"
REFRESH_TOKEN = "JSON.parse(sessionStorage['service-registry-login']).refreshToken"
FEW = ("--issuer", "company", "--group", "few", "--discover", "shop")


def _browsing():
    return browsing(ignore_https_errors=True)


async def _fill_in(page, name="alice"):
    await page.write(name, into="[name=login]")
    await page.write("any", into="[name=password]")
    await page.click("button[type=submit]")


async def _log_in(page, url):
    await page.open(url)
    await page.click("#issuers button", "Log in")
    await _fill_in(page)


async def _let_pass(page, seconds):
    await page.tell(f"Date.now = (now => () => now() + {seconds}e3)(Date.now); 0")


async def _next_tab(page, opening):
    async def opened():
        async with page.tab.context.expect_page() as expected:
            await opening(page.tab)
        return Page(await expected.value)

    return await page.do(opened(), "a new tab")


async def test_the_command_logs_in_through_the_browser(sso, tmp_path):
    opened, opener = tmp_path / "opened", tmp_path / "browser"
    opener.write_text(f'echo "$1" > {opened}.new; mv {opened}.new {opened}\n')
    async with _browsing() as page:
        with sso.start("login", BROWSER=f"sh {opener} %s") as process:
            url = printed_url(process)
            wait_until(opened.exists, "the browser")
            assert opened.read_text().strip() == url
            await page.open(url)
            await _fill_in(page)
            await page.until_shows("You can close this tab")
            assert ended(process).stdout == f"logged in as {ALICE}\n"


async def test_a_link_leads_through_the_login_to_its_page_in_each_tab(sso):
    refusals, place = sso.refusals(), "/?service=shop#/services/shop/shop"
    async with _browsing() as page:
        await _log_in(page, sso.urls[0] + place)
        await page.until_has(LIVE)
        assert page.tab.url == sso.urls[0] + place
        await page.until_has(".who", ALICE)
        await page.click("button", "Drain")
        await page.click("dialog button.main")
        await page.until_gone("dialog")
        assert f"drained: by {ALICE}" in sso.history()

        link = f"{sso.urls[0]}/#/services/billing/billing"
        script = f"open('{link}', '_blank', 'noopener')"
        tab = await _next_tab(page, lambda one: one.evaluate(script))
        await tab.until_has("button:disabled", "Drain")
        assert tab.tab.url == link
        cookies = await page.do(page.tab.context.cookies())
        assert all(one["name"].startswith("_") for one in cookies)  # the provider's
        assert "eyJ" not in await page.tell("JSON.stringify({...localStorage})")
        # With an opener, the tab gets a copy of sessionStorage, as a duplicate does.
        twin = await _next_tab(page, lambda one: one.evaluate(f"open('{link}'); 0"))
        await twin.until_has(LIVE)
        assert await twin.tell(REFRESH_TOKEN) != await page.tell(REFRESH_TOKEN)
        await twin.open(f"{sso.urls[0]}/docs")

        await page.click("button", "Log out")
        await page.until_has("#issuers")
        await tab.until_has("#issuers")
        await twin.back()
        await twin.until_has("#issuers")
        assert "eyJ" not in await tab.tell("JSON.stringify({...sessionStorage})")
    assert sso.refusals() == refusals


async def test_the_console_renews_a_login_until_the_person_leaves_the_group(sso):
    sso.admin("token", "create", "--name", "few", *FEW)
    sso.set(people={"alice": person("alice", "few", "team-shop")})
    refusals, token = sso.refusals(), "sessionStorage['service-registry-token']"
    async with _browsing() as page:
        await _log_in(page, f"{sso.urls[1]}/#/register")
        await page.write("typed", into="[name=name]")
        for name, seconds in (("in time", 400), ("after a sleep", 86_400)):
            sso.set(wrong_claims={"renewed": name})
            former = await page.tell(token)
            await _let_pass(page, seconds)
            await page.until(f"{token} != '{former}'", f"a renewal {name}")
        await page.until_has(LIVE)
        await page.until_gone("#partial")
        assert await page.tell("document.querySelector('[name=name]').value") == "typed"
        assert sso.refusals() == refusals

        sso.set(people={"alice": person("alice")})
        await _let_pass(page, 400)
        await page.until_shows("no claim 'groups'", within="#issuers")


async def test_an_expired_login_is_asked_for_again_and_the_form_stays(sso):
    sso.set(renews=False)
    async with _browsing() as page:
        await _log_in(page, f"{sso.urls[0]}/#/register")
        for field, text in {
            "name": "shop-new",
            "host": "10.0.0.2",
            "port": "80",
        }.items():
            await page.write(text, into=f"[name={field}]")
        await page.click("form.form button.main")
        await page.until_has("dialog", "Register it")
        await _let_pass(page, 600)
        await page.click("#expired button", "Not now")
        await page.click("dialog button", "Register it")
        await page.until_shows("Not done: your login has expired")

        await page.click("#expired button.main")
        await page.until_gone("#expired")
        await page.click("form.form button.main")
        await page.click("dialog button", "Register it")
        await page.until("location.hash.includes('shop-new')")
        await page.until_has(LIVE)
    assert sso.ask("/services/shop-new?consistent")["instances"]


async def test_a_token_can_be_pasted_while_the_issuer_is_down(sso):
    async with _browsing() as page:
        await _log_in(page, sso.urls[2])
        await page.until_has(LIVE)
        sso.set(is_down=True)
        script = f"open('{sso.urls[2]}', '_blank', 'noopener')"
        tab = await _next_tab(page, lambda one: one.evaluate(script))
        await tab.until_shows("cannot be reached", within="#issuers")
        await tab.write(ADMIN, into="#token")
        await tab.press("Enter")
        await tab.until_has(".who", "ops")


async def test_a_token_can_be_pasted_while_the_replica_lacks_the_issuers_keys(sso):
    problem = {"code": "keys_missing", "detail": "no keys"}

    async def refuse_people(route):
        if route.request.headers.get("x-registry-token", "").startswith("eyJ"):
            await route.fulfill(status=503, json=problem)
        else:
            await route.continue_()

    async with _browsing() as page:
        await page.do(page.tab.route("**/access", refuse_people))
        await _log_in(page, sso.urls[0])
        await page.until_shows("no keys")
        await page.write(ADMIN, into="#token")
        await page.press("Enter")
        await page.until_has(".who", "ops")


async def test_the_login_is_offered_although_the_replica_was_busy_at_first(sso):
    async def refuse(route):
        await route.fulfill(status=503, json={"code": "overloaded"})

    async with _browsing() as page:
        await page.do(page.tab.route("**/access/login", refuse, times=1))
        await page.open(sso.urls[0])
        await page.until_has("#issuers")


async def test_the_console_refuses_a_wrong_token_or_state(sso):
    async with _browsing() as page:
        sso.set(has_wrong_key=True)
        await _log_in(page, sso.urls[0])
        await page.until_shows("signature is wrong", within="#issuers")
        for changes, text in FAULTS.values():
            sso.set(**changes)
            await page.click("#issuers button")
            await page.until(f"/{text}/.test(issuers.innerText)", text)

        await page.open(f"{sso.urls[0]}/?code=foreign&state=foreign")
        await page.until_shows("wrong state", within="#issuers")


async def test_a_name_stays_text(sso):
    name = '<img src=x> "\\\x1b[2J\u202e\ud800'
    shown = r'company~<img src=x> "\\x1b[2J\u202e\ud800'
    sso.set(
        people={
            "alice": person("", "team-shop", "staff") | {"preferred_username": name}
        }
    )
    async with _browsing() as page:
        await _log_in(page, sso.urls[0])
        await page.until_has(".who", shown)
        assert not await page.has("img")

    assert sso.log_in().stdout == f"logged in as {shown}\n"
    assert sso.run("drain", "shop").returncode == 0
    assert sso.set_policy("weighted").returncode == 0
    assert shown in sso.admin("history", "shop")
    assert shown in sso.admin("audit")
