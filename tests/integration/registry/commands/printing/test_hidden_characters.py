"""Texts of users on the terminal: nothing hidden, no markup, and exact as JSON."""

import json
import os
import subprocess
import sys

import pytest

from registry.support.wording.visible import visible
from tests.support.command_line import run
from tests.support.fakes.canned_server import canned_server
from tests.support.why_answers import NOTHING_FOUND

TEXT = "[red]x\x1b[31m\u202e\r\ny\u200b\x9b1m שלום 👩\u200d💻"
SHOWN = r"[red]x\x1b[31m\u202e\r\ny\u200b\x9b1m שלום 👩‍💻"

INSTANCE = dict.fromkeys(("service_id", "version", "zone", "cause"), TEXT)
CLUSTER = {
    "node_id": "a", "leader": TEXT, "role": "leader", "caught_up": True, "term": 1,
    "index": 1, "members": [{"node_id": TEXT, "http": "", "raft": TEXT}],
}  # fmt: skip
WHY = NOTHING_FOUND | {"findings": [{"code": "x", "text": TEXT, "advice": TEXT}]}
UPGRADE = {"written": 1, "pending": True, "brings": [TEXT]}
BREAKER = {"service": TEXT, "host": TEXT, "state": TEXT, "cause": TEXT}


@pytest.mark.parametrize(
    ("command", "request_line", "body"),
    [
        (
            "services",
            "GET /services?limit=1000",
            {"services": [{"service_name": TEXT, "healthy": 0}]},
        ),
        ("services x --all", "GET /services/x?status=all", {"instances": [INSTANCE]}),
        ("history x", "GET /services/x/history", {"history": [{"cause": TEXT}]}),
        ("register x h 1 --id i", "POST /register", {"service_id": TEXT}),
        ("route x", "GET /route/x?explain=1", {"instance": INSTANCE, "service": TEXT}),
        ("breakers", "GET /breakers?limit=1000", {"breakers": [BREAKER]}),
        ("breakers reset x i", "POST /breakers/x/i/reset", BREAKER),
        ("member list", "GET /cluster", CLUSTER),
        ("status", "GET /cluster", CLUSTER),
        ("doctor", "GET /cluster", CLUSTER),
        ("upgrade status", "GET /upgrade", UPGRADE),
        ("why x", "GET /why?q=x&stale=1", WHY),
    ],
)
def test_hidden_characters_are_shown(
    command: str, request_line: str, body: object
) -> None:
    with canned_server({request_line: (200, json.dumps(body))}) as server:
        if "why" in command:
            members = {"members": [{"node_id": "a", "http": server.url}]}
            server.answers["GET /cluster"] = (200, json.dumps(members))
        text = run(server.url, *command.split())
        exact = run(server.url, *command.split(), "--output", "json")

    assert SHOWN in text.output
    for output in (text.output, exact.stdout):
        assert [visible(line) for line in output.split("\n")] == output.split("\n")
    assert json.dumps(TEXT)[1:-1] in json.dumps(json.loads(exact.stdout))


def test_hidden_characters_of_a_refusal_are_shown() -> None:
    refusal = {"detail": TEXT, "code": "invalid_field"}
    with canned_server({"GET /cluster": (400, json.dumps(refusal))}) as server:
        text = run(server.url, "status")
        exact = run(server.url, "status", "--output", "json")

    assert text.output == f"Error: {SHOWN} (invalid_field)\n"
    assert json.loads(exact.output) == refusal


def test_a_terminal_that_cannot_show_a_letter_gets_an_escape() -> None:
    body = {"services": [{"service_name": "日本", "healthy": 0}]}
    answers = {"GET /services?limit=1000": (200, json.dumps(body))}
    with canned_server(answers) as server:
        done = subprocess.run(
            [sys.executable, "-m", "registry", "services", "--url", server.url],
            env=os.environ | {"PYTHONIOENCODING": "latin-1"},
            capture_output=True,
            timeout=60,
        )

    assert rb"\u65e5\u672c" in done.stdout
