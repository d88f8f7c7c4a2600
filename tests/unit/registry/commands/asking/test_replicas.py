"""How commands name replicas, and what they say if none answers."""

from errno import EADDRNOTAVAIL
from pathlib import Path
from ssl import SSLCertVerificationError

import click
import pytest
from click.testing import CliRunner

from registry.client.asking.addresses import DEFAULT_URL, path_of
from registry.client.asking.reasons import OPENSSL_SETTING, UNKNOWN_AUTHORITY, reason
from registry.client.credentials import FILE_SETTING
from registry.commands.asking import replicas
from registry.commands.asking.replicas import no_answer, parse_urls
from registry.commands.failures import Unavailable, WrongSetting
from registry.commands.root import root

HINT = "name others with --url or SERVICE_REGISTRY_URL"
REFUSED: dict[str, object] = {"url": DEFAULT_URL, "detail": "nothing listens there"}


def test_urls_are_a_list_of_addresses() -> None:
    assert parse_urls("http://a:1/, b:2 ,https://c") == [
        "http://a:1", "http://b:2", "https://c",
    ]  # fmt: skip
    for text in ("http://a:1 b:2/", '"a:1; b:2"', "a:1,\nb:2,", "\u201ca:1,b:2\u201d"):
        assert parse_urls(text) == ["http://a:1", "http://b:2"]
    for wrong in ("", ",", "ftp://x", "http://u:p@h", "nonsense"):
        with pytest.raises(WrongSetting, match="--url"):
            parse_urls(wrong)


def test_wrong_address_is_reported_under_the_name_of_its_argument() -> None:
    result = CliRunner().invoke(root, ["import", "ftp://old"])

    assert result.exit_code == 2
    assert "EARLIER_URL 'ftp://old'" in result.output


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("http:/h:1", "must begin with http://"),
        ("http//h:1", "must begin with http://"),
        ("https://...", "is not a host name"),
        ("http://h:1?x=1", "must end with the host, the port or a path"),
        ("me:pa55@h:1", "must not contain a user or password"),
        ("http://me:pa55@h:1", "must not contain a user or password"),
        ("http://me:pa55 x'@h:1", "'http://(hidden)@h:1'"),
        ("http://me:pa55", "'http://me:(hidden)'"),
        ("$REGISTRY_URL", "still holds $REGISTRY_URL"),
    ],
)
def test_wrong_address_has_its_cause_and_no_password(text: str, reason: str) -> None:
    result = CliRunner().invoke(root, ["status", "--url", text])

    assert result.exit_code == 2
    assert reason in result.output
    assert "pa55" not in result.output


def test_an_address_in_the_wrong_place_shows_no_password() -> None:
    address = "http://me:pa55@h:1"
    for arguments in ([address], ["services", "shop", address]):
        result = CliRunner().invoke(root, arguments)

        assert result.exit_code == 2
        assert "http://(hidden)@h:1" in result.output


def test_no_answer_at_the_default_address_comes_with_a_hint() -> None:
    error = no_answer(parse_urls(DEFAULT_URL), [REFUSED])

    assert error.message.splitlines()[-1].strip() == HINT
    assert f"{DEFAULT_URL}: nothing listens there" in error.message


def test_no_hint_for_a_named_address_or_a_replica_that_answers() -> None:
    unready = REFUSED | {"detail": "no leader", "problem": {"code": "no_leader"}}

    assert HINT not in no_answer(["http://h:1"], [REFUSED]).message
    assert HINT not in no_answer(parse_urls(DEFAULT_URL), [unready]).message


def test_missing_address_in_a_container_means_that_nothing_listens() -> None:
    error = OSError(EADDRNOTAVAIL, "Cannot assign requested address")

    assert reason(error) == "nothing listens there"


@pytest.mark.parametrize(
    ("code", "given", "advice"),
    [
        (UNKNOWN_AUTHORITY[0], "", "set SERVICE_REGISTRY_CA_FILE to the file of its"),
        (UNKNOWN_AUTHORITY[0], "ca.pem", "its authority is not in ca.pem"),
        (UNKNOWN_AUTHORITY[0], "no.pem", "no.pem (SSL_CERT_FILE): No such file"),
        (UNKNOWN_AUTHORITY[0], "old.pem", "old.pem (SSL_CERT_FILE): is UTF-16"),
        (92, "ca.pem", "set SERVICE_REGISTRY_CA_FILE to the authority's file, or sign"),
        (10, "ca.pem", "(certificate has expired)"),
    ],
)
def test_untrusted_certificate_comes_with_what_would_help(
    code: int,
    given: str,
    advice: str,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv(OPENSSL_SETTING, given)
    monkeypatch.chdir(tmp_path)
    Path("ca.pem").write_text("-----BEGIN CERTIFICATE-----")
    Path("old.pem").write_text("-----BEGIN CERTIFICATE-----", "utf-16")
    error = SSLCertVerificationError(1, "failed")
    error.verify_code, error.verify_message = code, "certificate has expired"

    assert advice in reason(error)


@pytest.mark.parametrize(
    ("given", "exit_code", "reason"),
    [
        ("90", 3, "nothing listens"),
        ("1m30s", 3, "nothing listens"),
        ("1.5", 2, "not a valid integer"),
        ("soon", 2, "not a valid integer"),
    ],
)
def test_options_take_durations_with_units(
    given: str, exit_code: int, reason: str
) -> None:
    command = ["drain", "a", "--for", given, "--url", "http://127.0.0.1:1"]
    result = CliRunner().invoke(root, command)

    assert result.exit_code == exit_code
    assert reason in result.output


def test_bad_token_is_noticed_before_the_program_is_started(tmp_path: Path) -> None:
    token, started = tmp_path / "token", tmp_path / "started"
    token.touch()
    command = ["run", "--name", "web", "--port", "1", "--", "touch", str(started)]
    result = CliRunner().invoke(root, command, env={FILE_SETTING: str(token)})

    assert result.exit_code == 2
    assert f"{token} is empty" in result.output
    assert not started.exists()


def test_a_path_quotes_its_segments_and_leaves_out_missing_options() -> None:
    assert path_of("services", "a/b c", status=None) == "/services/a%2Fb%20c"
    assert path_of("why", q="a&b", after="", stale=1) == "/why?q=a%26b&after=&stale=1"


def test_command_waits_for_only_one_of_three_frozen_replicas(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    urls, frozen, asked = list("abcdefg"), "abc", []

    def request(url: str, _method: str, path: str, *_: object, **__: object) -> object:
        if path == "/x":
            asked.append(url)
        if url in frozen:
            raise TimeoutError
        return 200, b"{}"

    monkeypatch.setattr(replicas, "request", request)
    with click.Context(root):
        for _ in range(2):
            replicas.ask(urls, "GET", "/x")
        assert asked == ["a", "d", "d"]

        frozen = "abcdefg"
        with pytest.raises(Unavailable) as failed:
            replicas.ask(urls, "GET", "/x")
    assert [one["url"] for one in failed.value.problem["tried"]] == urls
