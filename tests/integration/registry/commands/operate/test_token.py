"""`registry token` with answers that a healthy cluster rarely gives."""

import json
from unittest import mock

import click
import pytest

from registry.wire.tokens import MAX_IMPORTED
from tests.support.command_line import run, unused_url
from tests.support.fakes.canned_server import canned_server

WRITTEN = 200, '{"tokens": [], "entries": [], "unconfirmed": [], "files": {}}'
LIST = "GET /tokens?limit=1000"
MAY, JUNE, JULY = (f"2026-0{month}-01T08:30:00Z" for month in (5, 6, 7))


def page(since=JUNE, more=(), **fields):
    row = {"name": "shop", "id": "1", "source": "cluster"} | fields
    return 200, json.dumps({"tokens": [row], "counted_since": since, **dict(more)})


def test_a_retry_sends_the_secret_that_is_printed():
    with (
        canned_server({"POST /tokens": (504, "")}) as late,
        canned_server({"POST /tokens": WRITTEN}) as good,
    ):
        result = run(f"{late.url},{good.url}", "token", "create", "--name=a", "--admin")

    assert late.asked[0] == good.asked[0]
    assert result.stdout == json.loads(good.asked[0][1])["secret"] + "\n"


def test_a_failed_rotation_prints_no_secret_and_says_so():
    result = run(unused_url(), "token", "rotate", "--name=a")

    assert (result.exit_code, result.stdout) == (3, "")
    assert "`registry token rotate --name a` prints another secret" in result.stderr
    assert "has emptied the token's file" in result.stderr


def test_an_account_gets_no_secret():
    options = "--name=a", "--service-account=a/*,b/c", "--register={name}"
    with canned_server({"POST /tokens": WRITTEN}) as server:
        result = run(server.url, "token", "create", *options)

    assert (result.exit_code, result.stdout) == (0, "")
    sent = {"name": "a", "service_account": ["a/*", "b/c"], "register": ["{name}"]}
    assert json.loads(server.asked[0][1]) == sent


def test_an_old_replica_is_told_from_an_unknown_name():
    unknown = 404, '{"status": 404, "code": "unknown_token_name"}'
    old = 404, '{"status": 404, "code": "not_found"}'
    with canned_server({"DELETE /tokens/a": unknown, LIST: old}) as server:
        assert "too old" not in run(server.url, "token", "remove", "--name=a").stderr
        assert "too old" in run(server.url, "token", "list").stderr


@pytest.mark.parametrize(
    ("answer", "last_use"),
    [
        (page(created_at=JULY), "never"),
        (page(created_at=MAY), "not since 2026-06-01"),
        (page(), "not since 2026-06-01"),
        (page(None, created_at=JULY), "unknown"),
        (page(last_used_at=JULY), "2026-07-01T08h"),
        (page(last_used_at=MAY), "2026-05-01 or later"),
    ],
)
def test_the_last_use_claims_only_what_was_recorded(answer, last_use):
    with canned_server({LIST: answer}) as server:
        row = run(server.url, "token", "list").stdout.splitlines()[1]

    assert " ".join(row.split()) == f"shop cluster never {last_use} none"


def test_a_removal_fails_while_another_entry_admits_the_account():
    answer = json.dumps(json.loads(WRITTEN[1]) | {"also_admitted_as": ["pods"]})
    with canned_server({"DELETE /tokens/a": (200, answer)}) as server:
        result = run(server.url, "token", "remove", "--name=a")

    assert result.exit_code == 1
    assert "the cluster still admits it as pods" in result.stderr


def test_a_name_with_too_many_entries_does_not_stop_an_import(tmp_path):
    file, names = tmp_path / "t", "a" * (MAX_IMPORTED + 1) + "b"
    entries = (f'name="{n}"\ncertificate="c{at}"\n' for at, n in enumerate(names))
    file.write_text("".join(f"[[token]]\n{one}" for one in entries))
    with canned_server({"POST /tokens/import": WRITTEN}) as server:
        result = run(server.url, "token", "import", str(file))

    assert "remove from every file: b\n" in result.stderr
    assert "not copied: a\n" in result.stderr


def test_all_pages_fit_a_terminal_and_say_what_they_lack(monkeypatch):
    monkeypatch.setenv("COLUMNS", "80")
    teams = [f"payments-team-{number}" for number in range(8)]
    first = page(more={"next": "x", "needs_review": True}, register=teams)
    second = page(more={"unanswered": ["c"]}, id="2", expires_at=JULY, admin=True)
    with (
        canned_server({LIST: first, f"{LIST}&after=x": second}) as server,
        mock.patch("click.testing._NamedTextIOWrapper.isatty", return_value=True),
    ):
        result = run(server.url, "token", "list")

    assert max(map(len, click.unstyle(result.stdout).splitlines())) <= 80
    assert "id=2 admin" in result.stdout
    assert "No answer from c" in result.stderr
    assert "`registry token review`" in result.stderr


def test_a_large_import_keeps_the_entries_of_a_name_together(tmp_path):
    file, names = tmp_path / "t", [*range(MAX_IMPORTED), 0]
    entries = (f'name="{n}"\ncertificate="c{at}"\n' for at, n in enumerate(names))
    file.write_text("".join(f"[[token]]\n{one}" for one in entries))
    with canned_server({"POST /tokens/import": WRITTEN}) as server:
        assert run(server.url, "token", "import", str(file)).exit_code == 0

    first, second = (json.loads(body)["tokens"] for _, body in server.asked if body)
    assert (len(first), len(second)) == (MAX_IMPORTED, 1)
    assert first[0]["name"] == first[1]["name"]


@pytest.mark.parametrize(
    "time", ["--expires=90", "--overlap=7", "--expires=2027-06-01"]
)
def test_a_time_needs_a_unit(time):
    result = run(unused_url(), "token", "rotate", "--name=a", time)

    assert result.exit_code == 2
    assert "with a unit, such as 90d" in result.stderr


def test_a_repeated_creation_warns_of_the_emptied_file():
    taken = 409, '{"status": 409, "code": "token_conflict"}'
    with canned_server({"POST /tokens": taken}) as server:
        result = run(server.url, "token", "create", "--name=a", "--admin")

    assert (result.exit_code, result.stdout) == (1, "")
    assert "has emptied the token's file" in result.stderr
