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
from tests.clients.sso_site import ADMIN, ALICE, FAULTS, ended, person

pytestmark = [pytest.mark.clients, pytest.mark.gate]

SHORT_S = 10
NEEDS_A_TOKEN = "(token_required)"


def test_a_person_drains_their_own_service_and_no_other(sso):
    assert sso.log_in().stdout == f"logged in as {ALICE}\n"

    assert sso.run("drain", "shop", "--reason", "by hand").returncode == 0
    other = sso.run("drain", "billing")
    assert other.returncode == 1
    assert 'one of its groups with register = ["billing"]' in other.stderr
    assert sso.set_policy("p2c").returncode == 0
    assert sso.run("status").returncode == 0
    assert f"drained: by {ALICE}: by hand" in sso.history()
    assert ALICE in sso.admin("policy", "shop", "history")
    assert ALICE in sso.admin("audit", "--who", ALICE)
    assert ALICE in str([one.logged("Audit") for one in sso.cluster])
    assert stat.S_IMODE(saved.file().stat().st_mode) == 0o600


def test_the_history_of_a_release_names_the_person(sso):
    for port, version in enumerate(("v1", "v2"), 80):
        instance = {"name": "shop-web", "host": "10.0.1.1", "port": port}
        sso.ask("/register", "POST", instance | {"version": version, "ttl_seconds": 0})
    sso.log_in()

    assert sso.run("canary", "shop-web", "v2", "10").returncode == 0
    assert sso.run("canary", "shop-web", "--abort").returncode == 0
    assert sso.run("policy", "shop-web", "history").stdout.count(ALICE) == 2


def _let_expire():
    """Make the saved login look a day older."""
    with saved.changing() as logins:
        (login,) = logins
        tokens = replace(login.tokens, issued_s=login.tokens.issued_s - 86_400)
        logins[0] = replace(login, tokens=tokens)


def test_a_logout_deletes_and_revokes_the_login(sso):
    sso.log_in()
    stolen = saved.file().read_text()

    assert "logged out of" in sso.run("logout").stdout
    assert "token" not in saved.file().read_text()
    assert NEEDS_A_TOKEN in sso.run("services").stderr
    saved.file().write_text(stolen)
    _let_expire()
    done = sso.run("services")
    assert done.returncode == 1
    assert "login has expired, and the issuer has refused" in done.stderr


def test_a_person_who_leaves_a_group_loses_it_when_the_token_expires(sso):
    sso.set(life_s=SHORT_S)
    sso.log_in()
    sso.set(people={"alice": person("alice", "staff")})
    old = {"Authorization": f"Bearer {saved.read()[0].tokens.id_token}"}

    def is_refused():
        return b"log in again" in ask(sso.urls[1], "/access", headers=old).body

    wait_until(is_refused, "the token's expiry", deadline_s=3 * SHORT_S)
    assert f"'{ALICE}' may not do this" in sso.run("drain", "shop").stderr
    assert sso.run("services").returncode == 0


def test_commands_renew_the_login_together_after_an_outage_of_the_issuer(sso):
    sso.log_in()
    _let_expire()
    sso.set(is_down=True)
    down = sso.run("services")
    assert (down.returncode, "cannot be reached" in down.stderr) == (3, True)
    assert sso.run("login").returncode == 3
    sso.set()

    # The provider ends a login whose refresh token is used twice.
    with ExitStack() as stack:
        started = [stack.enter_context(sso.start("services")) for _ in range(3)]
        assert [ended(one).returncode for one in started] == [0, 0, 0]
    _let_expire()
    assert sso.run("services").returncode == 0


def test_a_live_view_says_when_the_login_has_ended(sso):
    sso.set(life_s=SHORT_S, renews=False)
    sso.log_in()

    with sso.start("watch", "shop") as watch:
        said = watch.stderr.readline()
        watch.kill()

    assert "your login has expired" in said


def test_a_token_wins_and_programs_never_use_the_login(sso):
    sso.log_in()
    port = sso.issuer.rpartition(":")[2]

    assert "unknown_token" in sso.run("services", SERVICE_REGISTRY_TOKEN="x").stderr
    for program in (
        ("lock", "shop", "--", "true"),
        ("run", "--name", "shop", "--port", port, "--", "sleep", "10"),
        ("watch", "shop", "--exec", "true"),
    ):
        assert NEEDS_A_TOKEN in sso.run(*program).stderr
    with sso.start("watch", "shop", "--output", "json") as watch:
        first = watch.stdout.readline()
        watch.kill()
    assert "10.0.0.1" in first


def test_a_login_that_the_replicas_socket_would_ignore_is_refused(sso):
    done = sso.run("login", "--url", sso.urls[0], **sso.cluster["a"].settings)

    assert done.returncode == 2
    assert "ignores a login" in done.stderr


def test_a_login_works_through_the_loss_of_the_leader(sso):
    sso.log_in()
    _let_expire()
    leader = sso.cluster.leader()
    leader.kill()
    try:
        sso.cluster.leader()
        assert sso.run("drain", "shop").returncode == 0
    finally:
        leader.start()
        sso.cluster.wait_ready()

    assert sso.run("undrain", "shop", "--url", leader.url).returncode == 0


def test_the_login_goes_to_no_other_cluster(sso, tmp_path):
    sso.log_in()
    with process_cluster(
        tmp_path, size=1, settings=lambda _: sso.settings, start=False
    ) as cluster:
        (other,) = cluster
        other.url = other.url.replace("http:", "https:")
        other.headers = {"Authorization": f"Bearer {ADMIN}"}
        cluster.start()

        both = f"{other.url},{sso.urls[0]}"
        assert NEEDS_A_TOKEN in sso.run("services", "--url", both).stderr
        # As if a forwarded port led to another cluster now.
        text = saved.file().read_text()
        saved.file().write_text(text.replace(sso.urls[0], other.url))
        assert NEEDS_A_TOKEN in sso.run("services", "--url", other.url).stderr
        assert sso.run("services", "--url", sso.urls[1]).returncode == 0


@pytest.mark.parametrize("fault", FAULTS)
def test_the_command_refuses_a_wrong_token(sso, fault):
    changes, text = FAULTS[fault]
    sso.set(**changes)

    done = sso.log_in()

    assert done.returncode == 1
    assert re.search(text, done.stderr.partition("Error: ")[2])
    assert saved.read() == []


@pytest.mark.parametrize("field", ["state", "iss"])
def test_the_command_refuses_the_response_to_another_login(sso, field):
    done = sso.log_in(change=lambda url: url.replace(f"{field}=", f"{field}=x"))

    assert done.returncode == 1
    assert f"(wrong {field})" in done.stderr
