"""Which replicas get a saved login, and what a damaged file does."""

import time

import pytest

from registry.commands.login import saved
from registry.wire.login import LoginIssuer
from registry.wire.openid import Provider
from registry.wire.saved_logins import Login, Tokens

FORWARDED, MEMBER = "https://localhost:8100", "https://member.invalid:8100"
# Format 1 of the file.
FILE = """{"version": 1, "logins": [{
"urls": ["https://a", "https://b"], "cluster": "own",
"issuer": {"name": "co", "url": "u", "discovery_url": "d",
  "client_id": "c", "scope": "s"},
"provider": {"issuer": "u", "authorization_endpoint": "a", "token_endpoint": "t"},
"tokens": {"id_token": "id", "refresh_token": "", "issued_s": 1.5, "life_s": 300}}]}"""


@pytest.fixture(autouse=True)
def state_home(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    saved.file().parent.mkdir(parents=True)


def in_use(clusters):
    issuer, provider = LoginIssuer(*"abcde"), Provider(*"abc")
    tokens = Tokens("id", "", time.time(), 300)
    login = Login([FORWARDED], "own", issuer, provider, tokens)
    return saved.LoginInUse(login, clusters.__getitem__)


def test_members_of_the_cluster_get_the_login_but_a_local_stranger_does_not():
    stranger = "http://127.0.0.1:8110"
    login = in_use({FORWARDED: "own", stranger: "other"})

    sent = [bool(login.header(url)) for url in (FORWARDED, stranger, MEMBER)]

    assert sent == [True, False, True]


def test_another_cluster_at_a_forwarded_port_gets_the_login_at_no_address():
    login = in_use({FORWARDED: "other"})

    assert [login.header(url) for url in (FORWARDED, MEMBER)] == [{}, {}]


def test_a_login_is_found_only_for_its_own_addresses():
    saved.file().write_text(FILE)

    assert saved.find(["https://b"]).tokens.id_token == "id"
    assert saved.find(["https://b", "https://c"]) is None


def test_a_command_without_a_home_has_no_login(monkeypatch):
    monkeypatch.delenv("XDG_STATE_HOME")
    monkeypatch.delenv("HOME", raising=False)

    assert saved.find([FORWARDED]) is None


def test_a_damaged_file_is_replaced_by_a_private_one():
    saved.file().write_text(FILE[:50])
    saved.file().chmod(0o644)

    with saved.changing() as logins:
        assert logins == []

    assert saved.file().stat().st_mode & 0o777 == 0o600
