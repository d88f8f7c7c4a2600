"""People log in at a real OpenID provider, in Chromium and with `registry login`."""

import json
import re
import stat
import time
from contextlib import ExitStack

import pytest
from msgspec.structs import replace

from bench.launchers.browser import Page, browsing
from bench.launchers.cluster import process_cluster
from bench.launchers.http import ask
from bench.launchers.waiting import wait_until
from registry.commands.login import saved
from tests.clients.sso_site import ADMIN, ALICE, ended, person, printed_url, sso_site

# All of them need the one port of `registry login`.
pytestmark = [pytest.mark.browser, pytest.mark.gate, pytest.mark.xdist_group("sso")]

LIVE = "#live:text-is('live')"
REFRESH_TOKEN = "JSON.parse(sessionStorage['service-registry-login']).refreshToken"
FEW = ("--issuer", "company", "--group", "few", "--discover", "shop")
SHORT_S = 10
NEEDS_A_TOKEN = "(token_required)"
LATER_S = time.time() + 86_400
# What the provider gets wrong, and a pattern for what the person then reads.
FAULTS = {
    "nonce": ({"wrong_claims": {"nonce": "other"}}, "nonce"),
    "issuer": ({"wrong_claims": {"iss": "https://other.invalid"}}, r"\biss\b"),
    "audience": ({"wrong_claims": {"aud": "other"}}, "audience"),
    "signature": ({"has_wrong_key": True}, "signature is wrong"),
    "clock": ({"wrong_claims": {"iat": LATER_S, "exp": LATER_S + 600}}, "the clocks"),
    "group": ({"people": {"alice": person("alice", "guests")}}, "token: 'guests'"),
    "size": (
        {"people": {"alice": person("alice", *(f"{n:036}" for n in range(200)))}},
        "too many groups for the token",
    ),
}


@pytest.fixture(scope="module")
def shared_site(tmp_path_factory):
    with sso_site(tmp_path_factory.mktemp("sso")) as site:
        yield site


@pytest.fixture
def site(shared_site, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    shared_site.set()
    yield shared_site
    shared_site.ask("/hosts/10.0.0.1/undrain", "POST")


def _refusals(site):
    return site.ask("/audit?kind=refusal")["records"]


def _set_policy(site, strategy):
    with site.start("policy", "shop", "set", "-") as process:
        return ended(process, json.dumps({"balancing": {"policy": strategy}}))


def _history(site):
    return json.dumps(site.ask("/services/shop/history?consistent"))


# -- the command line


def test_a_person_drains_their_own_service_and_no_other(site):
    assert site.log_in().stdout == f"logged in as {ALICE}\n"

    assert site.run("drain", "shop", "--reason", "by hand").returncode == 0
    other = site.run("drain", "billing")
    assert other.returncode == 1
    assert 'one of its groups with register = ["billing"]' in other.stderr
    assert _set_policy(site, "p2c").returncode == 0
    assert site.run("status").returncode == 0
    assert f"drained: by {ALICE}: by hand" in _history(site)
    assert ALICE in site.admin("policy", "shop", "history")
    assert ALICE in site.admin("audit", "--who", ALICE)
    assert ALICE in str([one.logged("Audit") for one in site.cluster])
    assert stat.S_IMODE(saved.file().stat().st_mode) == 0o600


def _let_expire():
    """Make the saved login look a day older."""
    with saved.changing() as logins:
        (login,) = logins
        tokens = replace(login.tokens, issued_s=login.tokens.issued_s - 86_400)
        logins[0] = replace(login, tokens=tokens)


def test_a_logout_deletes_and_revokes_the_login(site):
    site.log_in()
    stolen = saved.file().read_text()

    assert "logged out of" in site.run("logout").stdout
    assert "token" not in saved.file().read_text()
    assert NEEDS_A_TOKEN in site.run("services").stderr
    saved.file().write_text(stolen)
    _let_expire()
    done = site.run("services")
    assert done.returncode == 1
    assert "login has expired, and the issuer has refused" in done.stderr


def test_a_person_who_leaves_a_group_loses_it_when_the_token_expires(site):
    site.set(life_s=SHORT_S)
    site.log_in()
    site.set(people={"alice": person("alice", "staff")})
    old = {"Authorization": f"Bearer {saved.read()[0].tokens.id_token}"}

    def is_refused():
        return b"log in again" in ask(site.urls[1], "/access", headers=old).body

    wait_until(is_refused, "the token's expiry", deadline_s=3 * SHORT_S)
    assert f"'{ALICE}' may not do this" in site.run("drain", "shop").stderr
    assert site.run("services").returncode == 0


def test_commands_renew_the_login_together_after_an_outage_of_the_issuer(site):
    site.log_in()
    _let_expire()
    site.set(is_down=True)
    down = site.run("services")
    assert (down.returncode, "cannot be reached" in down.stderr) == (3, True)
    assert site.run("login").returncode == 3
    site.set()

    # The provider ends a login whose refresh token is used twice.
    with ExitStack() as stack:
        started = [stack.enter_context(site.start("services")) for _ in range(3)]
        assert [ended(one).returncode for one in started] == [0, 0, 0]
    _let_expire()
    assert site.run("services").returncode == 0


def test_a_live_view_says_when_the_login_has_ended(site):
    site.set(life_s=SHORT_S, renews=False)
    site.log_in()

    with site.start("watch", "shop") as watch:
        said = watch.stderr.readline()
        watch.kill()

    assert "your login has expired" in said


def test_a_token_wins_and_programs_never_use_the_login(site):
    site.log_in()
    port = site.issuer.rpartition(":")[2]

    assert "unknown_token" in site.run("services", SERVICE_REGISTRY_TOKEN="x").stderr
    for program in (
        ("lock", "shop", "--", "true"),
        ("run", "--name", "shop", "--port", port, "--", "sleep", "10"),
        ("watch", "shop", "--exec", "true"),
    ):
        assert NEEDS_A_TOKEN in site.run(*program).stderr
    with site.start("watch", "shop", "--output", "json") as watch:
        first = watch.stdout.readline()
        watch.kill()
    assert "10.0.0.1" in first


def test_the_login_goes_to_no_other_cluster(site, tmp_path):
    site.log_in()
    with process_cluster(
        tmp_path, size=1, settings=lambda _: site.settings, start=False
    ) as cluster:
        (other,) = cluster
        other.url = other.url.replace("http:", "https:")
        other.headers = {"Authorization": f"Bearer {ADMIN}"}
        cluster.start()

        both = f"{other.url},{site.urls[0]}"
        assert NEEDS_A_TOKEN in site.run("services", "--url", both).stderr
        # As if a forwarded port led to another cluster now.
        text = saved.file().read_text()
        saved.file().write_text(text.replace(site.urls[0], other.url))
        assert NEEDS_A_TOKEN in site.run("services", "--url", other.url).stderr
        assert site.run("services", "--url", site.urls[1]).returncode == 0


@pytest.mark.parametrize("fault", FAULTS)
def test_the_command_refuses_a_wrong_token(site, fault):
    changes, text = FAULTS[fault]
    site.set(**changes)

    done = site.log_in()

    assert done.returncode == 1
    assert re.search(text, done.stderr.partition("Error: ")[2])
    assert saved.read() == []


@pytest.mark.parametrize("field", ["state", "iss"])
def test_the_command_refuses_the_response_to_another_login(site, field):
    done = site.log_in(change=lambda url: url.replace(f"{field}=", f"{field}=x"))

    assert done.returncode == 1
    assert f"(wrong {field})" in done.stderr


# -- the browser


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


async def test_the_command_logs_in_through_the_browser(site, tmp_path):
    opened, opener = tmp_path / "opened", tmp_path / "browser"
    opener.write_text(f'echo "$1" > {opened}.new; mv {opened}.new {opened}\n')
    async with _browsing() as page:
        with site.start("login", BROWSER=f"sh {opener} %s") as process:
            url = printed_url(process)
            wait_until(opened.exists, "the browser")
            assert opened.read_text().strip() == url
            await page.open(url)
            await _fill_in(page)
            await page.until_shows("You can close this tab")
            assert ended(process).stdout == f"logged in as {ALICE}\n"


async def test_a_link_leads_through_the_login_to_its_page_in_each_tab(site):
    refusals, place = _refusals(site), "/?service=shop#/services/shop/shop"
    async with _browsing() as page:
        await _log_in(page, site.urls[0] + place)
        await page.until_has(LIVE)
        assert page.tab.url == site.urls[0] + place
        await page.until_has(".who", ALICE)
        await page.click("button", "Drain")
        await page.click("dialog button.main")
        await page.until_gone("dialog")
        assert f"drained: by {ALICE}" in _history(site)

        link = f"{site.urls[0]}/#/services/billing/billing"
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
        await twin.open(f"{site.urls[0]}/docs")

        await page.click("button", "Log out")
        await page.until_has("#issuers")
        await tab.until_has("#issuers")
        await twin.back()
        await twin.until_has("#issuers")
        assert "eyJ" not in await tab.tell("JSON.stringify({...sessionStorage})")
    assert _refusals(site) == refusals


async def test_the_console_renews_a_login_until_the_person_leaves_the_group(site):
    site.admin("token", "create", "--name", "few", *FEW)
    site.set(people={"alice": person("alice", "few", "team-shop")})
    refusals, token = _refusals(site), "sessionStorage['service-registry-token']"
    async with _browsing() as page:
        await _log_in(page, f"{site.urls[1]}/#/register")
        await page.write("typed", into="[name=name]")
        for name, seconds in (("in time", 400), ("after a sleep", 86_400)):
            site.set(wrong_claims={"renewed": name})
            former = await page.tell(token)
            await _let_pass(page, seconds)
            await page.until(f"{token} != '{former}'", f"a renewal {name}")
        await page.until_has(LIVE)
        await page.until_gone("#partial")
        assert await page.tell("document.querySelector('[name=name]').value") == "typed"
        assert _refusals(site) == refusals

        site.set(people={"alice": person("alice")})
        await _let_pass(page, 400)
        await page.until_shows("no claim 'groups'", within="#issuers")


async def test_an_expired_login_is_asked_for_again_and_the_form_stays(site):
    site.set(renews=False)
    async with _browsing() as page:
        await _log_in(page, f"{site.urls[0]}/#/register")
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
    assert site.ask("/services/shop-new?consistent")["instances"]


async def test_a_token_can_be_pasted_while_the_issuer_is_down(site):
    async with _browsing() as page:
        await _log_in(page, site.urls[2])
        await page.until_has(LIVE)
        site.set(is_down=True)
        script = f"open('{site.urls[2]}', '_blank', 'noopener')"
        tab = await _next_tab(page, lambda one: one.evaluate(script))
        await tab.until_shows("cannot be reached", within="#issuers")
        await tab.write(ADMIN, into="#token")
        await tab.press("Enter")
        await tab.until_has(".who", "ops")


async def test_a_token_can_be_pasted_while_the_replica_lacks_the_issuers_keys(site):
    problem = {"code": "keys_missing", "detail": "no keys"}

    async def refuse_people(route):
        if route.request.headers.get("x-registry-token", "").startswith("eyJ"):
            await route.fulfill(status=503, json=problem)
        else:
            await route.continue_()

    async with _browsing() as page:
        await page.do(page.tab.route("**/access", refuse_people))
        await _log_in(page, site.urls[0])
        await page.until_shows("no keys")
        await page.write(ADMIN, into="#token")
        await page.press("Enter")
        await page.until_has(".who", "ops")


async def test_the_console_refuses_a_wrong_token_or_state(site):
    async with _browsing() as page:
        site.set(has_wrong_key=True)
        await _log_in(page, site.urls[0])
        await page.until_shows("signature is wrong", within="#issuers")
        for changes, text in FAULTS.values():
            site.set(**changes)
            await page.click("#issuers button")
            await page.until(f"/{text}/.test(issuers.innerText)", text)

        await page.open(f"{site.urls[0]}/?code=foreign&state=foreign")
        await page.until_shows("wrong state", within="#issuers")


async def test_a_name_stays_text(site):
    name = '<img src=x> "\\\x1b[2J\u202e\ud800'
    shown = r'company~<img src=x> "\\x1b[2J\u202e\ud800'
    site.set(
        people={
            "alice": person("", "team-shop", "staff") | {"preferred_username": name}
        }
    )
    async with _browsing() as page:
        await _log_in(page, site.urls[0])
        await page.until_has(".who", shown)
        assert not await page.has("img")

    assert site.log_in().stdout == f"logged in as {shown}\n"
    assert site.run("drain", "shop").returncode == 0
    assert _set_policy(site, "weighted").returncode == 0
    assert shown in site.admin("history", "shop")
    assert shown in site.admin("audit")
