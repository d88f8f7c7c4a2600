"""`registry why` against servers with canned answers."""

import json

from tests.integration.registry.commands.why_answers import ANSWER, WHY, cluster
from tests.support.command_line import run, unused_url
from tests.support.fakes.canned_server import canned_server


def test_why_asks_every_member_and_names_silent_ones() -> None:
    said = {WHY: (200, json.dumps(ANSWER))}
    with canned_server(said) as first, canned_server(said) as second:
        first.answers["GET /cluster"] = cluster(first.url, second.url, unused_url())
        text = run(first.url, "why", "web")
        document = run(first.url, "why", "web", "--output", "json")

    lines = text.output.splitlines()
    assert lines[:3] == ["web: 0 of 1 healthy", "- h:80 is unhealthy", "    try: look"]
    assert lines[3].startswith("c did not answer: ")
    assert list(json.loads(document.output)["answers"]) == ["a", "b"]
    assert [text.exit_code, document.exit_code] == [0, 0]


def test_why_fails_if_no_member_answers() -> None:
    with canned_server({}) as server:
        server.answers["GET /cluster"] = cluster(unused_url(), "")
        result = run(server.url, "why", "web")

    assert result.exit_code == 3
    assert "b: its address is not known" in result.output
