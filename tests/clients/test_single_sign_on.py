"""People log in at a real OpenID provider with `registry login`."""

import re
import stat
from contextlib import ExitStack

import pytest
from msgspec.structs import replace

from bench.launchers.cluster import process_cluster
from bench.launchers.http import ask
from bench.launchers.waiting import wait_until
from registry.commands.login import saved
from tests.clients.sso_site import ADMIN, ALICE, FAULTS, ended, person, sso_site

pytestmark = pytest.mark.gate

SHORT_S = 10
NEEDS_A_TOKEN = "(token_required)"


@pytest.fixture(scope="module")
def shared_site(tmp_path_factory):
    with sso_site(tmp_path_factory.mktemp("sso")) as site:
        yield site


@pytest.fixture
def site(shared_site, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    shared_site.set()
    shared_site.ask("/hosts/10.0.0.1/undrain", "POST")
    return shared_site


def test_a_person_drains_their_own_service_and_no_other(site):
    assert site.log_in().stdout == f"logged in as {ALICE}\n"

    assert site.run("drain", "shop", "--reason", "by hand").returncode == 0
    other = site.run("drain", "billing")
    assert other.returncode == 1
    assert 'one of its groups with register = ["billing"]' in other.stderr
    assert site.set_policy("p2c").returncode == 0
    assert site.run("status").returncode == 0
    assert f"drained: by {ALICE}: by hand" in site.history()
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
