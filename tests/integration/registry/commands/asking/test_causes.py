"""Commands name what really went wrong: a refusal, a certificate, another product."""

import json

import pytest

from registry.commands.asking import replicas
from registry.commands.failures import Silence, silence_of
from tests.support.command_line import run
from tests.support.fakes.canned_server import canned_server
from tests.support.fakes.web_server import web_server
from tests.support.why_answers import ANSWER, WHY, cluster

DENIED = 'it needs discover = ["*"] in the tokens file'
REFUSAL = (403, json.dumps({"detail": DENIED, "code": "not_permitted"}))


def test_why_says_that_all_replicas_refused() -> None:
    with canned_server({WHY: REFUSAL}) as first, canned_server({WHY: REFUSAL}) as other:
        first.answers["GET /cluster"] = cluster(first.url, other.url)
        result = run(first.url, "why", "web")

    assert result.exit_code == 3
    assert result.output == (
        f"Error: every replica refused\n  a, b: {DENIED} (not_permitted)\n"
    )


def test_why_says_who_refused() -> None:
    said = {WHY: (200, json.dumps(ANSWER))}
    with canned_server(said) as first, canned_server({WHY: REFUSAL}) as other:
        first.answers["GET /cluster"] = cluster(first.url, other.url)
        result = run(first.url, "why", "web")

    assert result.exit_code == 0
    assert result.output.endswith(f"\nb refused: {DENIED} (not_permitted)\n")


COMMANDS = (
    "services", "services x", "register x h 1", "deregister i", "drain i", "undrain i",
    "drain --host h", "history x", "why x", "route x", "breakers", "policy x",
    "member list", "member add b", "member remove b", "status", "upgrade status",
)  # fmt: skip


@pytest.mark.parametrize("command", COMMANDS)
@pytest.mark.parametrize(
    "answer", [(404, '{"detail": "Not Found"}'), (200, "<h1>Welcome</h1>")]
)
def test_another_product_is_not_taken_for_the_registry(
    command: str, answer: tuple[int, str]
) -> None:
    with web_server(lambda *_: answer) as url:
        result = run(url, *command.split())

    assert result.exit_code == 3, result.output
    assert "no service registry answers there" in result.output


@pytest.mark.parametrize(
    "command",
    [
        *COMMANDS, "upgrade finalize", "policy x reset", "breakers reset x h:1",
        "hana status",
    ],
)  # fmt: skip
def test_another_products_json_is_not_taken_for_an_answer(command: str) -> None:
    with web_server(lambda *_: (200, '{"ok": true}')) as url:
        result = run(url, *command.split())

    assert result.exit_code == 3, result.output
    assert "does not come from a service registry" in result.output


def test_the_next_address_is_asked_after_another_program() -> None:
    done = (200, '{"service_id": "x", "status": "deregistered"}')
    with (
        web_server(lambda *_: (200, "<h1>Log in</h1>")) as page,
        web_server(lambda *_: done) as replica,
    ):
        result = run(f"{page},{replica}", "deregister", "x")

    assert (result.exit_code, result.stdout) == (0, "x deregistered\n")


def test_a_withdrawn_token_is_no_replica_that_is_down() -> None:
    status = {
        "node_id": "a", "role": "leader", "leader": "a", "term": 1, "index": 1,
    }  # fmt: skip
    refusal = (401, '{"detail": "unknown", "code": "unknown_token"}')
    with (
        canned_server({}) as first,
        canned_server({"GET /cluster": refusal}) as other,
    ):
        members = [
            {"node_id": "a", "http": first.url},
            {"node_id": "b", "http": other.url},
        ]
        body = json.dumps(status | {"members": members})
        first.answers["GET /cluster"] = (200, body)
        result = run(first.url, "doctor")

    assert "b: not asked, as we have no token that they know" in result.output
    assert "start it again" not in result.output


def test_a_command_waits_if_its_token_permits_few_requests(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(replicas, "PAUSE_S", 0.01)
    busy = (429, '{"detail": "few", "code": "too_many_requests"}')
    answers = [busy, (200, '{"services": []}'), (200, '{"down": []}')]
    answers += [(200, '{"counts": {}}'), *[busy] * 4]
    with web_server(lambda *_: answers.pop(0)) as url:
        waited, refused = run(url, "services"), run(url, "services")

    assert (waited.exit_code, refused.exit_code) == (0, 1)
    assert "few (too_many_requests)" in refused.output


def test_the_summary_needs_the_same_cause_everywhere() -> None:
    untrusted = "its certificate is not trusted here (certificate has expired)"
    stranger = "it is not a service registry"

    assert silence_of([untrusted, untrusted]) is Silence.UNTRUSTED
    assert silence_of([stranger]) is Silence.STRANGE
    by_proxy = "answered 502; is a service registry there?"
    assert silence_of([by_proxy]) is Silence.OTHER
    assert silence_of([untrusted, stranger]) is Silence.OTHER
    assert silence_of(["nothing listens there"]) is Silence.OTHER
